package wire

import "testing"

// The bit values are part of the protocol. A new capability is announced explicitly, so it must not
// change these implied sets.
func TestImpliedCapabilities(t *testing.T) {
	for bit, c := range []Capabilities{CapMapTypes, CapGuests, CapDrops, CapPast, CapTickets, CapUnresolved, CapOptionalFields} {
		if c != 1<<bit {
			t.Errorf("capability %d is now %b", bit, c)
		}
	}
	for bootID, want := range map[string]Capabilities{"": 0b1, "f123456789abcdef": 0b1, "m123456789abcdef": 0b11,
		"o123456789abcdef": 0b111111, NewBootID(make([]byte, 4), 0): 0b1111111} {
		if got := ImpliedCapabilities(Protocol, "a-"+bootID); got != want {
			t.Errorf("boot ID %q implies %b, want %b", bootID, got, want)
		}
	}
}

func TestStateAnnouncesCapabilities(t *testing.T) {
	s := State{Order: 1, Capabilities: 1<<63 | CapGuests}
	wantGolden(t, "statecapabilities", s.EncodeFor(CapMapTypes|CapOptionalFields, sampleSender))
	for to, want := range map[Capabilities]Capabilities{AllCapabilities: s.Capabilities, AllCapabilities &^ CapOptionalFields: 0} {
		if got, err := decodeAny(s.EncodeFor(to, sampleSender)); err != nil || got.(State).Capabilities != want {
			t.Errorf("a member with %b receives %+v, %v", to, got, err)
		}
	}
}

// Missing.Unresolved is sent to release 54675af2, which has CapUnresolved, but not to release 7e80a18.
func TestUnresolvedNeedsCapability(t *testing.T) {
	s := Roster{Holdings: Holdings{Maps: []Holding{{Name: "flows", Missing: Missing{1, 2, 3}}}}}
	for name, want := range map[string]Missing{"a-o123456789abcdef": {1, 2, 3}, "a-m123456789abcdef": {1, 2, 0}} {
		if got, err := DecodeRoster(s.Encode(ImpliedCapabilities(Protocol, name))); err != nil || got.Holdings.Maps[0].Missing != want {
			t.Errorf("%s receives %+v, %v", name, got, err)
		}
	}
}
