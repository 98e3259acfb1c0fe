package node

import (
	"path"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/internal/finding"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestReadyForRollout: a problem that no restart fixes lets a roll-out go on. An agent that cannot
// do its work stops the roll-out. Ready is false in both cases.
func TestReadyForRollout(t *testing.T) {
	need.Long(t)
	// joins starts a member with entries, and then the one under test.
	joins := func(t *testing.T, r *rig, shape mapwatch.Shape, change func(*Config)) *rigNode {
		a := r.add()
		for i := range 4 {
			a.write(t, i, i)
		}
		pass(time.Second)
		c, kernel, m := r.prepare(1, shape)
		change(&c)
		return r.start(c, kernel, m)
	}
	for name, test := range map[string]struct {
		start  func(*testing.T, *rig) *rigNode
		reason string
		goesOn bool
	}{
		"a full map": {func(t *testing.T, r *rig) *rigNode {
			return joins(t, r, mapwatch.Shape{MaxEntries: 2}, func(*Config) {})
		}, "map is full", true},
		"too small for a takeover": {func(t *testing.T, r *rig) *rigNode {
			return joins(t, r, mapwatch.Shape{MaxEntries: 2}, func(c *Config) { c.Maps[0].Apply = ApplyTakeover })
		}, "too small", true},
		"frozen on standby": {func(t *testing.T, r *rig) *rigNode {
			r.add()
			c, kernel, m := r.prepare(1, mapwatch.Shape{})
			c.Maps[0].Apply = ApplyTakeover
			m.Freeze()
			return r.start(c, kernel, m)
		}, "a takeover could write nothing", true},
		"frozen later on standby": {func(t *testing.T, r *rig) *rigNode {
			b := joins(t, r, mapwatch.Shape{}, func(c *Config) { c.Maps[0].Apply = ApplyTakeover })
			pass(5 * time.Second)
			b.m.Freeze()
			return b
		}, "a takeover could write nothing", true},
		"an interface that only another host has": {func(t *testing.T, r *rig) *rigNode {
			a := r.addFieldHost(time.Hour, map[string]int{"veth1": 2})
			if err := a.m.Write(conntrackKey(1, 2), conntrack{state: 1}.bytes(), 0); err != nil {
				t.Fatal(err)
			}
			return r.addFieldHost(time.Hour, map[string]int{"veth2": 2}).rigNode
		}, "no interface veth1", true},
		"entries from the future": {func(t *testing.T, r *rig) *rigNode {
			return joins(t, r, mapwatch.Shape{}, func(c *Config) {
				c.Now = func() time.Time { return time.Now().Add(-time.Minute) }
			})
		}, "clock", true},
		"no seed answers": {func(t *testing.T, r *rig) *rigNode {
			return joins(t, r, mapwatch.Shape{}, func(c *Config) { c.Join = []string{"10.0.9.9:7946"} })
		}, "10.0.9.9", false},
		"the agent may not write": {func(t *testing.T, r *rig) *rigNode {
			b := joins(t, r, mapwatch.Shape{}, func(*Config) {})
			b.m.FailApply(1<<30, mapwatch.ErrPermission)
			return b
		}, "not permitted", false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := test.start(t, newRig(t, 1, lan))
				pass(10 * time.Second)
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

// withTargets restarts the agent with maps at these pins, each named after its pin, and reports whether a roll-out goes on.
func (l *lasting) withTargets(t *testing.T, pins ...string) (goesOn bool) {
	l.down(false)
	l.config.Maps = nil
	for _, pin := range pins {
		c := MapConfig{Target: pin}
		if !strings.HasSuffix(pin, "*") {
			c.Name = path.Base(pin)
		}
		l.config.Maps = append(l.config.Maps, c)
	}
	l.up()
	return l.goesOn(t)
}

func (l *lasting) goesOn(t *testing.T) bool {
	pass(20 * time.Second)
	ok, reasons := l.ReadyForRollout(t.Context())
	if !ok && (len(reasons) != 1 || !strings.Contains(reasons[0], "no longer has "+rigPin)) {
		t.Fatalf("the roll-out waits for another reason: %q", reasons)
	}
	return ok
}

func TestMisspelledTargetHoldsRollout(t *testing.T) {
	need.Long(t)
	for _, misspelled := range []string{"/sys/fs/bpf/flwos", "/sys/fs/bpf/lb/x*"} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
			a, b := r.startLasting(0), r.startLasting(1)
			for key := range 10 {
				a.write(t, key, key)
			}
			pass(10 * time.Second)
			for restarts := range 2 {
				if b.withTargets(t, misspelled) {
					t.Fatalf("the roll-out of %s goes on after %d further restarts", misspelled, restarts)
				}
			}
			if s, err := b.Status(t.Context()); err != nil || !strings.Contains(strings.Join(finding.Advice(s, time.Now()), "\n"), finding.RolloutRemedy) {
				t.Errorf("the status does not say how to go on: %v", err)
			}
			a.remove(t, 0, 1)
			b.remove(t, 1, 2)
			pass(3 * time.Minute) // The other member forgets its delete.
			if !b.withTargets(t, rigPin) {
				t.Error("the rollback is held")
			}
			r.converge(t, time.Minute)
			if n := len(a.m.Content()); n != 8 {
				t.Errorf("the map has %d elements after the rollback, want 8: a deleted key is back", n)
			}
		})
	}
}

func TestIntendedTargetReleasesRollout(t *testing.T) {
	need.Long(t)
	const next = "/sys/fs/bpf/next"
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b, c := r.startLasting(0), r.startLasting(1), r.startLasting(2)
		pass(10 * time.Second)
		if a.withTargets(t, next) {
			t.Error("a target that exists nowhere is rolled out")
		}
		if !b.withTargets(t, rigPin, next) || !b.withTargets(t, next) {
			t.Error("a change in two steps is held")
		}
		if a.kernel.AddMap(mapwatch.Shape{Target: next}); !a.goesOn(t) {
			t.Error("the roll-out waits although the map has come")
		}
		if !c.withTargets(t, next) {
			t.Error("the roll-out waits although another member has found the map")
		}
	})
}

// A snapshot replaces all files of the state, so it must include the maps that a hold has parked.
func TestParkedMapSurvivesSnapshot(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		a := newRig(t, 1, simnet.Link{Delay: time.Millisecond}).startLasting(0)
		a.write(t, 1, 1)
		pass(10 * time.Second)
		before := a.state(t).Digest
		a.withTargets(t, "/sys/fs/bpf/flwos")
		if err := a.Call(t.Context(), func() { a.Snapshot(t.Context()) }); err != nil {
			t.Fatal(err)
		}
		pass(10 * time.Second)
		if a.withTargets(t, rigPin); a.state(t).Digest != before {
			t.Error("the entries or their versions have changed")
		}
	})
}

func TestReplacedPinIsNotFitAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newRig(t, 1, simnet.Link{Delay: time.Millisecond}).add()
		pass(5500 * time.Millisecond)
		a.kernel.Unpin(rigPin)
		a.kernel.AddMap(mapwatch.Shape{Target: rigPin})
		if ready, _ := a.Ready(t.Context()); ready {
			t.Error("the agent is ready before it has bound the new map")
		}
	})
}
