package sim

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

func wantReadiness(t *testing.T, when string, want bool, hosts ...*nodetest.Member) {
	t.Helper()
	for _, n := range hosts {
		if ready, why := n.Ready(t.Context()); ready != want {
			t.Fatalf("%s: %s is ready: %t %q", when, n.Name, ready, why)
		}
	}
}

// TestFloodLeavesHostsReady checks that hosts whose maps are all full stay ready at every moment.
// They are not ready only while a host with a larger map runs.
func TestFloodLeavesHostsReady(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		start := func(capacity int, change func(*node.Config)) *nodetest.Member {
			c, kernel, m := r.Prepare(len(r.Members), mapwatch.Shape{MaxEntries: capacity})
			change(&c)
			return r.Start(c, kernel, m)
		}
		plain := func(*node.Config) {}
		full := []*nodetest.Member{start(2, plain), start(2, plain)}
		start(8, func(c *node.Config) { c.Maps[0].Apply = node.ApplyTakeover })
		start(8, func(c *node.Config) { c.Maps[0].Direction = node.DirectionSend })
		nodetest.Pass(10 * time.Second)
		for key := range 4 {
			full[key%2].Write(t, key, key)
		}
		for range 100 {
			nodetest.Pass(50 * time.Millisecond)
			wantReadiness(t, "in the flood", true, full...)
		}
		if s, err := full[0].Status(t.Context()); err != nil || s.Healthy || s.InSync {
			t.Errorf("healthy %t, in sync %t: %v", s.Healthy, s.InSync, err)
		}
		large := start(8, plain)
		nodetest.Pass(15 * time.Second)
		wantReadiness(t, "beside a larger host", false, full...)
		large.Stop()
		nodetest.Pass(5 * time.Second)
		wantReadiness(t, "after the larger host has stopped", true, full...)
	})
}

// TestFullHostFollowsItsPartner checks that readiness changes within seconds, however long the sync
// interval is.
func TestFullHostFollowsItsPartner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		for i, capacity := range []int{2, 3} {
			c, kernel, m := r.Prepare(i, mapwatch.Shape{MaxEntries: capacity})
			c.SyncInterval = time.Minute
			r.Start(c, kernel, m)
		}
		small, large := r.Members[0], r.Members[1]
		nodetest.Pass(5 * time.Second)
		for key := range 3 {
			large.Write(t, key, key)
		}
		nodetest.Pass(3 * time.Second)
		wantReadiness(t, "while its partner has all entries", false, small)
		large.Map.FailApply(1<<30, mapwatch.ErrPermission)
		small.Write(t, nodetest.SomeKey(t, small.Map, 0), 9)
		nodetest.Pass(3 * time.Second)
		wantReadiness(t, "while its partner cannot write", true, small)
	})
}

func TestSmallNewcomerIsNeverReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a := r.Add()
		for key := range 4 {
			a.Write(t, key, key)
		}
		nodetest.Pass(5 * time.Second)
		small := r.Start(r.Prepare(1, mapwatch.Shape{MaxEntries: 2}))
		for range 300 {
			nodetest.Pass(10 * time.Millisecond)
			wantReadiness(t, "while it joins", false, small)
		}
	})
}

// TestLastHostRestarts restarts a member with its state while it cannot reach its only seed, and
// checks in which cases the member becomes ready.
func TestLastHostRestarts(t *testing.T) {
	need.Long(t)
	const forgetAfter = 2 * time.Minute
	keyring := func(b byte) [][]byte { return [][]byte{bytes.Repeat([]byte{b}, 32)} }
	restart := func(t *testing.T, l *nodetest.Host, ready bool) {
		t.Helper()
		l.Up()
		nodetest.Pass(15 * time.Second)
		wantReadiness(t, "after the restart", ready, l.Member)
	}
	outlive := func(a, b *nodetest.Host) {
		a.Down(true)
		nodetest.Pass(30 * time.Second)
		b.Down(false)
	}
	for name, story := range map[string]func(t *testing.T, a, b *nodetest.Host){
		"alone before": func(t *testing.T, a, b *nodetest.Host) {
			outlive(a, b)
			restart(t, b, true)
			b.Down(true)
			restart(t, b, true)
		},
		"with a new kernel map": func(t *testing.T, a, b *nodetest.Host) {
			outlive(a, b)
			b.Map = b.Kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin})
			restart(t, b, false)
		},
		"the partner is removed": func(t *testing.T, a, b *nodetest.Host) {
			b.Down(false)
			a.Down(true)
			restart(t, b, false)
			if err := b.Remove(t.Context(), "n0"); err != nil {
				t.Fatal(err)
			}
			wantReadiness(t, "after remove", true, b.Member)
		},
		"the partner is forgotten": func(t *testing.T, a, b *nodetest.Host) {
			b.Down(false)
			a.Down(true)
			nodetest.Pass(2 * forgetAfter)
			restart(t, b, false)
			nodetest.Pass(forgetAfter)
			wantReadiness(t, "in the end", true, b.Member)
		},
		"with a wrong key": func(t *testing.T, a, b *nodetest.Host) {
			outlive(a, b)
			a.Up()
			nodetest.Pass(time.Second)
			b.Config.Keyring = keyring(2)
			restart(t, b, false)
			nodetest.Pass(2 * forgetAfter)
			if goesOn, _ := b.ReadyForRollout(t.Context()); goesOn {
				t.Error("the roll-out goes on")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, nodetest.LAN)
				a, b := r.PrepareHost(0), r.PrepareHost(1)
				for _, l := range []*nodetest.Host{a, b} {
					l.Config.ForgetAfter, l.Config.Keyring = forgetAfter, keyring(1)
					l.Up()
				}
				nodetest.Pass(10 * time.Second)
				story(t, a, b)
			})
		})
	}
}
