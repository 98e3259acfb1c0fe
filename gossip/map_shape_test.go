package gossip

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/test/need"
)

// change replaces a member's map by one of another shape, as the Node does.
func (m *agent) change(t *testing.T, to Map) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	if err := m.Drop(ctx, to.Name); err != nil {
		t.Errorf("%s: %v", m.net.me().Node, err)
	}
	m.replica.create(to)
	if err := m.Add(to); err != nil {
		t.Fatal(err)
	}
}

func layouts(m *agent, name string) string {
	var all []string
	for _, l := range m.Layouts(name) {
		all = append(all, fmt.Sprintf("%s %d: %s", l.Type, l.ValueBytes, strings.Join(l.Members, ",")))
	}
	return strings.Join(all, "; ")
}

// A layout changes host by host: each goes on among the members that have it, no entry crosses,
// and a change that a member made just before its map was replaced reaches the others.
func TestLayoutChangesHostByHost(t *testing.T) {
	broad := flows
	broad.ValueBytes = 32
	lru := flows // of the same sizes
	lru.Type = "lru_hash"
	for _, next := range []Map{broad, lru} {
		t.Run(next.Shape(), func(t *testing.T) {
			virtual(t, lan, func(t *testing.T, w *world) {
				a, b, c := w.start("a", addrA, nil), w.start("b", addrB, seeds(addrA)), w.start("c", addrC, seeds(addrA))
				within(t, 3*time.Second, "three members", w.sees(3))
				within(t, 3*time.Second, "ready", ready(a, b, c))
				old, new := slices.Clone(w.members), []*agent(nil)
				for i, m := range []*agent{c, a, b} {
					m.put("flows", key(i), value(i)) // the last one of its kind
					next.Since = time.Now().UnixNano()
					m.change(t, next)
					old = slices.DeleteFunc(old, func(o *agent) bool { return o == m })
					new = append(new, m)
					m.put("flows", key(100+i), bytes.Repeat([]byte{byte(i)}, next.ValueBytes))
					within(t, 5*time.Second, "new ones equal", func() bool { return same("flows", new...)() && m.len("flows") == i+1 })
					if len(old) > 0 {
						within(t, 5*time.Second, "old ones equal", func() bool { return same("flows", old...)() && old[0].len("flows") == i+1 })
						for _, m := range w.members {
							within(t, 5*time.Second, "all tell", func() bool { return len(m.Layouts("flows")) == 2 })
							l := m.Layouts("flows")
							if len(l[0].Members) != len(old) || len(l[1].Members) != len(new) || l[0].Since != 0 || l[1].Since == 0 {
								t.Errorf("%s: %+v", m.net.me().Node, l)
							}
						}
					}
					within(t, 5*time.Second, "filled", filled("flows", new...))
				}
				for _, m := range w.members {
					within(t, 5*time.Second, "one layout", func() bool { return layouts(m, "flows") == "" })
					if n := m.logged.count("level=ERROR"); n > 0 || len(m.Conflicts()) > 0 {
						t.Errorf("%s:\n%s", m.net.me().Node, m.logged)
					}
					if s := m.Stats(); s.MergeErrors+s.Malformed > 0 {
						t.Errorf("%+v", s)
					}
				}
			})
		})
	}
}

// While all write, a map comes and goes on each member: what the others have stays equal, and
// nothing that one had written to it alone is lost.
func TestDropUnderLoad(t *testing.T) {
	need.Long(t)
	virtual(t, lan, func(t *testing.T, w *world) {
		a, b, c := w.start("a", addrA, nil), w.start("b", addrB, seeds(addrA)), w.start("c", addrC, seeds(addrA))
		within(t, 3*time.Second, "three members", w.sees(3))
		within(t, 3*time.Second, "ready", ready(a, b, c))
		for _, m := range w.members {
			m.replica.create(late)
			if err := m.Add(late); err != nil {
				t.Fatal(err)
			}
		}
		ctx, stop := context.WithCancel(t.Context())
		var load sync.WaitGroup
		for n, m := range w.members {
			load.Go(func() {
				for i := 0; ctx.Err() == nil; i++ {
					m.put("flows", key(i%700), value(i))
					if n > 0 {
						m.put("late", key(1000*n+i%700), value(i))
					}
					<-time.After(300 * time.Microsecond)
				}
			})
		}
		for i := range 8 {
			<-time.After(200 * time.Millisecond)
			a.put("late", key(1e6+i), value(i))
			a.change(t, late)
		}
		stop()
		load.Wait()
		within(t, 10*time.Second, "flows equal", same("flows", a, b, c))
		within(t, 10*time.Second, "late equal", same("late", a, b, c))
		if n := a.len("late"); n != 1408 {
			t.Errorf("%d entries, want 1408", n)
		}
	})
}

// A member that does not have a map any more has no part in it, and says so at once.
func TestDroppedMapIsAnnounced(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a, b := w.start("a", addrA, nil), w.start("b", addrB, seeds(addrA))
		within(t, 3*time.Second, "ready", ready(a, b))
		takes := func() (alive, left bool) {
			living, gone := a.Taking("flows")
			_, alive = living["b"]
			_, left = gone["b"]
			return alive, left
		}
		within(t, 3*time.Second, "b takes it", func() bool { alive, left := takes(); return alive && !left })
		if err := b.Drop(t.Context(), "flows"); err != nil {
			t.Error(err)
		}
		within(t, time.Second, "b is out", func() bool { alive, left := takes(); return !alive && left })
		if ok, why := b.Filled("flows"); ok || !strings.Contains(why, "not replicated here") {
			t.Errorf("filled %t, %q", ok, why)
		}
		a.put("flows", key(1), value(1))
		<-time.After(time.Minute)
		if b.len("flows") != 0 {
			t.Error("a dropped map gets entries")
		}
		b.SetLacking([]string{"flows"}) // it should have it, and others wait for it
		b.replica.create(late)
		if err := b.Add(late); err != nil {
			t.Fatal(err)
		}
		within(t, 3*time.Second, "b lacks it", func() bool { alive, left := takes(); return !alive && !left })
		if err := b.Drop(t.Context(), "nobody knows it"); err != nil {
			t.Error(err)
		}
	})
}

// A member that cannot hand a map over says so, in time, and drops it.
func TestDropWithoutHeirs(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a, b := w.start("a", addrA, nil), w.start("b", addrB, seeds(addrA))
		within(t, 3*time.Second, "ready", ready(a, b))
		w.net.Partition([]string{addrA}, []string{addrB})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		begin := time.Now()
		if err := b.Drop(ctx, "flows"); err == nil || !strings.Contains(err.Error(), "0 of 1 member:") || time.Since(begin) > 2*time.Second {
			t.Errorf("after %v: %v", time.Since(begin), err)
		}
		if ok, _ := b.Filled("flows"); ok {
			t.Error("the map is there still")
		}
	})
}

func TestSetSeeds(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a, b := w.start("a", addrA, nil), w.start("b", addrB, seeds("10.9.9.9"))
		<-time.After(time.Minute)
		if ok, why := b.Ready(); ok || alive(b) != 1 {
			t.Errorf("ready %t, %q", ok, why)
		}
		if err := b.SetSeeds([]string{addrA, "a b", "x:y"}); err == nil || !strings.Contains(err.Error(), `"a b"`) || !strings.Contains(err.Error(), `"x:y"`) {
			t.Errorf("bad seeds: %v", err)
		}
		<-time.After(time.Minute)
		if alive(b) != 1 {
			t.Error("a list with faults was taken")
		}
		if err := b.SetSeeds([]string{addrA}); err != nil {
			t.Error(err)
		}
		within(t, 15*time.Second, "joined", ready(a, b))
		within(t, time.Second, "two members", w.sees(2))
	})
}
