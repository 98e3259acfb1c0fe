package lifetime_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// sharingHosts returns two NATs. The first has connection 1, and the second has a copy. The
// parameter second is the direction of the second NAT's reverse map.
func sharingHosts(t *testing.T, mode mapwatch.Mode, second node.Direction) (r *nodetest.Rig, owner, other *nodetest.NAT) {
	r = nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
	add := func(direction node.Direction) *nodetest.NAT {
		c, h := r.PrepareNAT(time.Hour)
		c.Capture, c.ScanInterval, c.Maps[0].Direction = mode, 5*time.Second, direction
		h.Member = r.Start(c, h.Kernel, h.Map)
		return h
	}
	owner, other = add(node.DirectionBoth), add(second)
	nodetest.Pass(time.Minute)
	owner.Packet(t, 1)
	nodetest.Pass(11*time.Second + 300*time.Millisecond)
	if forward, reverse := other.Has(1); !forward || !reverse {
		t.Fatalf("the other host has forward %t, reverse %t", forward, reverse)
	}
	return r, owner, other
}

// shareBinding begins connection 2, which refers to the reverse element of connection 1 and does
// not write it.
func shareBinding(t *testing.T, h *nodetest.NAT) {
	t.Helper()
	forward, _ := nodetest.NATKeys(2)
	_, reverse := nodetest.NATKeys(1)
	value := binary.NativeEndian.AppendUint64(nil, uint64(time.Since(h.Booted)))
	if err := h.Map.Write(forward, append(append(value, reverse[4:]...), 0, 0, 0, 0), 0); err != nil {
		t.Fatal(err)
	}
}

// awaitRemoval returns as soon as the host lacks the reverse element of connection 1.
func awaitRemoval(t *testing.T, h *nodetest.NAT) {
	t.Helper()
	for end := time.Now().Add(time.Minute); time.Now().Before(end); nodetest.Pass(time.Millisecond) {
		if _, there := h.Has(1); !there {
			return
		}
	}
	t.Fatal("the reverse element stays")
}

// TestSharedAsItEnds checks that the agent restores a dependent that a new local connection has
// begun to share. The agent had deleted it before seeing that connection, because its last other
// parent had ended on another host.
func TestSharedAsItEnds(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeFentry, mapwatch.ModeScan} {
		t.Run(string(mode), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, owner, other := sharingHosts(t, mode, node.DirectionBoth)
				owner.End()
				awaitRemoval(t, other)
				shareBinding(t, other)
				nodetest.Pass(6 * time.Second)
				want, reverse := nodetest.NATKeys(1)
				for _, h := range []*nodetest.NAT{owner, other} {
					if got, _ := h.Reverse.Get(reverse); !bytes.Equal(got, want) {
						t.Fatalf("%s has %x in the shared element, want %x", h.Name, got, want)
					}
				}
				nodetest.Pass(3 * time.Minute)
				for _, h := range []*nodetest.NAT{owner, other} {
					if n := len(h.Map.Content()) + len(h.Reverse.Content()); n > 0 {
						t.Errorf("both connections have ended, and %s has %d elements", h.Name, n)
					}
				}
			})
		})
	}
}

// TestRemovedElementStaysAway checks that the agent restores no dependent that the program has
// rewritten, or that was deleted long before the new connection began.
func TestRemovedElementStaysAway(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeFentry, mapwatch.ModeScan} {
		for _, want := range [][]byte{nil, {9, 9, 9, 9}} {
			t.Run(fmt.Sprintf("%s/%x", mode, want), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					_, owner, other := sharingHosts(t, mode, node.DirectionBoth)
					owner.End()
					awaitRemoval(t, other)
					_, reverse := nodetest.NATKeys(1)
					if want == nil {
						nodetest.Pass(8 * time.Second)
					} else if err := other.Reverse.Write(reverse, want, 0); err != nil {
						t.Fatal(err)
					}
					shareBinding(t, other)
					nodetest.Pass(11 * time.Second)
					for _, h := range []*nodetest.NAT{owner, other} {
						if got, _ := h.Reverse.Get(reverse); !bytes.Equal(got, want) {
							t.Errorf("%s has %x in the reverse element, want %x", h.Name, got, want)
						}
					}
				})
			})
		}
	}
}

// TestRestoreLosesToNewConnection checks that a restored dependent loses to the owner's write that
// gives the key to another client, even if that write is still in flight.
func TestRestoreLosesToNewConnection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, owner, other := sharingHosts(t, mapwatch.ModeFexit, node.DirectionBoth)
		owner.End()
		awaitRemoval(t, other)
		r.Net.Partition([]string{owner.Addr}, []string{other.Addr})
		_, reverse := nodetest.NATKeys(1)
		want, _ := nodetest.NATKeys(3)
		if err := owner.Reverse.Write(reverse, want, 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(5 * time.Millisecond)
		shareBinding(t, other)
		nodetest.Pass(time.Second)
		r.Net.Heal()
		nodetest.Pass(25 * time.Second)
		if got, _ := owner.Reverse.Get(reverse); !bytes.Equal(got, want) {
			t.Errorf("the owner's new element is %x, want %x", got, want)
		}
	})
}

// TestReceiverRestoresNothing checks that a map that only receives brings no element back to the
// host that has deleted it.
func TestReceiverRestoresNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, owner, other := sharingHosts(t, mapwatch.ModeFexit, node.DirectionReceive)
		owner.End()
		awaitRemoval(t, other)
		shareBinding(t, other)
		nodetest.Pass(11 * time.Second)
		if _, there := owner.Has(1); there {
			t.Error("the element is back on the owner's host")
		}
	})
}
