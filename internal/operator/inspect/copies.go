package inspect

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

// A Lookup is a snapshot of one key on this member: its entry in the store, and its element in the
// kernel map.
type Lookup struct {
	Map      string
	Key      []byte         // Key is in shared form, the host-independent form that members exchange.
	Shape    mapwatch.Shape // Shape has the sizes of the shared form.
	Kernel   hostmap.Map    // Kernel is nil while no kernel map is open.
	Declared keytext.Declaration
	Expire   time.Duration // Expire is the map's option.
	Own      gossip.Copy
}

// Entry formats the snapshot. It returns nil if neither the store nor the kernel map has the key.
func (l Lookup) Entry() *status.Entry { return l.printer().copy(l.Key, l.Own) }

// Copies returns the Copy of this member, whose node ID is self, and then a Copy for each other
// member's answer.
func (l Lookup) Copies(self string, answers []gossip.Answer[gossip.Copy], members []gossip.Member) []status.Copy {
	alive := make(map[string]gossip.Member)
	for _, m := range members {
		if m.State == gossip.StateAlive {
			alive[m.Node] = m
		}
	}
	p := l.printer()
	all := []status.Copy{{Node: self, Self: true, Entry: p.copy(l.Key, l.Own)}}
	for _, a := range answers {
		m := alive[a.Node]
		_, hasMap := m.Room[l.Map]
		hasReported := !m.LastSync.IsZero()
		err := cmp.Or(a.Err, fits(l.Shape, a.Value))
		c := status.Copy{Node: a.Node}
		switch {
		case m.OtherLayouts[l.Map] != "":
			c.Mismatch, c.Error = status.MismatchLayout, "its map has another layout: "+m.OtherLayouts[l.Map]
		case err == nil:
			c.Entry = p.copy(l.Key, a.Value)
		case slices.Contains(m.HeldBack, l.Map):
			c.Mismatch, c.Error = status.MismatchHeld, err.Error()
		case hasReported && !hasMap:
			c.Mismatch, c.Error = status.MismatchMap, err.Error()
		default:
			c.Error = err.Error()
		}
		all = append(all, c)
	}
	return all
}

func (l Lookup) printer() *printer {
	p := &printer{mapName: l.Map, declared: l.Declared, expire: l.Expire}
	p.use(l.Kernel)
	return p
}

// fits returns an error if a value in another member's answer does not have the size of this map's
// values.
func fits(shape mapwatch.Shape, h gossip.Copy) error {
	if e := h.Entry; h.Known && (e.Deleted && len(e.Value) > 0 || !e.Deleted && len(e.Value) != shape.ValueBytes) {
		return fmt.Errorf("it has a value of %d bytes, this member's map has values of %d", len(e.Value), shape.ValueBytes)
	}
	if k := h.Kernel; k.Present && len(k.Value) != shape.ValueBytes {
		return fmt.Errorf("its kernel map has a value of %d bytes, this member's has values of %d", len(k.Value), shape.ValueBytes)
	}
	return nil
}
