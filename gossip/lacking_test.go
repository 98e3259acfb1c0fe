package gossip

import (
	"slices"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/wire"
)

// TestLacking: members come to know which maps another one lacks: of its configuration, or of
// theirs, unless it says that they are not for that one.
func TestLacking(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		other := Map{Name: "other", Type: "hash", KeyBytes: 4, ValueBytes: 4}
		nat := Map{Name: "nat", Type: "hash", KeyBytes: 4, ValueBytes: 4}
		wider := nat
		wider.ValueBytes = 8
		a := w.start("a", addrA, func(c *Config) { c.Maps = []Map{flows, other, nat} })
		b := w.start("b", addrB, func(c *Config) { c.Maps = []Map{flows, wider}; c.Seeds = []string{addrA} })
		within(t, 3*time.Second, "ready", ready(a, b))
		lacks := func(m *agent, node string) []string {
			for _, o := range m.Members() {
				if o.Node == node {
					return o.Lacks
				}
			}
			return nil
		}
		told := func(want ...string) func() bool {
			return func() bool { return slices.Equal(lacks(a, "b"), want) }
		}
		within(t, time.Minute, "the map of another shape", told("nat", "other"))
		b.SetLacking([]string{"other", "flows", "of b alone"})
		within(t, time.Minute, "all three", told("flows", "nat", "other"))
		b.SetLacking(nil)
		within(t, time.Minute, "one is there", told("nat", "other"))
		a.SetParts([]Part{{Map: "other", Members: []string{"a"}}})
		within(t, time.Minute, "one is for a alone", told("nat"))
		if got := lacks(b, "a"); !slices.Equal(got, []string{"nat"}) {
			t.Errorf("b says that a lacks %q, want the one that has another shape there", got)
		}
		alone := func() bool { return slices.Contains(a.Members()[0].Alone, "other") }
		if alone() {
			t.Error("a is alone with a map that is for it only")
		}
		b.SetParts([]Part{{Map: "other", Members: []string{"a"}, LeftOut: true}}) // one configuration for all hosts
		<-time.After(time.Minute)
		if alone() {
			t.Error("a is alone with a map that is for it only, as both say")
		}
	})
}

// TestLackingOfNew: a member that has just joined has not said yet which maps it has.
func TestLackingOfNew(t *testing.T) {
	cfg := DefaultConfig()
	cfg.Boot = func() int64 { return 0 }
	k := newCluster(cfg, nil)
	k.members.byName = map[string]*member{
		"a": {state: StateAlive, peer: new(peer), report: memberReport{received: true, maps: map[string]wire.MapState{"flows": {Map: flows}}}},
		"b": {state: StateAlive, peer: new(peer)},
	}
	var m Member
	if k.proofs.judgeLocked(k.members.byName["b"], &m, k.proofs.censusLocked(), time.Minute); m.InSync || len(m.Lacks) > 0 {
		t.Errorf("in sync: %v, lacks %q", m.InSync, m.Lacks)
	}
}
