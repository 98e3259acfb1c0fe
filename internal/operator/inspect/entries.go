package inspect

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/counter"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

// One iteration of the event loop copies entries until it reaches either limit, which takes a few
// hundred microseconds. An entry that exceeds chunkBytes is copied alone.
const (
	ChunkSlots = 4096    // ChunkSlots limits the visited slots of the store, including empty slots.
	chunkBytes = 1 << 20 // chunkBytes limits the total size of keys and values.
)

// chunk holds the entries that one iteration of the event loop has copied. The next iteration
// reuses its memory.
type chunk struct {
	entries []policy.Copy
	memory  []byte // memory backs the keys and values of entries.
}

// Entries calls fn with the entries of a map that match q, one chunk at a time and in no particular
// order. It formats no other entries, and ignores q's cursor and limit. An entry that is added or
// removed during the call may or may not be passed. The next chunk reuses the slice.
func Entries(ctx context.Context, from Source, q status.Query, fn func([]status.Entry) error) error {
	l, err := newListing(ctx, from, q)
	if err != nil {
		return err
	}
	var entries []status.Entry
	return l.each(ctx, func(copies []policy.Copy) error {
		entries = slices.Grow(entries[:0], len(copies))[:len(copies)]
		fields := l.fields.Fingerprint()
		for i := range copies {
			entries[i] = l.listed(copies[i])
			if e := &entries[i]; fields != "" && !e.Deleted {
				e.SharedKey = hex.EncodeToString(copies[i].Key)
				e.SharedValue = hex.EncodeToString(copies[i].Value)
				e.SharedFields = fields
			}
		}
		return fn(entries)
	})
}

// A listing is one pass over the entries of a map that match a query.
type listing struct {
	printer
	from         Source
	query        status.Query
	filter       filter
	shared, host mapwatch.Shape
	unread       []slotRange // unread has the slots that can hold a match.
}

type slotRange struct{ next, end crdt.Slot }

var errReplaced = errors.New("the map got another layout while it was read: try again")

// newListing returns an error that wraps keytext.ErrKey if q has no filter for the map.
func newListing(ctx context.Context, from Source, q status.Query) (*listing, error) {
	l := &listing{printer: printer{mapName: from.Name()}, from: from, query: q}
	var kernel hostmap.Map
	err := from.Read(ctx, func(m Map) error {
		kernel = m.Kernel
		l.declared = m.Declared
		// A fixed end stops the pass even if the map grows faster than it is read.
		l.unread = []slotRange{{0, m.State.Store.Slots()}}
		l.shared = m.Shape
		l.host = m.Shape
		if kernel != nil {
			watched := kernel.Watched()[0].Shape()
			l.host.KeyBytes = watched.KeyBytes
			l.host.ValueBytes = watched.ValueBytes
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	l.use(kernel)
	l.filter, err = parseFilter(&q, &keytext.Types{Shape: l.host, Key: l.key, Value: l.value, Declared: l.declared})
	if err != nil {
		return nil, fmt.Errorf("filter of map %s: %w", l.mapName, err)
	}
	keyIsShared := l.fields == nil || !l.fields.Schema().Key.Has()
	if len(l.filter) > 0 && l.filter[0].exact != nil && keyIsShared {
		err = l.lookUp(ctx, l.filter[0].exact)
	}
	return l, err
}

// lookUp limits the pass to the slots of these keys, so that its cost does not grow with the map.
func (l *listing) lookUp(ctx context.Context, keys [][]byte) error {
	return l.from.Read(ctx, func(m Map) error {
		l.unread = nil
		for _, key := range keys {
			slot, known := m.State.Store.Find(key)
			if one := (slotRange{slot, slot + 1}); known && !slices.Contains(l.unread, one) {
				l.unread = append(l.unread, one)
			}
		}
		return nil
	})
}

// each calls visit with the matches of each chunk that has any. They are valid until visit returns.
func (l *listing) each(ctx context.Context, visit func([]policy.Copy) error) error {
	var c chunk
	var entryless counter.Walk
	for !entryless.Done {
		if ctx.Err() != nil { // Read can succeed although ctx has ended.
			return context.Cause(ctx)
		}
		var kernel hostmap.Map
		err := l.from.Read(ctx, func(m Map) error {
			if m.Shape.KeyBytes != l.shared.KeyBytes || m.Shape.ValueBytes != l.shared.ValueBytes {
				return errReplaced
			}
			kernel = m.Kernel
			l.declared = m.Declared
			l.expire = m.Expire
			if len(l.unread) == 0 {
				c.entries = m.Counts.Entryless(&entryless)
				return nil
			}
			slots := &l.unread[0]
			slots.next = c.fill(m, slots.next, slots.end, l.query.Tombstones)
			if slots.next == slots.end {
				l.unread = l.unread[1:]
			}
			return nil
		})
		if err != nil {
			return err
		}
		l.use(kernel)
		if matches := l.matches(c.entries); len(matches) > 0 {
			if err := visit(matches); err != nil {
				return err
			}
		}
	}
	return nil
}

// matches returns the copies that match the query, in the memory of copies.
func (l *listing) matches(copies []policy.Copy) []policy.Copy {
	matches := copies[:0]
	for i := range copies {
		c := &copies[i]
		hasWriter := l.query.Writer == "" || c.Version.Member == l.query.Writer
		if hasWriter && l.filter.matches(&c.Entry, l.fields) {
			matches = append(matches, *c)
		}
	}
	return matches
}

// fill copies the entries from slot next up to slot end, within ChunkSlots and chunkBytes. It returns
// the slot at which to continue.
func (c *chunk) fill(m Map, next, end crdt.Slot, tombstones bool) crdt.Slot {
	if c.memory == nil {
		most := m.Shape.KeyBytes + m.Shape.ValueBytes
		c.memory = make([]byte, 0, max(most, min(chunkBytes, ChunkSlots*most)))
	}
	c.entries = c.entries[:0]
	memory := c.memory
	floor := m.State.Store.Progress().Floor()
	for end = min(end, next+ChunkSlots); next < end; next++ {
		e, known := m.State.Store.At(next)
		if !known || e.Deleted && (!tombstones || e.Version.Time.Wall <= floor) {
			continue
		}
		size := len(e.Key) + len(e.Value)
		if len(memory)+size > cap(memory) {
			break
		}
		copied := m.State.Backlog.AppendCopy(memory, next, e)
		m.Counts.AddSum(&copied)
		c.entries = append(c.entries, copied)
		memory = memory[:len(memory)+size]
	}
	return next
}
