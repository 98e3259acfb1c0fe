package node

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

// sharingHosts returns two NATs. The first one has connection 1, and the second one has its copy. second is the
// direction of its reverse map.
func sharingHosts(t *testing.T, mode mapwatch.Mode, second Direction) (r *rig, owner, other *natHost) {
	r = newRig(t, 1, simnet.Link{Delay: time.Millisecond})
	add := func(direction Direction) *natHost {
		c, h := r.prepareNAT(time.Hour)
		c.Capture, c.ScanInterval, c.Maps[0].Direction = mode, 5*time.Second, direction
		h.rigNode = r.start(c, h.kernel, h.m)
		return h
	}
	owner, other = add(DirectionBoth), add(second)
	pass(time.Minute)
	owner.packet(t, 1)
	pass(11*time.Second + 300*time.Millisecond)
	if forward, reverse := other.has(1); !forward || !reverse {
		t.Fatalf("the other host has forward %t, reverse %t", forward, reverse)
	}
	return r, owner, other
}

// share begins connection 2, which refers to the reverse element of connection 1 and does not write it.
func (h *natHost) share(t *testing.T) {
	t.Helper()
	forward, _ := natKeys(2)
	_, reverse := natKeys(1)
	value := binary.NativeEndian.AppendUint64(nil, uint64(time.Since(h.booted)))
	if err := h.m.Write(forward, append(append(value, reverse[4:]...), 0, 0, 0, 0), 0); err != nil {
		t.Fatal(err)
	}
}

// awaitRemoval returns as soon as the host lacks the reverse element of connection 1.
func (h *natHost) awaitRemoval(t *testing.T) {
	t.Helper()
	for end := time.Now().Add(time.Minute); time.Now().Before(end); pass(time.Millisecond) {
		if _, there := h.has(1); !there {
			return
		}
	}
	t.Fatal("the reverse element stays")
}

// TestSharedAsItEnds: a program finds a kept element, and begins a connection that shares it. Before the agent has seen
// that connection, it deletes the element, whose last other connection has ended on another host.
func TestSharedAsItEnds(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeFentry, mapwatch.ModeScan} {
		t.Run(string(mode), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, owner, other := sharingHosts(t, mode, DirectionBoth)
				owner.end()
				other.awaitRemoval(t)
				other.share(t)
				pass(6 * time.Second)
				want, reverse := natKeys(1)
				for _, h := range []*natHost{owner, other} {
					if got, _ := h.reverse.Get(reverse); !bytes.Equal(got, want) {
						t.Fatalf("%s has %x in the shared element, want %x", h.name, got, want)
					}
				}
				pass(3 * time.Minute)
				for _, h := range []*natHost{owner, other} {
					if n := len(h.m.Content()) + len(h.reverse.Content()); n > 0 {
						t.Errorf("both connections have ended, and %s has %d elements", h.name, n)
					}
				}
			})
		})
	}
}

// TestRemovedElementStaysAway: the agent restores no element that the program has written anew, or that it has
// deleted long before the connection began.
func TestRemovedElementStaysAway(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeFentry, mapwatch.ModeScan} {
		for _, want := range [][]byte{nil, {9, 9, 9, 9}} {
			t.Run(fmt.Sprintf("%s/%x", mode, want), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					_, owner, other := sharingHosts(t, mode, DirectionBoth)
					owner.end()
					other.awaitRemoval(t)
					_, reverse := natKeys(1)
					if want == nil {
						pass(8 * time.Second)
					} else if err := other.reverse.Write(reverse, want, 0); err != nil {
						t.Fatal(err)
					}
					other.share(t)
					pass(11 * time.Second)
					for _, h := range []*natHost{owner, other} {
						if got, _ := h.reverse.Get(reverse); !bytes.Equal(got, want) {
							t.Errorf("%s has %x in the reverse element, want %x", h.name, got, want)
						}
					}
				})
			})
		}
	}
}

// TestRestoreLosesToNewConnection: the owner has given the key to another client, and that write is still on its way.
func TestRestoreLosesToNewConnection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, owner, other := sharingHosts(t, mapwatch.ModeFexit, DirectionBoth)
		owner.end()
		other.awaitRemoval(t)
		r.net.Partition([]string{owner.addr}, []string{other.addr})
		_, reverse := natKeys(1)
		want, _ := natKeys(3)
		if err := owner.reverse.Write(reverse, want, 0); err != nil {
			t.Fatal(err)
		}
		pass(5 * time.Millisecond)
		other.share(t)
		pass(time.Second)
		r.net.Heal()
		pass(25 * time.Second)
		if got, _ := owner.reverse.Get(reverse); !bytes.Equal(got, want) {
			t.Errorf("the owner's new element is %x, want %x", got, want)
		}
	})
}

// TestReceiverRestoresNothing: a map that only receives brings no element back to the host that has deleted it.
func TestReceiverRestoresNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, owner, other := sharingHosts(t, mapwatch.ModeFexit, DirectionReceive)
		owner.end()
		other.awaitRemoval(t)
		other.share(t)
		pass(11 * time.Second)
		if _, there := owner.has(1); there {
			t.Error("the element is back on the owner's host")
		}
	})
}
