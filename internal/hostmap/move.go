package hostmap

import (
	"bytes"
	"context"
	"errors"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/conn"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/hostmap/scan"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Move repairs the elements of m after an interface or a row of a lookup table has got a new number
// on this host. was is the result of Translated.Host before the change. Move reads all of m and
// passes each element whose meaning has changed to state, which queues the entry to be rewritten.
// Move deletes the elements that these writes would not replace.
//
// The caller must abort any running scan. since is the last wall time at which the numbers had
// their old meaning. step is called after each chunk.
func Move(m Map, was *schema.Host, state *reconcile.Map, since int64, step func()) error {
	m.Fields().tables.move()
	copies, several := m.(*Copies)
	if !several {
		return m.Fields().move(was, state, since, step)
	}
	var errs []error
	for _, one := range copies.shared {
		errs = append(errs, one.Fields().move(was, state, since, step))
	}
	for _, one := range copies.others {
		errs = append(errs, one.Fields().move(was, state, since, step))
	}
	return errors.Join(errs...)
}

func (m *Translated) move(was *schema.Host, state *reconcile.Map, since int64, step func()) error {
	is := m.Host()
	shape := m.Map.Shape()
	raw := m.Map
	other, agentOnly := raw.(*otherMap)
	if agentOnly {
		raw = other.Map
	}
	var deletes []mapwatch.Op
	var values variants
	padded := make([]byte, shape.ElementBytes())
	err := scan.Reader{}.Read(context.Background(), raw, func(c scan.Chunk) error {
		step()
		for i := range c.Len {
			key := c.Key(i)
			copy(padded, c.Value(i))
			values.read(m, padded)
			for _, value := range values.values {
				moved, reused, row := m.schema.Moved(key, value, was, is)
				if !moved || m.isPrivate(key, value, was) {
					continue
				}
				element := m.renumbering(key, value, was, state.Store)
				element.Reused = reused
				element.Row = row
				element.AgentOnly = agentOnly
				if state.Conns.Numbers.Renumbered(element, since) {
					deletes = append(deletes, mapwatch.Op{Key: bytes.Clone(key), Delete: true})
				}
			}
		}
		return nil
	})
	m.Map.Apply(deletes)
	for _, op := range deletes {
		if op.Err != nil {
			return op.Err
		}
	}
	return err
}

// renumbering translates an element under the old and the new numbering, and compares it with its
// entry in the store.
func (m *Translated) renumbering(key, value []byte, was *schema.Host, store *crdt.Store) (r conn.Renumbering) {
	r.Key, _ = m.schema.Key.Shared(nil, key, was)
	r.Value, _ = m.schema.SharedValue(nil, key, value, was)
	r.Now, _ = m.schema.SharedValue(nil, key, value, m.Host())
	e, known := store.Get(r.Key)
	if !known || e.Deleted {
		return r
	}
	r.IsEntry = bytes.Equal(m.schema.Value.Steady(nil, r.Value, was), m.schema.Value.Steady(nil, e.Value, was))
	keyErr, valueErr := m.Untranslatable(e.Key, e.Value)
	next, _ := m.HostKey(e.Key)
	r.Unresolved = keyErr != nil || valueErr != nil
	r.NewKey = keyErr != nil || !bytes.Equal(next, key)
	return r
}
