package gossip

import (
	"bytes"
	"log"
	"net/netip"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/gossip/simnet"
)

// packetOf returns the packet in which memberlist sends a frame.
func packetOf(t *testing.T, frame []byte, cluster string, keys *keyring) (packet []byte) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		network := simnet.New(1, lan)
		network.SetFilter(func(_, _ string, sent []byte) bool {
			packet = bytes.Clone(sent)
			return false
		})
		from, err := network.Listen(addrA)
		if err != nil {
			t.Fatal(err)
		}
		other, err := network.Listen(addrB)
		if err != nil {
			t.Fatal(err)
		}
		defer other.Shutdown()
		config := memberlist.DefaultLANConfig()
		config.Transport, config.Label, config.Logger = from, cluster, log.New(t.Output(), "", 0)
		config.ProtocolVersion, config.EnableCompression = memberlistProtocol, false
		if keys != nil {
			config.Keyring = keys.ring
		}
		list, err := memberlist.Create(config)
		if err != nil {
			t.Fatal(err)
		}
		defer list.Shutdown()
		to := netip.MustParseAddrPort(addrB)
		if err := list.SendBestEffort(&memberlist.Node{Addr: to.Addr().AsSlice(), Port: to.Port(), PMax: memberlistProtocol}, frame); err != nil {
			t.Fatal(err)
		}
	})
	return packet
}

// TestFrameOf: a member finds the frame in what memberlist sends, and none in a packet that memberlist
// would refuse.
func TestFrameOf(t *testing.T) {
	one, two := bytes.Repeat([]byte{1}, 16), bytes.Repeat([]byte{2}, 32)
	first, _ := newKeyring([][]byte{one}, nil)
	second, _ := newKeyring([][]byte{two}, nil)
	both, _ := newKeyring([][]byte{one, two}, nil)
	frame := []byte("a frame")
	for name, test := range map[string]struct {
		cluster      string
		theirs, ours *keyring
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
		if got, found := frameOf(packet, "ours", test.ours); found != test.found || found && !bytes.Equal(got, frame) {
			t.Errorf("%s: %q, %v", name, got, found)
		}
		for i := range packet {
			damaged := bytes.Clone(packet)
			damaged[i] ^= 1
			for _, bad := range [][]byte{damaged, packet[:i]} {
				if got, found := frameOf(bad, "ours", test.ours); found {
					t.Errorf("%s: found %q in %x", name, got, bad)
				}
			}
		}
	}
}

func FuzzFrameOf(f *testing.F) {
	keys, _ := newKeyring([][]byte{bytes.Repeat([]byte{1}, 16)}, nil)
	f.Add([]byte("\xf4\x01c\x0c\xdc\xd9\x67\xbf\x08"))
	f.Add(append([]byte("\xf4\x01c\x01"), make([]byte, sealNonce+sealTag)...))
	f.Fuzz(func(t *testing.T, packet []byte) {
		before := bytes.Clone(packet)
		if frame, found := frameOf(packet, "c", nil); found && !bytes.HasSuffix(packet, frame) {
			t.Errorf("found %x", frame)
		}
		if frame, found := frameOf(packet, "c", keys); found {
			t.Errorf("found %x without the key", frame)
		}
		if !bytes.Equal(packet, before) {
			t.Error("the packet has changed")
		}
	})
}
