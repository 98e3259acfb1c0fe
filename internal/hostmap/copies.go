package hostmap

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Copies presents several kernel maps as one: the inner maps of an outer map, a map and its fallback maps (MapOptions.Into), or
// both. A key can have a copy in each map. Package reconcile decides which copy wins: see its copies.go.
//
// With Into, every entry is written to the fallback maps, which programs consult after a miss in their own map. A watched map is
// updated only if it already has the key, so that no program uses an older value. Without Into, every entry is written to all
// watched maps.
//
// Only the event loop calls Lookup and Apply.
type Copies struct {
	from, into group      // the watched maps and the fallback maps, in host form; into may be empty
	shared     []Map      // the maps of from, in shared form
	indexes    []int      // every index of shared
	sightings  *sightings // which watched maps may have a key; if nil, a lookup tries them all
	others     []Map      // the maps of into, in shared form; only for writes
	allOthers  Map        // writes all of into, and translates only once; nil without into
	shape      mapwatch.Shape
	fallback   int // max_entries of the smallest fallback map
	opener     *Opener
	rules      *reconcile.Map // decides which copy of a key is the newest; set by Instruct
}

// group holds the kernel maps that one configured target refers to.
type group struct {
	target string
	maps   []mapwatch.Map
}

// openCopies opens the maps that c describes. The error wraps mapwatch.ErrNotFound while one is
// missing.
func (o *Opener) openCopies(c option.Parsed) (Map, error) {
	m := &Copies{opener: o}
	err := m.open(c.MapConfig)
	if err == nil {
		err = m.fit()
	}
	add := func(to *[]Map, one mapwatch.Map) {
		if err == nil {
			var shared Map
			var first *Translated
			if len(m.shared) > 0 {
				first = m.Fields()
			}
			shared, err = o.translate(c, one, first)
			*to = append(*to, shared)
		}
	}
	for index, one := range m.from.maps {
		add(&m.shared, one)
		m.indexes = append(m.indexes, index)
	}
	var all []*otherMap
	for _, one := range m.into.maps {
		all = append(all, &otherMap{one, m.from.maps[0]})
		add(&m.others, all[len(all)-1])
	}
	if err == nil && len(all) > 0 {
		m.allOthers, err = o.translate(c, &otherMaps{otherMap: all[0], all: all}, m.Fields())
	}
	if err != nil {
		m.Close()
		return nil, err
	}
	shape := m.shared[0].Shape()
	m.shape.KeyBytes, m.shape.ValueBytes = shape.KeyBytes, shape.ValueBytes
	m.sightings = newSightings(c, m)
	return m, nil
}

func (m *Copies) open(c option.MapConfig) (err error) {
	if m.from, err = openGroup(m.opener, c.Target); err != nil || c.Into == "" {
		return err
	}
	if m.into, err = openGroup(m.opener, c.Into); err != nil {
		return fmt.Errorf("into: %w", err)
	}
	return nil
}

func openGroup(o *Opener, target string) (group, error) {
	targets, err := []string{target}, error(nil)
	if option.IsInner(target) {
		targets, err = o.inner(target)
		switch {
		case errors.Is(err, mapwatch.ErrNotMap):
			err = fmt.Errorf("%w; each pin in a directory is a map of its own: leave the name out", err)
		case err == nil && len(targets) == 0:
			err = fmt.Errorf("open maps %s: %w: the outer map is empty", target, mapwatch.ErrNotFound)
		}
	}
	g := group{target: target}
	for _, one := range targets {
		var m mapwatch.Map
		if err == nil {
			m, err = o.open(one)
		}
		if err == nil {
			g.maps = append(g.maps, m)
		}
	}
	if err != nil {
		return group{}, errors.Join(err, g.close())
	}
	return g, nil
}

func (g group) close() error {
	var errs []error
	for _, m := range g.maps {
		errs = append(errs, m.Close())
	}
	return errors.Join(errs...)
}

// current is mapwatch.Map.Current for all maps of g.
func (g group) current(o *Opener) error {
	if !option.IsInner(g.target) {
		return o.current(g.target, g.maps[0])
	}
	now, err := o.inner(g.target)
	switch {
	case errors.Is(err, ErrLoading):
		return fmt.Errorf("%w: %w", mapwatch.ErrGone, err)
	case errors.Is(err, mapwatch.ErrNotFound), errors.Is(err, mapwatch.ErrNotMap), errors.Is(err, mapwatch.ErrType):
		return fmt.Errorf("%w: %v", mapwatch.ErrGone, err)
	case err != nil:
		return err
	case !slices.EqualFunc(now, g.maps, func(target string, m mapwatch.Map) bool { return target == m.Shape().Target }):
		return fmt.Errorf("%w: there are other maps in %s now", mapwatch.ErrGone, g.target)
	}
	return nil
}

// fit returns an error if the kernel maps cannot be combined into one. Otherwise it sets m.shape, in host form.
func (m *Copies) fit() error {
	id := fnv.New32a()
	m.shape = m.from.maps[0].Shape()
	m.shape.MaxEntries = 0
	least := 0 // the smallest max_entries among the watched maps
	for _, one := range m.from.maps {
		s, is := one.Shape(), m.shape
		if s.Type != mapwatch.TypeHash && s.Type != mapwatch.TypeLRUHash {
			return fmt.Errorf("%w: maps %s: %s is of type %s, and only maps of type hash and lru_hash can be one: give each a name and a target of its own, id:NUMBER",
				option.ErrConfig, m.from.target, s.Target, s.Type)
		}
		if s.Type != is.Type || s.KeyBytes != is.KeyBytes || s.ValueBytes != is.ValueBytes {
			return fmt.Errorf("%w: maps %s: %s is a %s, %s a %s: only maps of one type and size can be one: give each a name and a target of its own, id:NUMBER",
				option.ErrConfig, m.from.target, is.Target, describe(is), s.Target, describe(s))
		}
		m.shape.EvictsFrom = min(m.shape.EvictsFrom, s.EvictsFrom)
		if m.shape.MaxEntries += s.MaxEntries; least == 0 || s.MaxEntries < least {
			least = s.MaxEntries
		}
		fmt.Fprintln(id, s.ID)
	}
	if len(m.into.maps) == 0 {
		m.shape.MaxEntries = least
	} else if m.shape.Type != mapwatch.TypeLRUHash {
		return fmt.Errorf("%w: into=%s is for maps of type lru_hash, which can lack an entry; %s is a %s: leave into out", option.ErrConfig, m.into.target, m.from.target, m.shape.Type)
	}
	for _, one := range m.into.maps {
		s := one.Shape()
		if s.Type != mapwatch.TypeHash && s.Type != mapwatch.TypeLRUHash || s.KeyBytes != m.shape.KeyBytes || s.ValueBytes > m.shape.ValueBytes {
			return fmt.Errorf("%w: into=%s: %s is a %s, and the watched map a %s: want a hash or lru_hash with the same keys, and values that are the same or their first bytes",
				option.ErrConfig, m.into.target, s.Target, describe(s), describe(m.shape))
		}
		if m.fallback == 0 || s.MaxEntries < m.fallback {
			m.fallback = s.MaxEntries
		}
		if slices.ContainsFunc(m.from.maps, func(o mapwatch.Map) bool { return o.Shape().ID == s.ID }) {
			return fmt.Errorf("%w: into=%s: %s leads to the same map of the kernel: name the one where programs look for what they do not find here", option.ErrConfig, m.into.target, m.from.target)
		}
		fmt.Fprintln(id, s.ID)
	}
	m.shape.ListEntries = m.shortestList()
	m.shape.Target = m.from.target
	m.shape.MaxEntries += m.fallback
	if len(m.into.maps) > 0 {
		// An entry can be missing from the maps that programs write, however few elements these have: after the program
		// restarts, entries are only in the fallback maps.
		m.shape.EvictsFrom = 0
	}
	m.shape.ID = id.Sum32() | 1<<31 // The kernel never assigns IDs with the top bit set.
	return nil
}

// shortestList returns the smallest Shape.ListEntries among the maps that receive every entry, or 0 if none of them has per-CPU
// LRU lists.
func (m *Copies) shortestList() (least int) {
	written := m.into.maps
	if len(written) == 0 {
		written = m.from.maps
	}
	for _, one := range written {
		if n := one.Shape().ListEntries; n > 0 && (least == 0 || n < least) {
			least = n
		}
	}
	return least
}

// Shape implements mapwatch.Map. The ID is a hash of the IDs of all kernel maps. Without fallback maps, every kernel map holds
// every entry, so MaxEntries is the size of the smallest. With fallback maps, MaxEntries is the total size of the maps that
// programs write, plus one fallback map. That total limits the store; Capacity.Within says how many remote entries fit.
func (m *Copies) Shape() mapwatch.Shape { return m.shape }

// Layouts implements mapwatch.Map.
func (m *Copies) Layouts() (key, value layout.Layout) { return m.shared[0].Layouts() }

// Lookup implements mapwatch.Map. If several kernel maps have the key, it returns the newest value. To save system calls, Lookup
// may skip the maps in which no change record or scan has shown the key yet, and so can miss a copy. It tries those maps too if
// the others lack the key and the store has no live entry for it.
func (m *Copies) Lookup(key []byte) ([]byte, error) {
	likely := m.sightings.narrow(m.indexes, key)
	found, err := m.lookupIn(likely, key)
	if len(found) == 0 && len(likely) < len(m.indexes) {
		if e, known := m.rules.Store.Get(key); !known || e.Deleted {
			found, err = m.lookupIn(m.indexes, key)
		}
	}
	if err != nil {
		return nil, err
	}
	var newest engine.Content
	if len(found) > 0 {
		newest = m.rules.Newest(key, found)
	}
	if !newest.Present {
		return nil, fmt.Errorf("look up key in maps %s: %w", m.from.target, mapwatch.ErrNotFound)
	}
	if m.sumsCopies() {
		m.setSum(newest.Value, found)
	}
	return newest.Value, nil
}

// lookupIn returns the copies of a key in the watched maps with these indexes.
func (m *Copies) lookupIn(indexes []int, key []byte) (found []engine.Content, _ error) {
	for _, index := range indexes {
		contents, err := m.shared[index].Contents(key)
		if err != nil {
			return nil, err
		}
		if contents[0].Present {
			found = append(found, contents[0])
			m.sightings.add(index, key, 1)
		}
	}
	return found, nil
}

// Scan implements mapwatch.Map. A key that is in several watched maps is passed once for each map.
func (m *Copies) Scan(ctx context.Context, fn func(keys, values []byte, n int) error) (err error) {
	if m.sightings.beginRenewal() {
		defer func() { m.sightings.endRenewal(err == nil) }()
	}
	var sums map[string][]byte
	if m.sumsCopies() {
		if sums, err = m.readSums(ctx); err != nil {
			return err
		}
	}
	for index, one := range m.shared {
		if err := one.Scan(ctx, func(keys, values []byte, n int) error {
			m.sightings.add(index, keys, n)
			if sums != nil {
				m.setSums(sums, keys, values, n)
			}
			return fn(keys, values, n)
		}); err != nil {
			return err
		}
	}
	return nil
}

// Apply implements mapwatch.Map. It writes the fallback maps first, so that a program that misses in its own map finds the new
// value in the fallback map.
func (m *Copies) Apply(ops []mapwatch.Op) {
	for i := range ops {
		ops[i].Err = nil
	}
	if m.allOthers != nil {
		m.allOthers.Apply(ops)
	}
	opsOf := make([][]int, len(m.shared))
	for i := range ops {
		for _, index := range m.targets(&ops[i]) {
			opsOf[index] = append(opsOf[index], i)
		}
	}
	for index, some := range opsOf {
		applySome(m.shared[index], ops, some)
	}
}

// targets returns the indexes of the watched maps to which op must be applied. An update skips a map that has the value
// already, or whose copy a program has changed since. It also skips a map that lacks the key, if programs will find the value in
// a fallback map.
func (m *Copies) targets(op *mapwatch.Op) (indexes []int) {
	if op.Delete {
		return m.indexes
	}
	likely := m.sightings.narrow(m.indexes, op.Key)
	copies := make([]engine.Content, len(likely))
	for i, index := range likely {
		contents, err := m.shared[index].Contents(op.Key)
		if err != nil { // The writes will report the cause.
			return likely
		}
		copies[i] = contents[0]
	}
	var needsWrite func(int, engine.Content) bool
	if m.rules != nil {
		needsWrite = m.rules.SelectCopies(op.Key, copies)
	}
	if needsWrite == nil {
		needsWrite = func(_ int, c engine.Content) bool { return !c.Present || !bytes.Equal(c.Value, op.Value) }
	}
	for i, c := range copies {
		usesFallback := !c.Present && len(m.others) > 0
		if !usesFallback && needsWrite(likely[i], c) {
			indexes = append(indexes, likely[i])
		}
	}
	return indexes
}

// applySome applies the ops at the given indexes to m. An op that has already failed keeps its earlier error.
func applySome(m mapwatch.Map, ops []mapwatch.Op, some []int) {
	if len(some) == 0 {
		return
	}
	own := make([]mapwatch.Op, len(some))
	for i, at := range some {
		own[i] = ops[at]
	}
	m.Apply(own)
	for i, at := range some {
		if ops[at].Err == nil {
			ops[at].Err = own[i].Err
		}
	}
}

func (m *Copies) Contents(key []byte) ([]engine.Content, error) { return plain{m}.Contents(key) }

// Unlisted implements Map. With fallback maps, an entry need not be in any of the maps that programs write: Unlisted reports it
// as present if every fallback map holds it.
func (m *Copies) Unlisted(key, entry []byte) engine.Content {
	if len(entry) == 0 || len(m.into.maps) == 0 {
		return engine.Content{}
	}
	for _, one := range m.into.maps {
		if !m.hasCopy(one, key, entry) {
			return engine.Content{}
		}
	}
	return engine.Content{Present: true, Value: entry}
}

// hasCopy reports whether a fallback map holds the given key and value, which are in shared form.
func (m *Copies) hasCopy(into mapwatch.Map, key, value []byte) bool {
	if t := m.Fields(); t != nil {
		var err [2]error
		host := t.Host()
		key, err[0] = t.schema.Key.Host(nil, key, nil, host)
		value, err[1] = t.schema.Value.Host(nil, value, nil, host)
		if errors.Join(err[:]...) != nil {
			return false
		}
	}
	found, err := into.Lookup(key)
	return err == nil && bytes.HasPrefix(value, found)
}

// Instruct implements Map. It also keeps r, which Lookup asks for the newest value when several kernel maps have a key.
func (m *Copies) Instruct(r *reconcile.Map) {
	m.rules = r
	r.FullCopies = 0
	if len(m.into.maps) == 0 {
		r.FullCopies = len(m.shared)
	}
	m.shared[0].Instruct(r)
}

func (m *Copies) Fields() *Translated     { return m.shared[0].Fields() }
func (m *Copies) Watched() []mapwatch.Map { return m.from.maps }

// MayEvict reports whether one of the kernel maps that programs write is full enough to evict.
func (m *Copies) MayEvict() bool { return slices.ContainsFunc(m.Watched(), mapwatch.Map.MayEvict) }

// PinnedAt returns 0 if programs write several kernel maps.
func (m *Copies) PinnedAt() int64 {
	if len(m.Watched()) != 1 {
		return 0
	}
	return m.Watched()[0].PinnedAt()
}

// ProgramsOnlyRead asks the first kernel map, because inner maps have the same flags.
func (m *Copies) ProgramsOnlyRead() bool { return m.Watched()[0].ProgramsOnlyRead() }

func (m *Copies) IDs() (ids []uint32) {
	for _, one := range slices.Concat(m.from.maps, m.into.maps) {
		ids = append(ids, one.Shape().ID)
	}
	return ids
}

// InPlace implements mapwatch.Map. It is unsupported, because each underlying map enables in-place writes itself.
func (m *Copies) InPlace(layout.Layout) error { return mapwatch.ErrUnsupported }

// Tally implements mapwatch.Map.
func (m *Copies) Tally([]mapwatch.Counter, layout.Layout) (mapwatch.Tally, error) {
	return nil, mapwatch.ErrUnsupported
}

// VoidNotes implements mapwatch.Map. Without a Tally, there are no notes.
func (m *Copies) VoidNotes() error { return nil }

// Window implements mapwatch.Map.
func (m *Copies) Window(mapwatch.Counter, []mapwatch.Counter, layout.Layout) (mapwatch.Window, error) {
	return nil, mapwatch.ErrUnsupported
}

// Timers implements mapwatch.Map.
func (m *Copies) Timers(time.Duration, layout.Layout) (mapwatch.Timers, error) {
	return nil, mapwatch.ErrUnsupported
}

// Current implements mapwatch.Map.
func (m *Copies) Current() error {
	if err := m.from.current(m.opener); err != nil || len(m.into.maps) == 0 {
		return err
	}
	if err := m.into.current(m.opener); err != nil {
		return fmt.Errorf("into: %w", err)
	}
	return nil
}

// Close implements mapwatch.Map.
func (m *Copies) Close() error { return errors.Join(m.from.close(), m.into.close()) }

// describe returns a map's type, key size and value size for error messages.
func describe(s mapwatch.Shape) string {
	return fmt.Sprintf("%s, key %s, value %s", s.Type, phrase.Count(s.KeyBytes, "byte"), phrase.Count(s.ValueBytes, "byte"))
}
