package metrics

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mapgossip/mapgossip/node/status"
)

// fleet is the observation of a member among 1,000 others, which a test changes between scrapes.
type fleet struct {
	status.Observation
	registry *prometheus.Registry
	dead     []string // dead has the members that the last scrape called dead.
}

func newFleet() *fleet {
	f := &fleet{registry: prometheus.NewPedanticRegistry()}
	f.Answered, f.Now, f.Neighbours = true, time.Unix(1e9, 0), []string{"n500", "n600"}
	f.Maps = []status.MapStatus{{Name: "flows"}, {Name: "bans"}}
	for i := range 1000 {
		f.Members = append(f.Members, status.Member{Node: fmt.Sprintf("n%03d", i), State: "alive", InSync: true})
	}
	f.registry.MustRegister(NewBoundedCollector(func(context.Context) status.Observation { return f.Observation }))
	return f
}

// scrape lets 15 s pass, and returns the members that any series names, sorted. A dead member
// is not among them if only member_dead names it.
func (f *fleet) scrape(t *testing.T) []string {
	t.Helper()
	f.Now = f.Now.Add(15 * time.Second)
	families, err := f.registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	named := make(map[string]bool)
	f.dead = nil
	for _, family := range families {
		for _, m := range family.GetMetric() {
			for _, label := range m.GetLabel() {
				switch {
				case label.GetName() != labelMember:
				case family.GetName() == prefix+"member_dead" && m.GetGauge().GetValue() == 1:
					f.dead = append(f.dead, label.GetValue())
				default:
					named[label.GetValue()] = true
				}
			}
		}
	}
	return slices.Sorted(maps.Keys(named))
}

func (f *fleet) want(t *testing.T, when string, members ...string) {
	t.Helper()
	if got := f.scrape(t); !slices.Equal(got, members) {
		t.Errorf("%s, the series name %q, want %q", when, got, members)
	}
}

func TestFewFollowsTrouble(t *testing.T) {
	f := newFleet()
	f.want(t, "while all is well", "n500", "n600")
	f.Members[7].InSync = false
	f.Members[8].InSync, f.Members[8].State = false, "left"
	f.want(t, "while a member is not in sync", "n007", "n500", "n600")
	f.Members[7].InSync = true
	f.want(t, "just after its recovery", "n007", "n500", "n600")
	f.Now = f.Now.Add(troubleKept)
	f.want(t, "long after its recovery", "n500", "n600")
}

func TestFewPrefersTheDeadAndKeepsItsChoice(t *testing.T) {
	f := newFleet()
	for i := 100; i < 1000; i++ {
		f.Members[i].InSync = false
	}
	f.Members[900].State = "dead"
	chosen := []string{"n100", "n101", "n102", "n103", "n104", "n105", "n106", "n500", "n600", "n900"}
	f.want(t, "while most are not in sync", chosen...)
	for i := range 100 {
		f.Members[i].InSync, f.Members[i].State = false, "dead"
	}
	f.want(t, "after further members have died", chosen...)
	f.Now = f.Now.Add(2 * troubleKept)
	f.want(t, "while the trouble lasts", chosen...)
}

// In a roll-out, each member is in trouble for a moment.
func TestFewInARollOut(t *testing.T) {
	f := newFleet()
	began, named := f.Now, make(map[string]bool)
	for step := range 250 {
		for i := range f.Members {
			f.Members[i].InSync = i/4 != step
		}
		for _, member := range f.scrape(t) {
			named[member] = true
		}
	}
	if most := len(f.Neighbours) + maxTroubled*int(1+f.Now.Sub(began)/troubleKept); len(named) > most {
		t.Errorf("%d members have had series, want at most %d", len(named), most)
	}
}

// TestFewNamesTheDead checks that a dead member is named while living members take all places.
func TestFewNamesTheDead(t *testing.T) {
	f := newFleet()
	for i := range maxTroubled {
		f.Members[i].InSync = false
	}
	f.scrape(t)
	f.Members[900].InSync, f.Members[900].State = false, "dead"
	if f.scrape(t); !slices.Equal(f.dead, []string{"n900"}) {
		t.Errorf("the dead are %q", f.dead)
	}
	for i := 100; i < 400; i++ {
		f.Members[i].InSync, f.Members[i].State = false, "dead"
	}
	if f.scrape(t); len(f.dead) != maxDead {
		t.Errorf("the series name %d dead members", len(f.dead))
	}
}
