package node

import (
	"context"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// subsets is the feature for MapOptions.Only. It says which elements are shared although they do not match:
//
//   - An entry of this member holds the keys that its links lead to. An entry of another member does not, because
//     that member shares its own partners. Nor does a mere partner hold the element that keeps it, which could
//     then stop matching and still be shared.
//   - An entry that does not match holds its own key, from when the kernel map has it until the element is deleted.
//     All members have the same option, so some member has shared it as a partner.
//
// The holds follow from the stores, so nothing is saved.
type subsets struct {
	view  mapView
	keeps *keeps

	holders  map[*binding][]*holder // nil: maps or links have changed
	outdated map[*binding][]*holder
	partners []partner // see reveal
}

// holder has the holds that the entries of one map have through one link, or on their own keys.
type holder struct {
	from, to *binding
	link     *link // nil: the own keys
	back     bool  // the link closes a circle
	subset   *hostmap.Subset
	holds    []hostmap.Hold     // by slot; 0: none
	ending   map[crdt.Slot]bool // entries that hold their own key only until the kernel has taken their write
}

// partner is a key that has got its first hold, from an entry with some version.
type partner struct {
	*holder
	key []byte
	by  crdt.Version
}

func (f *subsets) subscribe(on *hooks) {
	outdate := func(*binding) {
		if f.holders != nil {
			f.holders, f.outdated = nil, f.holders
		}
	}
	on.added.add(outdate)
	on.rebound.add(outdate)
	on.removed.add(outdate)
	on.reloaded.add(func(context.Context) { outdate(nil) })
	on.scanning.add(func(*binding) scanHooks { f.update(); return scanHooks{} })
	on.saved.add(func(b *binding, r reconcile.Ready) {
		for _, h := range f.update()[b] {
			for _, slot := range r.Save {
				f.follow(h, slot)
			}
		}
	})
	on.executed.add(func(b *binding, r reconcile.Ready) {
		for _, h := range f.update()[b] {
			for i := 0; h.link == nil && i < len(r.Write); i++ {
				if slot, known := b.state.Store.Find(r.Write[i].Key); known {
					f.follow(h, slot)
				}
			}
		}
	})
	on.maintain.add(func(_ context.Context, b *binding, _ int64) {
		for _, h := range f.update()[b] {
			for slot := range h.ending {
				f.follow(h, slot)
			}
		}
	})
	on.finished.add(f.reveal)
}

// update returns the holders of each map. It derives them anew if maps or links have changed.
func (f *subsets) update() map[*binding][]*holder {
	if f.holders != nil {
		return f.holders
	}
	f.holders = make(map[*binding][]*holder)
	for _, b := range f.view.maps() {
		f.add(b, b, nil)
		links := f.keeps.linksOf(b)
		for i := range links {
			if to := f.keeps.byName[links[i].to]; to != nil {
				f.add(b, to.b, &links[i])
			}
		}
	}
	for _, all := range f.outdated {
		for _, h := range all {
			for slot := range h.holds {
				h.set(crdt.Slot(slot), 0)
			}
		}
	}
	f.outdated, f.partners = nil, nil // the next scan reads the partners
	return f.holders
}

// add adds a holder, unless all elements of the map to are shared.
func (f *subsets) add(from, to *binding, l *link) {
	h := &holder{from: from, to: to, link: l, subset: to.translation().Subset(), ending: make(map[crdt.Slot]bool)}
	if h.subset == nil {
		return
	}
	h.back = from.translation().Subset() != nil && len(to.Selected) > 0 && f.view.targets().Reaches(to.Name, from.Parsed)
	for slot := range from.state.Store.Slots() {
		switch e, known := from.state.Store.At(slot); {
		case l != nil:
			f.follow(h, slot)
		case known && h.needsHold(e) && !from.state.Found.WasRefused(slot): // only a refusal tells a private element from an older copy
			hold, _ := h.subset.Hold(e.Key)
			h.set(slot, hold)
		}
	}
	f.holders[from] = append(f.holders[from], h)
}

// follow gives the entry in a slot the hold that it should have.
func (f *subsets) follow(h *holder, slot crdt.Slot) {
	var hold hostmap.Hold
	delete(h.ending, slot)
	backlog := &h.from.state.Backlog
	pending, _ := backlog.Lacks(slot)
	switch e, known := h.from.state.Store.At(slot); {
	case !known, h.from.kernel == nil, h.to.kernel == nil:
	case h.link != nil:
		hold = f.holdPartner(h, e)
	case pending, backlog.HoldsBack(slot), backlog.Standing(slot, e).Waiting: // the kernel map has what it had
		if h.has(slot) && !h.needsHold(e) {
			h.ending[slot] = true
		}
		return
	case h.needsHold(e):
		hold, _ = h.subset.Hold(e.Key)
	}
	h.set(slot, hold)
}

// holdPartner holds the key that the link of an entry leads to, or returns 0.
func (f *subsets) holdPartner(h *holder, e crdt.Entry) hostmap.Hold {
	if e.Deleted || e.Version.Member != f.view.self || h.back && !h.from.translation().Subset().Holds(e.Key, e.Value) {
		return 0
	}
	key, fits := refer(h.link.key, h.from.kernel, e, h.to.kernel)
	if !fits {
		return 0
	}
	hold, first := h.subset.Hold(key)
	if first {
		f.partners = append(f.partners, partner{h, key, e.Version})
	}
	return hold
}

func (h *holder) needsHold(e crdt.Entry) bool { return !e.Deleted && !h.subset.Holds(e.Key, e.Value) }

func (h *holder) has(slot crdt.Slot) bool { return int(slot) < len(h.holds) && h.holds[slot] != 0 }

// set replaces the hold of a slot.
func (h *holder) set(slot crdt.Slot, hold hostmap.Hold) {
	if h.has(slot) {
		h.subset.Release(h.holds[slot])
	} else if hold == 0 {
		return
	}
	h.holds = append(h.holds, make([]hostmap.Hold, max(0, int(slot)+1-len(h.holds)))...)
	h.holds[slot] = hold
}

// reveal passes the partners to their maps, which have ignored their records. It reports whether there were any.
func (f *subsets) reveal() bool {
	f.update()
	partners := f.partners
	f.partners = nil
	for _, p := range partners {
		if e, known := p.to.state.Store.Get(p.key); known && !e.Deleted {
			continue
		}
		if value, err := p.to.kernel.Lookup(p.key); err == nil {
			p.to.state.Found.Reveal(p.key, value, p.by, f.view.now())
			f.keeps.keeper(p.from).noteLed(p.link, true, p.to)
		}
	}
	return len(partners) > 0
}
