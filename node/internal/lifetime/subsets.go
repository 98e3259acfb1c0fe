package lifetime

import (
	"context"

	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// subsets is the feature for MapOptions.Only, which replicates only the elements that match a
// condition. The others are private to their host. But a dependent must be replicated with its
// parent, even if it does not match. So subsets runs holders, which exempt such elements from the
// condition: one for each map with Only, and one for each link to such a map.
type subsets struct {
	host    feature.Host
	links   *linkFollower
	holders []holder
	current bool // current is false if the holders must be rebuilt, as after a change of maps or links.
}

// holder exempts elements of the map "to" from the condition of MapOptions.Only, for as long as an
// entry of the map "from" needs them. A holder for a link exempts the dependents of this member's
// parents. In a holder without a link, "from" and "to" are the same map. That holder exempts the
// agent's copies of dependents that other members have replicated.
type holder struct {
	*hostmap.Holder
	from, to *feature.Map
	link     *Link
}

func (f *subsets) Subscribe(on *feature.Hooks) {
	outdate := func(*feature.Map) { f.current = false }
	on.Begun.Add(outdate)
	on.Removed.Add(outdate)
	on.Reloaded.Add(func(context.Context) { outdate(nil) })
	on.Scanning.Add(func(*feature.Map) feature.ScanHooks { f.update(); return feature.ScanHooks{} })
	on.Saved.Add(func(m *feature.Map, r reconcile.Ready) { f.each(m, func(h holder) { h.Saved(r.Save) }) })
	on.Executed.Add(func(m *feature.Map, r reconcile.Ready) { f.each(m, func(h holder) { h.Written(r.Write) }) })
	on.Maintain.Add(func(_ context.Context, m *feature.Map, _ int64) { f.each(m, holder.Maintain) })
	on.Finished.Add(func() (again bool) {
		for _, h := range f.update() {
			if h.Reveal(f.host.Now) {
				f.links.noteResult(f.links.byName[h.from.Name], h.link, true, h.to)
				again = true
			}
		}
		return again
	})
}

// each calls the given function for every holder whose "from" map is m.
func (f *subsets) each(m *feature.Map, do func(holder)) {
	for _, h := range f.update() {
		if h.from == m {
			do(h)
		}
	}
}

// update returns f.holders, after rebuilding them if maps or links have changed.
func (f *subsets) update() []holder {
	if f.current {
		return f.holders
	}
	for _, h := range f.holders {
		// Keep the old exemptions until the new holders exist. Otherwise a running scan could
		// mistake a replicated dependent for an unreplicated element.
		defer h.End()
	}
	f.holders = nil
	f.current = true
	for _, m := range f.host.Maps() {
		f.add(m, m, &Link{})
		links := f.links.linksOf(m)
		for i := range links {
			if to := f.links.byName[links[i].To]; to != nil {
				f.add(m, to.view, &links[i])
			}
		}
	}
	return f.holders
}

func (f *subsets) add(from, to *feature.Map, l *Link) {
	if to.Translation().Subset() != nil {
		h := &hostmap.Holder{From: hostmap.Bound{Map: from.Kernel, State: from.State}, To: hostmap.Bound{Map: to.Kernel, State: to.State},
			Link: l.Key, Back: len(to.Selected) > 0 && f.host.Targets().Reaches(to.Name, from.Parsed), Member: f.host.Self}
		h.Begin()
		f.holders = append(f.holders, holder{h, from, to, l})
	}
}
