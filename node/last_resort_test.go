package node

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

func wantReadiness(t *testing.T, when string, want bool, hosts ...*rigNode) {
	t.Helper()
	for _, n := range hosts {
		if ready, why := n.Ready(t.Context()); ready != want {
			t.Fatalf("%s: %s is ready: %t %q", when, n.name, ready, why)
		}
	}
}

// TestFloodLeavesHostsReady: hosts that are all full stay ready at every moment, and give way only while a
// larger host runs.
func TestFloodLeavesHostsReady(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, lan)
		start := func(capacity int, change func(*Config)) *rigNode {
			c, kernel, m := r.prepare(len(r.nodes), mapwatch.Shape{MaxEntries: capacity})
			change(&c)
			return r.start(c, kernel, m)
		}
		plain := func(*Config) {}
		full := []*rigNode{start(2, plain), start(2, plain)}
		start(8, func(c *Config) { c.Maps[0].Apply = ApplyTakeover })
		start(8, func(c *Config) { c.Maps[0].Direction = DirectionSend })
		pass(10 * time.Second)
		for key := range 4 {
			full[key%2].write(t, key, key)
		}
		for range 100 {
			pass(50 * time.Millisecond)
			wantReadiness(t, "in the flood", true, full...)
		}
		if s, err := full[0].Status(t.Context()); err != nil || s.Healthy || s.InSync {
			t.Errorf("healthy %t, in sync %t: %v", s.Healthy, s.InSync, err)
		}
		large := start(8, plain)
		pass(15 * time.Second)
		wantReadiness(t, "beside a larger host", false, full...)
		large.stop()
		pass(5 * time.Second)
		wantReadiness(t, "after the larger host has stopped", true, full...)
	})
}

// TestFullHostFollowsItsPartner: readiness changes within seconds, however long the sync interval is.
func TestFullHostFollowsItsPartner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, lan)
		for i, capacity := range []int{2, 3} {
			c, kernel, m := r.prepare(i, mapwatch.Shape{MaxEntries: capacity})
			c.SyncInterval = time.Minute
			r.start(c, kernel, m)
		}
		small, large := r.nodes[0], r.nodes[1]
		pass(5 * time.Second)
		for key := range 3 {
			large.write(t, key, key)
		}
		pass(3 * time.Second)
		wantReadiness(t, "while its partner has all entries", false, small)
		large.m.FailApply(1<<30, mapwatch.ErrPermission)
		small.write(t, keyOf(t, small.m, 0), 9)
		pass(3 * time.Second)
		wantReadiness(t, "while its partner cannot write", true, small)
	})
}

func TestSmallNewcomerIsNeverReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, lan)
		a := r.add()
		for key := range 4 {
			a.write(t, key, key)
		}
		pass(5 * time.Second)
		small := r.start(r.prepare(1, mapwatch.Shape{MaxEntries: 2}))
		for range 300 {
			pass(10 * time.Millisecond)
			wantReadiness(t, "while it joins", false, small)
		}
	})
}

// TestLastHostRestarts: the only seed of b is a, and b restarts with its state.
func TestLastHostRestarts(t *testing.T) {
	need.Long(t)
	const forgetAfter = 2 * time.Minute
	keyring := func(b byte) [][]byte { return [][]byte{bytes.Repeat([]byte{b}, 32)} }
	restart := func(t *testing.T, l *lasting, ready bool) {
		t.Helper()
		l.up()
		pass(15 * time.Second)
		wantReadiness(t, "after the restart", ready, l.rigNode)
	}
	outlive := func(a, b *lasting) {
		a.down(true)
		pass(30 * time.Second)
		b.down(false)
	}
	for name, story := range map[string]func(t *testing.T, a, b *lasting){
		"alone before": func(t *testing.T, a, b *lasting) {
			outlive(a, b)
			restart(t, b, true)
			b.down(true)
			restart(t, b, true)
		},
		"with a new kernel map": func(t *testing.T, a, b *lasting) {
			outlive(a, b)
			b.m = b.kernel.AddMap(mapwatch.Shape{Target: rigPin})
			restart(t, b, false)
		},
		"the partner is removed": func(t *testing.T, a, b *lasting) {
			b.down(false)
			a.down(true)
			restart(t, b, false)
			if err := b.Remove(t.Context(), "n0"); err != nil {
				t.Fatal(err)
			}
			wantReadiness(t, "after remove", true, b.rigNode)
		},
		"the partner is forgotten": func(t *testing.T, a, b *lasting) {
			b.down(false)
			a.down(true)
			pass(2 * forgetAfter)
			restart(t, b, false)
			pass(forgetAfter)
			wantReadiness(t, "in the end", true, b.rigNode)
		},
		"with a wrong key": func(t *testing.T, a, b *lasting) {
			outlive(a, b)
			a.up()
			pass(time.Second)
			b.config.Keyring = keyring(2)
			restart(t, b, false)
			pass(2 * forgetAfter)
			if goesOn, _ := b.ReadyForRollout(t.Context()); goesOn {
				t.Error("the roll-out goes on")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 1, lan)
				a, b := r.prepareLasting(0), r.prepareLasting(1)
				for _, l := range []*lasting{a, b} {
					l.config.ForgetAfter, l.config.Keyring = forgetAfter, keyring(1)
					l.up()
				}
				pass(10 * time.Second)
				story(t, a, b)
			})
		})
	}
}
