package node

import (
	"bytes"
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/test/need"
)

// Entries that a kernel refuses wait. The tests hold that they follow as fast as the kernel takes
// them, however many there are: in virtual time, work takes none, so any fixed number a second shows.

const (
	many = 6000
	soon = 4 * time.Second // two rounds of housekeeping, and what the network needs
)

// hasSoon waits until a condition holds.
func hasSoon(t *testing.T, n *rigNode, what string, holds func() bool) {
	t.Helper()
	for begin := time.Now(); !holds(); pass(10 * time.Millisecond) {
		if time.Since(begin) > soon {
			s := n.state(t)
			t.Fatalf("not within %v: %s; %d elements, %d entries, %d wait: %s", soon, what, n.m.Len(), s.Entries, s.PendingApply, s.Error)
		}
	}
}

// TestRefusedFollowAtOnce: whatever was the reason for which a kernel map refused entries, it gets
// them as soon as that is gone.
func TestRefusedFollowAtOnce(t *testing.T) {
	need.Long(t)
	for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeScan} {
		// pair starts two nodes. The map of the second one has so much room.
		pair := func(t *testing.T, room int) (a, b *rigNode) {
			r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
			a = r.add()
			c, kernel, m := r.prepare(1, mapwatch.Shape{MaxEntries: room})
			kernel.LimitCapture(mode, "for the test")
			return a, r.start(c, kernel, m)
		}
		write := func(t *testing.T, a *rigNode, from, to int) {
			for i := from; i < to; i++ {
				a.write(t, i, i)
			}
		}
		for name, story := range map[string]func(t *testing.T){
			"a list is renewed": func(t *testing.T) {
				a, b := pair(t, many+many/4)
				write(t, a, 0, many)
				hasSoon(t, b, "the list", func() bool { return b.m.Len() == many })
				write(t, a, many, 2*many)
				a.remove(t, 0, many)
				hasSoon(t, b, "the new list", func() bool {
					_, last := b.m.Get(number(2*many - 1))
					return last && b.m.Len() == many && b.state(t).PendingApply == 0
				})
			},
			"a full map gets room": func(t *testing.T) {
				a, b := pair(t, many)
				write(t, a, 0, 2*many)
				hasSoon(t, b, "a full map", func() bool { return b.m.Len() == many })
				pass(10 * time.Second)
				for i := range 2 * many {
					if _, there := b.m.Get(number(i)); there {
						a.remove(t, i, i+1)
					}
				}
				hasSoon(t, b, "the other entries", func() bool { return b.m.Len() == many && b.state(t).PendingApply == 0 })
			},
			"a program makes room": func(t *testing.T) {
				a, b := pair(t, many)
				write(t, a, 0, 2*many)
				hasSoon(t, b, "a full map", func() bool { return b.m.Len() == many })
				pass(10 * time.Second)
				for i := range 2 * many {
					if _, there := b.m.Get(number(i)); there {
						b.remove(t, i, i+1)
					}
				}
				if mode == mapwatch.ModeScan {
					pass(time.Second)
				}
				hasSoon(t, b, "the other entries", func() bool { return b.m.Len() == many && b.state(t).PendingApply == 0 })
			},
			"the kernel refuses for a while": func(t *testing.T) {
				a, b := pair(t, 2*many)
				b.m.FailApply(math.MaxInt, mapwatch.ErrBusy)
				write(t, a, 0, many)
				pass(10 * time.Second)
				b.m.FailApply(0, nil)
				hasSoon(t, b, "all entries", func() bool { return b.m.Len() == many })
			},
			"it stays full": func(t *testing.T) {
				a, b := pair(t, many)
				write(t, a, 0, 2*many)
				hasSoon(t, b, "a full map", func() bool { return b.m.Len() == many })
				pass(10 * time.Second)
				before := b.state(t).Counters.ApplyErrors
				pass(10 * time.Second)
				if tries := b.state(t).Counters.ApplyErrors - before; tries == 0 || tries > 11*RetryLeast {
					t.Errorf("%d writes to a full map in 10 s", tries)
				}
			},
		} {
			t.Run(string(mode)+"/"+name, func(t *testing.T) { synctest.Test(t, story) })
		}
	}
}

// TestInterfaceOfMany: the entries that wait for an interface follow when it comes.
func TestInterfaceOfMany(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 2, simnet.Link{Delay: time.Millisecond})
		a := r.addFieldHost(time.Hour, map[string]int{"wan0": 3})
		b := r.addFieldHost(time.Hour, map[string]int{"eth0": 7})
		pass(5 * time.Second)
		flow := conntrack{uint64(a.uptime()), uint32(a.uptime().Seconds()), 3, 17, 1}
		for i := range uint32(many) {
			if err := a.m.Write(conntrackKey(i, 3), flow.bytes(), 0); err != nil {
				t.Fatal(err)
			}
		}
		pass(10 * time.Second)
		b.interfaces.Store(map[string]int{"eth0": 7, "wan0": 9})
		hasSoon(t, b.rigNode, "all flows", func() bool { return b.m.Len() == many })
	})
}

// TestRetryKeepsNewerInsert: a program makes room in a full map, and inserts a key whose entry waits for
// that room. Its value wins, even if no record has it.
func TestRetryKeepsNewerInsert(t *testing.T) {
	need.Long(t)
	for name, c := range map[string]struct {
		valueBytes int
		dropped    bool
	}{"recorded": {8, false}, "too long for a record": {40_000, false}, "record dropped": {8, true}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
				a := r.start(r.prepare(0, mapwatch.Shape{ValueBytes: c.valueBytes}))
				b := r.start(r.prepare(1, mapwatch.Shape{ValueBytes: c.valueBytes, MaxEntries: 1}))
				older, newer := bytes.Repeat([]byte{1}, c.valueBytes), bytes.Repeat([]byte{2}, c.valueBytes)
				pass(5 * time.Second)
				err := b.m.Write(number(1), older, 0)
				pass(time.Second)
				err = errors.Join(err, a.m.Write(number(2), older, 0))
				pass(time.Minute + feature.Tick/3)
				if n := b.state(t).PendingApply; err != nil || n != 1 {
					t.Fatalf("%d entries wait for room: %v", n, err)
				}
				err = b.m.Remove(number(1), 0)
				b.m.Stall(1, time.Millisecond) // the insert is not in the batch of the delete
				if c.dropped {
					b.m.Lose(1, fake.Dropped)
				}
				if err = errors.Join(err, b.m.Write(number(2), newer, 0)); err != nil {
					t.Fatal(err)
				}
				pass(3 * time.Minute)
				for i, m := range []*fake.Map{a.m, b.m} {
					if got, _ := m.Get(number(2)); !bytes.Equal(got, newer) {
						t.Errorf("host %d has %.8x", i, got)
					}
				}
			})
		})
	}
}
