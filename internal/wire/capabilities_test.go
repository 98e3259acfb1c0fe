package wire

import "testing"

// The bit values are part of the protocol, and the last release reads all of them.
func TestCapabilityBits(t *testing.T) {
	if AllCapabilities != 0b1_1111_1111 || CapFoldedDigests != 1<<7 || CapEnumLayouts != 1<<8 {
		t.Errorf("all capabilities are now %b, and folded digests %b", AllCapabilities, CapFoldedDigests)
	}
}

func TestStateAnnouncesCapabilities(t *testing.T) {
	s := State{Order: 1, Capabilities: 1<<63 | 1<<1}
	wantGolden(t, "statecapabilities", s.Encode(sampleSender))
	if got, err := decodeAny(s.Encode(sampleSender)); err != nil || got.(State).Capabilities != s.Capabilities {
		t.Errorf("a member receives %+v, %v", got, err)
	}
}
