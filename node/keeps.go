package node

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
	"github.com/mapgossip/mapgossip/node/reconcile"
	"github.com/mapgossip/mapgossip/node/schema"
)

// A NAT has two or three tables, and the packets of a connection change one of them or none.
// With MapOptions.Keeps, an element that a program writes or uses keeps the ones that it refers to,
// whichever host that is on: see reconcile.Map.Keep.
//
// The owner notes each entry that got a new version (noteUsed), and follows its references once the
// turn is over (keepUsed). So maps without Keeps cost nothing.

// keeping is what MapOptions.Keeps makes of one map.
type keeping struct {
	links []link
	made  struct { // from these
		keeps, types string
		kernel       hostMap
	}
	keepError error        // nil: the links are right
	awaited   []awaitedKey // of this map, the oldest first
}

// awaitedKey is one that an element of this host has led to, before there was an entry. A program writes them one after the other.
type awaitedKey struct {
	key []byte
	by  crdt.Version
	at  int64 // boot

	from *binding
	link *link // of from
}

// link is one line of Keeps: each element refers to one of another map, or of the same.
type link struct {
	text string // the line
	to   string // name of that map
	key  *schema.Reference
	vain int // how many uses led to no element there; -1: one did
}

// After this many uses of elements that led to none in the other map, the status says so. Without
// that, a mistake in Keeps would show only when connections in use lose a part of themselves.
const vainUses = 100

// usedElement is an element that a program uses.
type usedElement struct {
	b    *binding
	slot crdt.Slot
}

// use is an element, and the version that shows its use: its own, or that of an element that refers
// to it.
type use struct {
	usedElement
	by crdt.Version
}

// noteUsed notes entries that won.
func (n *owner) noteUsed(b *binding, slots []crdt.Slot) {
	for _, slot := range slots {
		if e, known := b.Store.At(slot); known && !e.Deleted {
			n.used = append(n.used, use{usedElement{b, slot}, e.Version})
		}
	}
}

// keepShortLived follows the references of an element that a program has deleted, if that came after some time (boot), and so in this
// turn: noteUsed will not see it. What it refers to has then been part of a connection, and can expire.
func (n *owner) keepShortLived(b *binding, key []byte, after, now int64) {
	slot, known := b.Store.Find(key)
	if e, _ := b.Store.At(slot); known && e.Version.Member == n.config.Node && e.Version.Time.Wall >= n.wall(after) {
		n.keep(use{usedElement{b, slot}, e.Version}, n.wall(now), now)
	}
}

// keepUsed follows the references of the noted entries, and those of the elements that they lead to,
// each once for a version: they may go in circles. carryOut must come next, and may note others. That
// ends: what has just got a version gets no other.
func (n *owner) keepUsed() {
	now := n.kernel.Now()
	wall := n.wall(now)
	followed := make(map[usedElement]crdt.Version)
	for i := 0; i < len(n.used); i++ {
		if u := n.used[i]; u.by.Compare(followed[u.usedElement]) > 0 {
			followed[u.usedElement] = u.by
			n.keep(u, wall, now)
		}
	}
	n.used = n.used[:0]
}

// keep follows the references of one element, and notes those of the elements that keep others.
func (n *owner) keep(u use, wall, now int64) {
	b := u.b
	if b.kernel == nil {
		return
	}
	links := n.linksOf(b)
	for i := range links {
		l := &links[i]
		e, known := b.Store.At(u.slot) // anew each time: Keep may merge into this map, too
		if !known || e.Deleted {
			return
		}
		to := n.byName[l.to]
		if to == nil || to.kernel == nil {
			continue
		}
		key, fits := refer(l.key, b.kernel, e, to.kernel)
		if !fits {
			b.keepError = l.misfit(to.kernel)
			continue
		}
		kept, there := to.Keep(key, u.by, wall, now)
		if there && to.Keeps != "" {
			n.used = append(n.used, use{usedElement{to, kept}, u.by})
		}
		if u.by.Member == n.config.Node { // else that one may still be on its way
			b.noteLed(l, there, to)
			if !there && to.Expire > 0 {
				to.awaited = append(to.awaited, awaitedKey{key, u.by, now, b, l})
			}
		}
	}
}

// keepAwaited keeps the awaited elements that a scan has had the time to find.
func (n *owner) keepAwaited(b *binding, now int64) {
	for ; len(b.awaited) > 0 && b.awaited[0].at+int64(tick) < b.readFrom; b.awaited = b.awaited[1:] {
		a := b.awaited[0]
		kept, there := b.Keep(a.key, a.by, n.wall(now), now)
		if !there {
			continue
		}
		if a.from.noteLed(a.link, true, b); b.Keeps != "" {
			n.used = append(n.used, use{usedElement{b, kept}, a.by})
		}
	}
}

// hear tells the maps up to when each use of elements is known. Only a scan finds what a program uses in
// place, and gives it a version once in each Refresh. All maps wait for all of these: an element can keep
// another one through a third.
func (n *owner) hear(now int64) {
	at := now
	for keeper := range n.withKernel() {
		switch {
		case keeper.Unsettled.Reviving() && keeper.Keeps != "":
			return
		case keeper.Keeps == "" && keeper.Refresh == 0 && !n.targets.HasBeside(&keeper.Parsed):
		case keeper.readFrom == 0: // its first scan is not over
			return
		default:
			at = min(at, keeper.readFrom-int64(keeper.Refresh))
		}
	}
	for _, b := range n.maps {
		b.Uses.Heard(at)
		b.Uses.SetMisled(n.isMisled(b))
		n.hearBeside(b)
	}
}

// isMisled reports whether a line of Keeps for a map has led to none of its elements so far, although it was followed.
func (n *owner) isMisled(b *binding) bool {
	return slices.ContainsFunc(n.maps, func(keeper *binding) bool {
		return slices.ContainsFunc(keeper.links, func(l link) bool { return l.to == b.Name && l.vain > 0 })
	})
}

// noteLed notes whether a use of an element led to one of the other map.
func (b *binding) noteLed(l *link, there bool, to *binding) {
	entries, _ := to.Store.Len()
	switch {
	case l.vain < 0:
	case there:
		if l.vain >= vainUses {
			b.keepError = nil
		}
		l.vain = -1
	case entries > 0:
		if l.vain++; l.vain >= vainUses {
			b.keepError = fmt.Errorf("keeps %s: elements in use lead to none there, so nothing expires there, and other hosts can end these: name the parts in the order of its keys, with their padding (0x00)", l.to)
		}
	}
}

// refer returns the key of another map that e refers to, in the form of the stores.
func refer(r *schema.Reference, from hostMap, e crdt.Entry, to hostMap) (key []byte, fits bool) {
	t := from.fields()
	key = r.Append(nil, t.showKey(e.Key), t.showValue(e.Value))
	if len(key) != to.watched()[0].Shape().KeyBytes {
		return nil, false
	}
	return to.fields().sharedKey(key), true
}

// linksOf returns the links of a map. It makes them anew if the kernel map or the configuration is
// another one.
func (n *owner) linksOf(b *binding) []link {
	if b.made.keeps != b.Keeps || b.made.types != b.Types || b.made.kernel != b.kernel {
		b.made.keeps, b.made.types, b.made.kernel = b.Keeps, b.Types, b.kernel
		b.links, b.keepError = linksIn(b.Parsed, b.kernel)
	}
	return b.links
}

// typesIn returns the types of a kernel map in host form: those of the file Types, or else the kernel's.
func typesIn(c option.Parsed, m hostMap) (key, value layout.Layout, err error) {
	host := m.watched()[0]
	if c.Types != "" {
		return option.FileTypes(c.Types, host.Shape())
	}
	key, value = host.Layouts()
	return key, value, nil
}

// linksIn returns what Keeps says in a kernel map.
func linksIn(c option.Parsed, m hostMap) (links []link, err error) {
	if c.Keeps == "" {
		return nil, nil
	}
	shape := m.watched()[0].Shape()
	key, value, err := typesIn(c, m)
	if err != nil {
		return nil, err
	}
	var faults []error
	for _, l := range c.Links {
		r, err := schema.CompileReference(l.Key, schema.Type{Bytes: shape.KeyBytes, Layout: key}, schema.Type{Bytes: shape.ValueBytes, Layout: value})
		if err != nil {
			faults = append(faults, fmt.Errorf("%w: keeps %s: %w", ErrConfig, l.Line, err))
			continue
		}
		links = append(links, link{text: l.Line, to: l.Map, key: r})
	}
	return links, errors.Join(faults...)
}

// checkLinks returns an error for each line of Keeps whose parts do not make up a key of the other map.
// If one of the two kernel maps is not bound yet, the status says so later.
func (n *inventory) checkLinks(maps option.Set) error {
	kernels := make(map[string]hostMap)
	for _, c := range maps {
		if b := n.byName[c.Name]; b != nil && b.kernel != nil && b.Target == c.Target {
			kernels[c.Name] = b.kernel
		}
	}
	var faults []error
	for _, c := range maps {
		if c.Keeps == "" || kernels[c.Name] == nil {
			continue
		}
		links, _ := linksIn(c, kernels[c.Name]) // checkTarget has returned its errors
		for i := range links {
			if to := kernels[links[i].to]; to != nil {
				if err := links[i].misfit(to); err != nil {
					faults = append(faults, fmt.Errorf("%w: map %s: %w", ErrConfig, c.Name, err))
				}
			}
		}
	}
	return errors.Join(faults...)
}

// misfit returns an error if the parts of a link have another size than the keys of the map.
func (l *link) misfit(to hostMap) error {
	want := to.watched()[0].Shape().KeyBytes
	if l.key.Bytes() == want {
		return nil
	}
	parts := "name all of it, in its order, and write 0x00 for each byte of padding"
	if key, _ := to.Layouts(); len(key.Fields) > 0 {
		members := make([]string, len(key.Fields))
		for i, f := range key.Fields {
			members[i] = fmt.Sprintf("%s (%d)", cmp.Or(f.Name, f.Layout.Type, f.Layout.Kind), f.Layout.Bytes)
		}
		parts = fmt.Sprintf("name what is its %s, and write 0x00 for each byte of padding", strings.Join(members, ", "))
	}
	return fmt.Errorf("keeps %s: these parts have %d bytes, and a key of %s has %d: %s", l.text, l.key.Bytes(), l.to, want, parts)
}

// rules returns the options of a map in the form that reconcile.Map takes.
func (n *inventory) rules(c option.Parsed) reconcile.Options {
	return n.targets.Rules(&c, DefaultScanInterval, n.isTimed)
}
