package inspect

import (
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
// member's answer. layouts is the result of gossip.Cluster.Layouts for this map.
func (l Lookup) Copies(self string, answers []gossip.Answer[gossip.Copy], layouts []gossip.Layout) []status.Copy {
	p := l.printer()
	all := []status.Copy{{Node: self, Self: true, Entry: p.copy(l.Key, l.Own)}}
	for _, a := range answers {
		c := status.Copy{Node: a.Node}
		err := a.Err
		if err == nil {
			err = fits(l.Shape, a.Value)
		}
		for _, o := range layouts {
			if err == nil && o.Moved != "" && slices.Contains(o.Members, a.Node) {
				err = fmt.Errorf("its map has another layout: %s", o.Moved)
			}
		}
		if err == nil {
			c.Entry = p.copy(l.Key, a.Value)
		} else {
			c.Error = err.Error()
		}
		differs := slices.ContainsFunc(layouts, func(o gossip.Layout) bool {
			return slices.Contains(o.Members, a.Node) && !slices.Contains(o.Members, self)
		})
		if c.Entry != nil && differs {
			// That member declares other fields, so its times may be on another clock.
			c.Entry.ValueAges = ""
			c.Entry.ValueShown = ""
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
