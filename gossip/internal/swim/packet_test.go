package swim

import (
	"bytes"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
)

// withMemberlist calls fn with a memberlist at addrA, the frames that it receives, and a port at addrB.
func withMemberlist(t *testing.T, cluster string, keys *Keyring, fn func(*memberlist.Memberlist, <-chan []byte, memberlist.Transport)) {
	t.Helper()
	virtual(t, func(t *testing.T, n *network) {
		a := n.start("a", addrA, Config(cluster, keys))
		fn(a.Memberlist, a.frames, n.listen(addrB))
	})
}

// packetOf returns the packet in which memberlist sends a frame.
func packetOf(t *testing.T, frame []byte, cluster string, keys *Keyring) (packet []byte) {
	t.Helper()
	withMemberlist(t, cluster, keys, func(list *memberlist.Memberlist, _ <-chan []byte, other memberlist.Transport) {
		to := netip.MustParseAddrPort(addrB)
		if err := list.SendBestEffort(&memberlist.Node{Addr: to.Addr().AsSlice(), Port: to.Port(), PMax: Protocol}, frame); err != nil {
			t.Error(err)
			return
		}
		packet = (<-other.PacketCh()).Buf
	})
	return packet
}

// memberlist decodes the packets that PacketWith builds.
func TestPacketWith(t *testing.T) {
	one, two := bytes.Repeat([]byte{1}, 16), bytes.Repeat([]byte{2}, 32)
	first, _ := NewKeyring([][]byte{one})
	both, _ := NewKeyring([][]byte{one, two})
	frame := []byte("a frame")
	for _, cluster := range []string{"c", strings.Repeat("c", memberlist.LabelMaxSize)} {
		for theirs, ours := range map[*Keyring]*Keyring{nil: nil, first: both, both: first} {
			withMemberlist(t, cluster, theirs, func(_ *memberlist.Memberlist, frames <-chan []byte, other memberlist.Transport) {
				_, _ = other.WriteTo(PacketWith(frame, cluster, ours), addrA)
				select {
				case got := <-frames:
					if !bytes.Equal(got, frame) {
						t.Errorf("memberlist found %q", got)
					}
				case <-time.After(time.Second):
					t.Errorf("memberlist found no frame; keys: %t, a name of %d bytes", ours != nil, len(cluster))
				}
			})
		}
	}
	if bytes.Equal(PacketWith(frame, "c", first), PacketWith(frame, "c", first)) {
		t.Error("two packets have the same nonce")
	}
}

// FrameOf finds the frame in a packet that memberlist sent, and finds no frame in a packet that
// memberlist would refuse.
func TestFrameOf(t *testing.T) {
	one, two := bytes.Repeat([]byte{1}, 16), bytes.Repeat([]byte{2}, 32)
	first, _ := NewKeyring([][]byte{one})
	second, _ := NewKeyring([][]byte{two})
	both, _ := NewKeyring([][]byte{one, two})
	frame := []byte("a frame")
	for name, test := range map[string]struct {
		cluster      string
		theirs, ours *Keyring
		found        bool
	}{
		"in the clear":          {"ours", nil, nil, true},
		"the key that encrypts": {"ours", first, both, true},
		"another key":           {"ours", second, both, true},
		"a key of others":       {"ours", second, first, false},
		"they do not encrypt":   {"ours", nil, first, false},
		"we do not encrypt":     {"ours", first, nil, false},
		"another cluster":       {"theirs", nil, nil, false},
		"no cluster":            {"", nil, nil, false},
	} {
		packet := packetOf(t, frame, test.cluster, test.theirs)
		if got, found := FrameOf(packet, "ours", test.ours); found != test.found || found && !bytes.Equal(got, frame) {
			t.Errorf("%s: %q, %v", name, got, found)
		}
		for i := range packet {
			damaged := bytes.Clone(packet)
			damaged[i] ^= 1
			for _, bad := range [][]byte{damaged, packet[:i]} {
				if got, found := FrameOf(bad, "ours", test.ours); found {
					t.Errorf("%s: found %q in %x", name, got, bad)
				}
			}
		}
	}
}

func FuzzFrameOf(f *testing.F) {
	keys, _ := NewKeyring([][]byte{bytes.Repeat([]byte{1}, 16)})
	f.Add([]byte("\xf4\x01c\x0c\xdc\xd9\x67\xbf\x08"))
	f.Add(append([]byte("\xf4\x01c\x01"), make([]byte, nonceBytes+tagBytes)...))
	f.Fuzz(func(t *testing.T, packet []byte) {
		before := bytes.Clone(packet)
		if frame, found := FrameOf(packet, "c", nil); found && !bytes.HasSuffix(packet, frame) {
			t.Errorf("found %x", frame)
		}
		if frame, found := FrameOf(packet, "c", keys); found {
			t.Errorf("found %x without the key", frame)
		}
		if !bytes.Equal(packet, before) {
			t.Error("the packet has changed")
		}
	})
}
