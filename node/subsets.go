package node

import (
	"context"

	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// subsets is the feature for MapOptions.Only. It runs a hostmap.Holder for each such map, and for each link to one.
type subsets struct {
	view    mapView
	keeps   *keeps
	holders []holder
	current bool // no map or link has changed since holders were made
}

type holder struct {
	*hostmap.Holder
	from, to *binding
	link     *link
}

func (f *subsets) subscribe(on *hooks) {
	outdate := func(*binding) { f.current = false }
	on.added.add(outdate)
	on.rebound.add(outdate)
	on.removed.add(outdate)
	on.reloaded.add(func(context.Context) { outdate(nil) })
	on.scanning.add(func(*binding) scanHooks { f.update(); return scanHooks{} })
	on.saved.add(func(b *binding, r reconcile.Ready) { f.each(b, func(h holder) { h.Saved(r.Save) }) })
	on.executed.add(func(b *binding, r reconcile.Ready) { f.each(b, func(h holder) { h.Written(r.Write) }) })
	on.maintain.add(func(_ context.Context, b *binding, _ int64) { f.each(b, holder.Maintain) })
	on.finished.add(func() (again bool) {
		for _, h := range f.update() {
			if h.Reveal(f.view.now) {
				f.keeps.noteLed(f.keeps.byName[h.from.Name], h.link, true, h.to)
				again = true
			}
		}
		return again
	})
}

// each calls do with the holders whose entries are those of b.
func (f *subsets) each(b *binding, do func(holder)) {
	for _, h := range f.update() {
		if h.from == b {
			do(h)
		}
	}
}

// update returns the holders. It makes them anew if maps or links have changed.
func (f *subsets) update() []holder {
	if f.current {
		return f.holders
	}
	for _, h := range f.holders {
		defer h.End() // a running scan must not miss a hold in between
	}
	f.holders, f.current = nil, true
	for _, b := range f.view.maps() {
		f.add(b, b, &link{})
		links := f.keeps.linksOf(b)
		for i := range links {
			if to := f.keeps.byName[links[i].to]; to != nil {
				f.add(b, to.b, &links[i])
			}
		}
	}
	return f.holders
}

func (f *subsets) add(from, to *binding, l *link) {
	if to.translation().Subset() != nil {
		h := &hostmap.Holder{From: hostmap.Bound{Map: from.kernel, State: from.state}, To: hostmap.Bound{Map: to.kernel, State: to.state},
			Link: l.key, Back: len(to.Selected) > 0 && f.view.targets().Reaches(to.Name, from.Parsed), Member: f.view.self}
		h.Begin()
		f.holders = append(f.holders, holder{h, from, to, l})
	}
}
