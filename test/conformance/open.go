package conformance

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
)

func openReportsShape(t *testing.T, s Subject) {
	p, m := s.create(t, 13, 77, 100)
	got := m.Shape()
	if got.ID == 0 || got.Name == "" || len(got.Name) > mapwatch.NameBytes {
		t.Errorf("ID %d, name %q", got.ID, got.Name)
	}
	want := s.shape(13, 77, 100)
	want.Target, want.ID, want.Name, want.EvictsFrom = p.Target(), got.ID, got.Name, got.EvictsFrom
	if want.IsPerCPU() && got.CPUs > 0 {
		want.CPUs = got.CPUs
	}
	if got != want {
		t.Errorf("shape is %+v, want %+v", got, want)
	}
}

func openRefuses(t *testing.T, s Subject) {
	p, _ := s.create(t, 4, 4, 4)
	refused := map[string]error{
		"":                       mapwatch.ErrTarget,
		"flows":                  mapwatch.ErrTarget,
		"id:":                    mapwatch.ErrTarget,
		"id:0":                   mapwatch.ErrTarget,
		"id:flows":               mapwatch.ErrTarget,
		"name:":                  mapwatch.ErrTarget,
		"dev:eth0":               mapwatch.ErrTarget,
		"dev:no_such_if/flows":   mapwatch.ErrNotFound,
		"name:0123456789abcdef":  mapwatch.ErrNotFound,
		p.Target() + "/":         mapwatch.ErrTarget,
		p.Target() + "_missing":  mapwatch.ErrNotFound,
		p.Target() + "_no/where": mapwatch.ErrNotFound,
		"id:4294967295":          mapwatch.ErrNotFound,
		"name:no_such_map_123":   mapwatch.ErrNotFound,
	}
	for target, want := range s.Refused {
		refused[target] = want
	}
	for target, want := range refused {
		m, err := s.Kernel.Open(target)
		if err == nil {
			m.Close()
		}
		wantError(t, fmt.Sprintf("open %q", target), err, want)
		if err != nil && !strings.Contains(err.Error(), target) {
			t.Errorf("open %q: the error does not name the target: %v", target, err)
		}
	}
}

// matchFindsPins: a pattern finds the pins of one directory, from the moment at which they are
// there until they are not.
func matchFindsPins(t *testing.T, s Subject) {
	first, _ := s.create(t, 4, 4, 4)
	second, _ := s.create(t, 4, 4, 4)
	dir := path.Dir(first.Target())
	find := func(pattern string) []string {
		t.Helper()
		pins, err := s.Kernel.Match(pattern)
		if err != nil || !slices.IsSorted(pins) {
			t.Errorf("match %s: %q, %v", pattern, pins, err)
		}
		return pins
	}
	if pins := find(dir + "/*"); !slices.Contains(pins, first.Target()) || !slices.Contains(pins, second.Target()) {
		t.Errorf("%s/* finds %q", dir, pins)
	}
	name := path.Base(first.Target())
	if pins := find(dir + "/[" + name[:1] + "]" + name[1:]); !slices.Equal(pins, []string{first.Target()}) {
		t.Errorf("the pattern for %s finds %q", name, pins)
	}
	first.Unpin(t)
	if pins := find(dir + "/*"); slices.Contains(pins, first.Target()) {
		t.Errorf("%q has a pin that was removed", pins)
	}
	if pins := find(dir + "/no/such/dir/*"); len(pins) > 0 {
		t.Errorf("a directory that does not exist has %q", pins)
	}
	for _, pattern := range []string{"flows*", dir + "/*/flows", dir + "/["} {
		_, err := s.Kernel.Match(pattern)
		wantError(t, "match "+pattern, err, mapwatch.ErrTarget)
	}
}

// innerFindsMaps: an outer map tells which maps it has at present.
func innerFindsMaps(t *testing.T, s Subject) {
	first, m1 := s.create(t, 4, 4, 4)
	second, m2 := s.create(t, 4, 4, 4)
	one, two := fmt.Sprintf("id:%d", m1.Shape().ID), fmt.Sprintf("id:%d", m2.Shape().ID)
	for _, has := range []struct {
		maps []Program
		want []string
	}{
		{[]Program{second, first, second}, []string{one, two}},
		{[]Program{second}, []string{two}},
		{nil, nil},
	} {
		outer := s.Outer(t, has.maps...) + "/*"
		got, err := s.Kernel.Inner(outer)
		for begin := time.Now(); err == nil && !slices.Equal(got, has.want) && time.Since(begin) < time.Minute; got, err = s.Kernel.Inner(outer) {
			time.Sleep(10 * time.Millisecond) // the answer may be some seconds old
		}
		if err != nil || !slices.Equal(got, has.want) {
			t.Errorf("inner maps are %q, %v, want %q", got, err, has.want)
		}
	}
	for target, want := range map[string]error{
		first.Target():              mapwatch.ErrTarget,
		first.Target() + "/*":       mapwatch.ErrType,
		first.Target() + "_none/*":  mapwatch.ErrNotFound,
		"name:no_such_map_123/*":    mapwatch.ErrNotFound,
		"name:no such map/*":        mapwatch.ErrTarget,
		first.Target() + "/flows-*": mapwatch.ErrTarget,
	} {
		_, err := s.Kernel.Inner(target)
		wantError(t, "inner maps of "+target, err, want)
	}
	_, err := s.Kernel.Open(one + "/*")
	wantError(t, "open the maps in a map as one", err, mapwatch.ErrNotMap)
}

func openByIDAndName(t *testing.T, s Subject) {
	_, m := s.create(t, 4, 4, 4)
	for _, target := range []string{
		fmt.Sprintf("id:%d", m.Shape().ID),
		"name:" + m.Shape().Name,
	} {
		other := s.open(t, target)
		want := m.Shape()
		want.Target = target
		if other.Shape() != want {
			t.Errorf("shape is %+v, want %+v", other.Shape(), want)
		}
		if err := other.Current(); err != nil {
			t.Error(err)
		}
	}
}

func nameMustBeTheOnlyOne(t *testing.T, s Subject) {
	p, m := s.create(t, 4, 4, 4)
	byName := s.open(t, "name:"+m.Shape().Name)
	byID := s.open(t, fmt.Sprintf("id:%d", m.Shape().ID))
	successor := s.open(t, p.Replace(t).Target())
	if successor.Shape().Name != m.Shape().Name {
		t.Fatalf("successor has the name %q, want %q", successor.Shape().Name, m.Shape().Name)
	}
	wantError(t, "current of a name that another map has", byName.Current(), mapwatch.ErrGone)
	if err := byID.Current(); err != nil {
		t.Errorf("a map that is open keeps its ID: %v", err)
	}
}

func closeIsIdempotentAndFinal(t *testing.T, s Subject) {
	p, m := s.create(t, 4, 4, 4)
	must(t, p.Update(numbered(4, 1), numbered(4, 1)))
	must(t, m.Close())
	must(t, m.Close())
	_, err := m.Lookup(numbered(4, 1))
	wantError(t, "lookup", err, mapwatch.ErrGone)
	ops := []mapwatch.Op{update(numbered(4, 1), numbered(4, 2)), remove(numbered(4, 1))}
	m.Apply(ops)
	for _, op := range ops {
		wantError(t, "apply", op.Err, mapwatch.ErrGone)
	}
	wantError(t, "scan", m.Scan(t.Context(), func(_, _ []byte, _ int) error { return nil }), mapwatch.ErrGone)
	wantError(t, "current", m.Current(), mapwatch.ErrGone)
	if m.Shape().KeyBytes != 4 {
		t.Error("a closed map forgot its shape")
	}
}

func closeKeepsOtherHandles(t *testing.T, s Subject) {
	p, m := s.create(t, 4, 4, 4)
	other := s.open(t, p.Target())
	must(t, m.Close())
	apply(t, other, update(numbered(4, 1), numbered(4, 2)))
	wantContent(t, other, map[string]string{string(numbered(4, 1)): string(numbered(4, 2))})
}

func kernelCloseEndsApply(t *testing.T, s Subject) {
	_, m := s.create(t, 4, 4, 4)
	must(t, s.Kernel.Close())
	must(t, s.Kernel.Close())
	ops := []mapwatch.Op{update(numbered(4, 1), numbered(4, 2))}
	m.Apply(ops)
	wantError(t, "apply", ops[0].Err, mapwatch.ErrGone)
	wantContent(t, m, nil)
}

func nowNeverStepsBack(t *testing.T, s Subject) {
	last := s.Kernel.Now()
	for range 1000 {
		now := s.Kernel.Now()
		if now < last {
			t.Fatalf("%d after %d", now, last)
		}
		last = now
	}
}

func currentUntilUnpinned(t *testing.T, s Subject) {
	p, m := s.create(t, 4, 4, 4)
	must(t, m.Current())
	p.Unpin(t)
	wantError(t, "current", m.Current(), mapwatch.ErrGone)
	if err := m.Current(); errors.Is(err, mapwatch.ErrNotFound) {
		t.Errorf("ErrGone is mixed with ErrNotFound, which callers take for an absent key: %v", err)
	}
	// The handle keeps the map alive.
	apply(t, m, update(numbered(4, 1), numbered(4, 2)))
	wantContent(t, m, map[string]string{string(numbered(4, 1)): string(numbered(4, 2))})
}

func currentUntilReplaced(t *testing.T, s Subject) {
	p, m := s.create(t, 4, 4, 4)
	successor := s.open(t, p.Replace(t).Target())
	err := m.Current()
	wantError(t, "current", err, mapwatch.ErrGone)
	for _, id := range []uint32{m.Shape().ID, successor.Shape().ID} {
		if !strings.Contains(err.Error(), fmt.Sprintf("map %d", id)) {
			t.Errorf("the error does not name map %d: %v", id, err)
		}
	}
	must(t, successor.Current())
	apply(t, m, update(numbered(4, 1), numbered(4, 2)))
	wantContent(t, successor, nil)
}

// reopen opens m's target again, which must lead to the map with the shape
// want.
func (s Subject) reopen(t *testing.T, m mapwatch.Map, want mapwatch.Shape) mapwatch.Map {
	t.Helper()
	again, err := s.Kernel.Reopen(m)
	must(t, err)
	t.Cleanup(func() { again.Close() })
	want.Target = m.Shape().Target
	if again.Shape() != want {
		t.Errorf("shape is %+v, want %+v", again.Shape(), want)
	}
	return again
}

func (s Subject) refuseReopen(t *testing.T, what string, m mapwatch.Map) {
	t.Helper()
	again, err := s.Kernel.Reopen(m)
	if err == nil {
		again.Close()
	}
	wantError(t, what, err, mapwatch.ErrNotFound)
}

func reopenFollowsThePath(t *testing.T, s Subject) {
	p, m := s.create(t, 4, 4, 4)
	s.refuseReopen(t, "a path that leads to the map still", m)
	p = p.Replace(t)
	successor := s.open(t, p.Target())
	s.reopen(t, m, successor.Shape())
	must(t, m.Close())
	s.reopen(t, m, successor.Shape())
	p.Unpin(t)
	s.refuseReopen(t, "a path that leads nowhere", m)
	if _, err := s.Kernel.Reopen(stranger{}); err == nil {
		t.Error("a map of another kernel was opened again")
	}
}

func reopenOfAnID(t *testing.T, s Subject) {
	p, m := s.create(t, 4, 4, 4)
	byID := s.open(t, fmt.Sprintf("id:%d", m.Shape().ID))
	s.refuseReopen(t, "an ID", byID)
	p.Replace(t)
	s.refuseReopen(t, "the ID of a map that was replaced", byID)
}

// describeTellsWhatIsThere: Describe follows a pin, and knows frozen maps.
func describeTellsWhatIsThere(t *testing.T, s Subject) {
	p, m := s.create(t, 4, 4, 4)
	look := func() mapwatch.Description {
		t.Helper()
		d, err := s.Kernel.Describe(p.Target())
		if err != nil {
			t.Error(err)
		}
		return d
	}
	if got, want := look(), (mapwatch.Description{ID: m.Shape().ID}); got != want {
		t.Errorf("it is %+v, want %+v", got, want)
	}
	p.Freeze(t)
	if !look().Frozen {
		t.Error("it is frozen, and Describe does not say so")
	}
	next := p.Replace(t)
	if d := look(); d.Frozen || d.ID == m.Shape().ID {
		t.Errorf("after the map was replaced, it is %+v", d)
	}
	next.Unpin(t)
	for target, want := range map[string]error{p.Target(): mapwatch.ErrNotFound, "flows": mapwatch.ErrTarget} {
		_, err := s.Kernel.Describe(target)
		wantError(t, "describe "+target, err, want)
	}
	for target, want := range s.Refused {
		if want == mapwatch.ErrNotMap {
			_, err := s.Kernel.Describe(target)
			wantError(t, "describe "+target, err, want)
		}
	}
}
