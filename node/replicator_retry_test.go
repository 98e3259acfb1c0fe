package node_test

import (
	"bytes"
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// Entries that a kernel refuses wait. These tests check that any number of them is written as fast
// as the kernel accepts them. Work takes no virtual time, so any fixed rate limit shows as a delay.

const (
	many = 6000
	soon = 4 * time.Second // two rounds of housekeeping, and what the network needs
)

// hasSoon waits until a condition holds.
func hasSoon(t *testing.T, n *nodetest.Member, what string, holds func() bool) {
	t.Helper()
	for begin := time.Now(); !holds(); nodetest.Pass(10 * time.Millisecond) {
		if time.Since(begin) > soon {
			s := n.MapStatus(t)
			t.Fatalf("not within %v: %s; %d elements, %d entries, %d wait: %s", soon, what, n.Map.Len(), s.Entries, s.PendingApply, s.Error)
		}
	}
}

// TestRefusedFollowAtOnce checks that refused entries are written as soon as the cause of the
// refusal is gone, whatever the cause was.
func TestRefusedFollowAtOnce(t *testing.T) {
	need.Long(t)
	for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeScan} {
		// pair starts two nodes. The second node's map has the given capacity.
		pair := func(t *testing.T, room int) (a, b *nodetest.Member) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			a = r.Add()
			c, kernel, m := r.Prepare(1, mapwatch.Shape{MaxEntries: room})
			kernel.LimitCapture(mode, "for the test")
			return a, r.Start(c, kernel, m)
		}
		write := func(t *testing.T, a *nodetest.Member, from, to int) {
			for i := from; i < to; i++ {
				a.Write(t, i, i)
			}
		}
		for name, story := range map[string]func(t *testing.T){
			"a list is renewed": func(t *testing.T) {
				a, b := pair(t, many+many/4)
				write(t, a, 0, many)
				hasSoon(t, b, "the list", func() bool { return b.Map.Len() == many })
				write(t, a, many, 2*many)
				a.RemoveKeys(t, 0, many)
				hasSoon(t, b, "the new list", func() bool {
					_, last := b.Map.Get(nodetest.Number(2*many - 1))
					return last && b.Map.Len() == many && b.MapStatus(t).PendingApply == 0
				})
			},
			"a full map gets room": func(t *testing.T) {
				a, b := pair(t, many)
				write(t, a, 0, 2*many)
				hasSoon(t, b, "a full map", func() bool { return b.Map.Len() == many })
				nodetest.Pass(10 * time.Second)
				for i := range 2 * many {
					if _, there := b.Map.Get(nodetest.Number(i)); there {
						a.RemoveKeys(t, i, i+1)
					}
				}
				hasSoon(t, b, "the other entries", func() bool { return b.Map.Len() == many && b.MapStatus(t).PendingApply == 0 })
			},
			"a program makes room": func(t *testing.T) {
				a, b := pair(t, many)
				write(t, a, 0, 2*many)
				hasSoon(t, b, "a full map", func() bool { return b.Map.Len() == many })
				nodetest.Pass(10 * time.Second)
				for i := range 2 * many {
					if _, there := b.Map.Get(nodetest.Number(i)); there {
						b.RemoveKeys(t, i, i+1)
					}
				}
				if mode == mapwatch.ModeScan {
					nodetest.Pass(time.Second)
				}
				hasSoon(t, b, "the other entries", func() bool { return b.Map.Len() == many && b.MapStatus(t).PendingApply == 0 })
			},
			"the kernel refuses for a while": func(t *testing.T) {
				a, b := pair(t, 2*many)
				b.Map.FailApply(math.MaxInt, mapwatch.ErrBusy)
				write(t, a, 0, many)
				nodetest.Pass(10 * time.Second)
				b.Map.FailApply(0, nil)
				hasSoon(t, b, "all entries", func() bool { return b.Map.Len() == many })
			},
			"it stays full": func(t *testing.T) {
				a, b := pair(t, many)
				write(t, a, 0, 2*many)
				hasSoon(t, b, "a full map", func() bool { return b.Map.Len() == many })
				nodetest.Pass(10 * time.Second)
				before := b.MapStatus(t).Counters.ApplyErrors
				nodetest.Pass(10 * time.Second)
				if tries := b.MapStatus(t).Counters.ApplyErrors - before; tries == 0 || tries > 11*node.RetryLeast {
					t.Errorf("%d writes to a full map in 10 s", tries)
				}
			},
		} {
			t.Run(string(mode)+"/"+name, func(t *testing.T) { synctest.Test(t, story) })
		}
	}
}

// TestInterfaceOfMany checks that the entries that wait for an interface are written when it appears.
func TestInterfaceOfMany(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 2, simnet.Link{Delay: time.Millisecond})
		a := r.AddFieldHost(time.Hour, map[string]int{"wan0": 3})
		b := r.AddFieldHost(time.Hour, map[string]int{"eth0": 7})
		nodetest.Pass(5 * time.Second)
		flow := nodetest.Conntrack{LastSeen: uint64(a.Uptime()), Seconds: uint32(a.Uptime().Seconds()), Ifindex: 3, Packets: 17, State: 1}
		for i := range uint32(many) {
			if err := a.Map.Write(nodetest.ConntrackKey(i, 3), flow.Bytes(), 0); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Pass(10 * time.Second)
		b.Interfaces.Store(map[string]int{"eth0": 7, "wan0": 9})
		hasSoon(t, b.Member, "all flows", func() bool { return b.Map.Len() == many })
	})
}

// TestRetryKeepsNewerInsert lets a program free a slot in a full map, and insert a key whose entry
// waits for space. The program's value must win, even if no record has it.
func TestRetryKeepsNewerInsert(t *testing.T) {
	need.Long(t)
	for name, c := range map[string]struct {
		valueBytes int
		dropped    bool
	}{"recorded": {8, false}, "too long for a record": {40_000, false}, "record dropped": {8, true}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				a := r.Start(r.Prepare(0, mapwatch.Shape{ValueBytes: c.valueBytes}))
				b := r.Start(r.Prepare(1, mapwatch.Shape{ValueBytes: c.valueBytes, MaxEntries: 1}))
				older, newer := bytes.Repeat([]byte{1}, c.valueBytes), bytes.Repeat([]byte{2}, c.valueBytes)
				nodetest.Pass(5 * time.Second)
				err := b.Map.Write(nodetest.Number(1), older, 0)
				nodetest.Pass(time.Second)
				err = errors.Join(err, a.Map.Write(nodetest.Number(2), older, 0))
				nodetest.Pass(time.Minute + feature.Tick/3)
				if n := b.MapStatus(t).PendingApply; err != nil || n != 1 {
					t.Fatalf("%d entries wait for room: %v", n, err)
				}
				err = b.Map.Remove(nodetest.Number(1), 0)
				b.Map.Stall(1, time.Millisecond) // the insert is not in the batch of the delete
				if c.dropped {
					b.Map.Lose(1, fake.Dropped)
				}
				if err = errors.Join(err, b.Map.Write(nodetest.Number(2), newer, 0)); err != nil {
					t.Fatal(err)
				}
				nodetest.Pass(3 * time.Minute)
				for i, m := range []*fake.Map{a.Map, b.Map} {
					if got, _ := m.Get(nodetest.Number(2)); !bytes.Equal(got, newer) {
						t.Errorf("host %d has %.8x", i, got)
					}
				}
			})
		})
	}
}
