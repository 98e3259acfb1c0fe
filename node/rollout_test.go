package node_test

import (
	"path"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestReadyForRollout checks that a problem that no restart fixes lets a roll-out go on. An agent
// that cannot do its work stops the roll-out. Ready is false in both cases.
func TestReadyForRollout(t *testing.T) {
	need.Long(t)
	// joins starts a member with entries, and then the one under test.
	joins := func(t *testing.T, r *nodetest.Rig, shape mapwatch.Shape, change func(*node.Config)) *nodetest.Member {
		a := r.Add()
		for i := range 4 {
			a.Write(t, i, i)
		}
		nodetest.Pass(time.Second)
		c, kernel, m := r.Prepare(1, shape)
		change(&c)
		return r.Start(c, kernel, m)
	}
	for name, test := range map[string]struct {
		start  func(*testing.T, *nodetest.Rig) *nodetest.Member
		reason string
		goesOn bool
	}{
		"a full map": {func(t *testing.T, r *nodetest.Rig) *nodetest.Member {
			return joins(t, r, mapwatch.Shape{MaxEntries: 2}, func(*node.Config) {})
		}, "map is full", true},
		"too small for a takeover": {func(t *testing.T, r *nodetest.Rig) *nodetest.Member {
			return joins(t, r, mapwatch.Shape{MaxEntries: 2}, func(c *node.Config) { c.Maps[0].Apply = node.ApplyTakeover })
		}, "too small", true},
		"frozen on standby": {func(t *testing.T, r *nodetest.Rig) *nodetest.Member {
			r.Add()
			c, kernel, m := r.Prepare(1, mapwatch.Shape{})
			c.Maps[0].Apply = node.ApplyTakeover
			m.Freeze()
			return r.Start(c, kernel, m)
		}, "a takeover could write nothing", true},
		"frozen later on standby": {func(t *testing.T, r *nodetest.Rig) *nodetest.Member {
			b := joins(t, r, mapwatch.Shape{}, func(c *node.Config) { c.Maps[0].Apply = node.ApplyTakeover })
			nodetest.Pass(5 * time.Second)
			b.Map.Freeze()
			return b
		}, "a takeover could write nothing", true},
		"an interface that only another host has": {func(t *testing.T, r *nodetest.Rig) *nodetest.Member {
			a := r.AddFieldHost(time.Hour, map[string]int{"veth1": 2})
			if err := a.Map.Write(nodetest.ConntrackKey(1, 2), nodetest.Conntrack{State: 1}.Bytes(), 0); err != nil {
				t.Fatal(err)
			}
			return r.AddFieldHost(time.Hour, map[string]int{"veth2": 2}).Member
		}, "no interface veth1", true},
		"entries from the future": {func(t *testing.T, r *nodetest.Rig) *nodetest.Member {
			return joins(t, r, mapwatch.Shape{}, func(c *node.Config) {
				c.Now = func() time.Time { return time.Now().Add(-time.Minute) }
			})
		}, "clock", true},
		"no seed answers": {func(t *testing.T, r *nodetest.Rig) *nodetest.Member {
			return joins(t, r, mapwatch.Shape{}, func(c *node.Config) { c.Join = []string{"10.0.9.9:7946"} })
		}, "10.0.9.9", false},
		"the agent may not write": {func(t *testing.T, r *nodetest.Rig) *nodetest.Member {
			b := joins(t, r, mapwatch.Shape{}, func(*node.Config) {})
			b.Map.FailApply(1<<30, mapwatch.ErrPermission)
			return b
		}, "not permitted", false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := test.start(t, nodetest.New(t, 1, nodetest.LAN))
				nodetest.Pass(10 * time.Second)
				if ready, why := n.Ready(t.Context()); ready || !strings.Contains(strings.Join(why, "; "), test.reason) {
					t.Errorf("ready %t %q, want the reason %q", ready, why, test.reason)
				}
				if goesOn, why := n.ReadyForRollout(t.Context()); goesOn != test.goesOn || goesOn != (len(why) == 0) {
					t.Errorf("ready for a roll-out %t %q, want %t", goesOn, why, test.goesOn)
				}
			})
		})
	}
}

// withTargets restarts the agent with maps at these pins, each named after its pin, and reports
// whether a roll-out goes on.
func withTargets(t *testing.T, l *nodetest.Host, pins ...string) bool {
	l.Down(false)
	l.Config.Maps = nil
	for _, pin := range pins {
		c := node.MapConfig{Target: pin}
		if !strings.HasSuffix(pin, "*") {
			c.Name = path.Base(pin)
		}
		l.Config.Maps = append(l.Config.Maps, c)
	}
	l.Up()
	return goesOn(t, l)
}

func goesOn(t *testing.T, l *nodetest.Host) bool {
	nodetest.Pass(20 * time.Second)
	ok, reasons := l.ReadyForRollout(t.Context())
	if !ok && (len(reasons) != 1 || !strings.Contains(reasons[0], "no longer has "+nodetest.Pin)) {
		t.Fatalf("the roll-out waits for another reason: %q", reasons)
	}
	return ok
}

func TestMisspelledTargetHoldsRollout(t *testing.T) {
	need.Long(t)
	for _, misspelled := range []string{"/sys/fs/bpf/flwos", "/sys/fs/bpf/lb/x*"} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			a, b := r.StartHost(0), r.StartHost(1)
			for key := range 10 {
				a.Write(t, key, key)
			}
			nodetest.Pass(10 * time.Second)
			for restarts := range 2 {
				if withTargets(t, b, misspelled) {
					t.Fatalf("the roll-out of %s goes on after %d further restarts", misspelled, restarts)
				}
			}
			if s, err := b.Status(t.Context()); err != nil || !strings.Contains(strings.Join(s.Advice, "\n"), finding.RolloutRemedy) {
				t.Errorf("the status does not say how to go on: %v", err)
			}
			a.RemoveKeys(t, 0, 1)
			b.RemoveKeys(t, 1, 2)
			nodetest.Pass(3 * time.Minute) // The other member forgets its delete.
			if !withTargets(t, b, nodetest.Pin) {
				t.Error("the rollback is held")
			}
			r.Converge(t, time.Minute)
			if n := len(a.Map.Content()); n != 8 {
				t.Errorf("the map has %d elements after the rollback, want 8: a deleted key is back", n)
			}
		})
	}
}

func TestIntendedTargetReleasesRollout(t *testing.T) {
	need.Long(t)
	const next = "/sys/fs/bpf/next"
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b, c := r.StartHost(0), r.StartHost(1), r.StartHost(2)
		nodetest.Pass(10 * time.Second)
		if withTargets(t, a, next) {
			t.Error("a target that exists nowhere is rolled out")
		}
		if !withTargets(t, b, nodetest.Pin, next) || !withTargets(t, b, next) {
			t.Error("a change in two steps is held")
		}
		if a.Kernel.AddMap(mapwatch.Shape{Target: next}); !goesOn(t, a) {
			t.Error("the roll-out waits although the map has come")
		}
		if !withTargets(t, c, next) {
			t.Error("the roll-out waits although another member has found the map")
		}
	})
}

// TestParkedMapSurvivesSnapshot checks that a snapshot includes the parked maps, which the
// configuration has dropped and whose state stays on disk for a rollback. A snapshot replaces all
// files of the state.
func TestParkedMapSurvivesSnapshot(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		a := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}).StartHost(0)
		a.Write(t, 1, 1)
		nodetest.Pass(10 * time.Second)
		before := a.MapStatus(t).Digest
		withTargets(t, a, "/sys/fs/bpf/flwos")
		if err := a.Call(t.Context(), func() { a.Snapshot(t.Context()) }); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(10 * time.Second)
		if withTargets(t, a, nodetest.Pin); a.MapStatus(t).Digest != before {
			t.Error("the entries or their versions have changed")
		}
	})
}

// An entry that waits for capacity is missing in the kernel map, and must not count as deleted.
func TestParkedEntryKeepsWaitingThroughSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.StartHost(0), r.PrepareHost(1)
		b.ReplaceMap(mapwatch.Shape{MaxEntries: 2})
		b.Up()
		for key := range 4 {
			a.Write(t, key, key)
		}
		nodetest.Pass(10 * time.Second)
		first := b.Config.Maps
		withTargets(t, b, "/sys/fs/bpf/flwos")
		if err := b.Call(t.Context(), func() { b.Snapshot(t.Context()) }); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(10 * time.Second)
		byRestart(t, b, first)
		nodetest.Pass(30 * time.Second)
		a.WantContent(t, map[int]int{0: 0, 1: 1, 2: 2, 3: 3})
	})
}

func TestReplacedPinIsNotFitAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}).Add()
		nodetest.Pass(5500 * time.Millisecond)
		a.Kernel.Unpin(nodetest.Pin)
		a.Kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin})
		if ready, _ := a.Ready(t.Context()); ready {
			t.Error("the agent is ready before it has bound the new map")
		}
	})
}
