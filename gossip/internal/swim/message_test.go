package swim

import (
	"encoding/binary"
	"testing"
)

func label() []byte { return append([]byte{labelByte, byte(len("mapgossip"))}, "mapgossip"...) }

// encrypted returns a stream with one fake encrypted message, whose plaintext has the length text.
func encrypted(text int, version byte) []byte {
	head := binary.BigEndian.AppendUint32(append(label(), encryptByte), uint32(encryptedBytes+text))
	return append(append(head, version), make([]byte, encryptedBytes-1+text)...)
}

// Opening and Disarm stop the messages that would make memberlist panic or allocate a lot of memory.
func TestOpeningsOfStreams(t *testing.T) {
	for _, c := range []struct {
		name   string
		stream []byte
		wanted bool
	}{
		{"encrypted", encrypted(1, 1), true},
		{"clear", append(label(), 0, 1), true},
		{"empty", encrypted(0, 1), false},
		{"old version", encrypted(16, 0), false},
		{"compressed", append(label(), compressByte, 1), false},
	} {
		for _, step := range []int{1, 7, len(c.stream)} {
			var o Opening
			var err error
			for at := 0; at < len(c.stream) && err == nil; at += step {
				err = o.Inspect(c.stream[at:min(at+step, len(c.stream))])
			}
			if (err == nil) != c.wanted {
				t.Errorf("%s in steps of %d: %v", c.name, step, err)
			}
			if c.name == "encrypted" && o.length != len(c.stream) {
				t.Errorf("a stream of %d bytes counts as %d", len(c.stream), o.length)
			}
		}
	}
	packet := append(label(), 0, 1, 2)
	if Disarm(packet); packet[len(packet)-3] != 0xff {
		t.Error("a packet of version 0 passes")
	}
	for _, short := range [][]byte{{}, label()[:1], label()[:5], label()} {
		Disarm(short)
	}
}
