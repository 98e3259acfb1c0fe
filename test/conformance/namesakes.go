package conformance

import (
	"slices"
	"testing"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// namesakesAreListed: Namesakes has all maps of a name, also a replaced one that is still open.
func namesakesAreListed(t *testing.T, s Subject) {
	p, first := s.create(t, 4, 4, 4)
	p = p.Replace(t)
	second := s.open(t, p.Target())
	s.Attach(t, "wan", p)
	name := first.Shape().Name
	want := []mapwatch.Namesake{{ID: first.Shape().ID}, {ID: second.Shape().ID, Used: true}}
	if got, err := s.Kernel.Namesakes(name); err != nil || !slices.Equal(got, want) {
		t.Errorf("namesakes are %v, %v, want %v", got, err, want)
	}
	_, err := s.Kernel.Open("name:" + name)
	wantError(t, "open of a name that two maps have", err, mapwatch.ErrAmbiguous)
	if got, err := s.Kernel.Namesakes("no_such_map_123"); err != nil || len(got) > 0 {
		t.Errorf("a name without a map has %v, %v", got, err)
	}
}

// deviceFollowsItsPrograms: a dev: target leads to the map of the programs that are attached now.
func deviceFollowsItsPrograms(t *testing.T, s Subject) {
	first, old := s.create(t, 4, 4, 4)
	target := "dev:wan/" + old.Shape().Name
	s.Attach(t, "lan", first)
	_, err := s.Kernel.Open(target)
	wantError(t, "open of another interface's map", err, mapwatch.ErrNotFound)

	s.Attach(t, "wan", first)
	m := s.open(t, target)
	if m.Shape().ID != old.Shape().ID || m.Shape().Target != target {
		t.Errorf("shape is %+v, want map %d", m.Shape(), old.Shape().ID)
	}
	second := first.Replace(t)
	s.Attach(t, "lan", second)
	must(t, m.Current())
	s.refuseReopen(t, "an interface that still has the map", m)

	s.Attach(t, "wan", first, second)
	_, err = s.Kernel.Open(target)
	wantError(t, "open of two maps on one interface", err, mapwatch.ErrAmbiguous)
	wantError(t, "current of two maps on one interface", m.Current(), mapwatch.ErrGone)

	s.Attach(t, "wan", second)
	wantError(t, "current after an upgrade", m.Current(), mapwatch.ErrGone)
	next := s.reopen(t, m, s.open(t, second.Target()).Shape())
	must(t, next.Current())

	s.Attach(t, "wan")
	wantError(t, "current without a program", next.Current(), mapwatch.ErrGone)
	s.refuseReopen(t, "an interface without the map", next)
}
