package fake

import (
	"fmt"
	"maps"
	"math"
	"math/bits"
	"math/rand/v2"
	"slices"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// notes are those of a map's Tally. They live as long as the map.
type notes struct {
	author   uint64
	counters []mapwatch.Counter
	byKey    map[string]note
}

// note is about one element. Its mark is 0 if there is none.
type note struct {
	mark    uint32
	others  []uint64 // what is from other hosts
	unnoted uint16   // see mapwatch.TallyMismatch
}

type tally struct {
	h        *handle
	counters []mapwatch.Counter
}

// Tally implements mapwatch.Map.
func (h *handle) Tally(counters []mapwatch.Counter, _ layout.Layout) (mapwatch.Tally, error) {
	h.k.mu.Lock()
	defer h.k.mu.Unlock()
	if err := h.goneLocked(); err != nil {
		return nil, err
	}
	if h.shape.Type == mapwatch.TypeLPMTrie {
		return nil, fmt.Errorf("count in map %s: %w", h.shape.Target, mapwatch.ErrUnsupported)
	}
	if h.m.notes == nil {
		h.m.notes = &notes{rand.Uint64(), counters, make(map[string]note)}
	}
	return &tally{h, counters}, nil
}

func (c *tally) Author() uint64 { return c.h.m.notes.author }
func (c *tally) Close() error   { return nil }

// VoidNotes implements mapwatch.Map.
func (h *handle) VoidNotes() error {
	h.k.mu.Lock()
	defer h.k.mu.Unlock()
	if h.m.notes != nil {
		h.m.notes.counters = nil
	}
	return nil
}

// Noted implements mapwatch.Tally.
func (c *tally) Noted() (counters uint16, found bool) {
	c.h.k.mu.Lock()
	defer c.h.k.mu.Unlock()
	all := c.h.m.notes
	if len(all.byKey) == 0 && slices.Equal(all.counters, c.counters) {
		return 0, false
	}
	for i, counter := range c.counters {
		if slices.Contains(all.counters, counter) {
			counters |= 1 << i
		}
	}
	return counters, true
}

// Redeclare implements mapwatch.Tally.
func (c *tally) Redeclare(counters uint16) {
	c.h.k.mu.Lock()
	defer c.h.k.mu.Unlock()
	c.reviseLocked(counters)
}

// reviseLocked gives the notes the counters of c, and voids some of them.
func (c *tally) reviseLocked(voided uint16) {
	all := c.h.m.notes
	if voided == 0 && slices.Equal(all.counters, c.counters) {
		return
	}
	for key, was := range all.byKey {
		revised := note{mark: was.mark, others: make([]uint64, len(c.counters))}
		for i, counter := range c.counters {
			column := slices.Index(all.counters, counter)
			if column < 0 || voided>>i&1 != 0 || was.unnoted>>column&1 != 0 {
				revised.unnoted |= 1 << i
			} else {
				revised.others[i] = was.others[column]
			}
		}
		all.byKey[key] = revised
		isMissing := c.h.m.values[key] == nil && !c.h.m.shape.IsArray()
		if isMissing && bits.OnesCount16(revised.unnoted) == len(c.counters) {
			delete(all.byKey, key)
		}
	}
	all.counters = c.counters
}

func (c *tally) Forget(key []byte) error {
	c.h.k.mu.Lock()
	defer c.h.k.mu.Unlock()
	delete(c.h.m.notes.byKey, string(key))
	return nil
}

func (c *tally) Exchange(ops []mapwatch.TallyOp) {
	c.h.k.mu.Lock()
	defer c.h.k.mu.Unlock()
	c.reviseLocked(0)
	for i := range ops {
		ops[i].Err = c.exchangeLocked(&ops[i])
	}
}

func (c *tally) exchangeLocked(op *mapwatch.TallyOp) error {
	m := c.h.m
	value, err := c.h.countedLocked(op.Key)
	if err != nil {
		return err
	}
	if m.shape.Evicts() { // The lookup that returns the pointer counts as a use.
		m.age.written(string(op.Key))
	}
	was := m.notes.byKey[string(op.Key)]
	if was.mark == 0 {
		was.others = make([]uint64, len(c.counters))
	}
	now, had, fallen := make([]uint64, len(c.counters)), make([]uint64, len(c.counters)), false
	for i, counter := range c.counters {
		for cpu := range max(m.shape.CPUs, 1) {
			now[i] = fit(now[i]+addTo(m.shape.Slot(value, cpu)[counter.At:][:counter.Bytes], 0), counter)
		}
		if op.Found != nil {
			had[i] = op.Found[i]
		} else if was.mark != 0 {
			had[i] = fit(was.others[i]+op.Own[i], counter)
		}
		if op.Rising>>i&1 != 0 && now[i] < had[i] {
			had[i], fallen = now[i], true
		}
	}
	if op.Mark != 0 && op.Found == nil && (fallen || was.mark != op.Mark || was.unnoted != 0) {
		return &mapwatch.TallyMismatch{Mark: was.mark, Others: was.others, Found: now, Unnoted: was.unnoted}
	}
	others := slices.Clone(op.Others)
	for i, counter := range c.counters {
		if op.ReadOnly {
			others[i] = had[i] - op.Own[i]
		}
		addTo(m.shape.Slot(value, 0)[counter.At:][:counter.Bytes], others[i]+op.Own[i]-had[i])
		op.Own[i] = fit(op.Own[i]+now[i]-had[i], counter)
	}
	if was.mark == 0 && m.shape.Evicts() && len(m.notes.byKey) >= 2*m.shape.MaxEntries {
		maps.DeleteFunc(m.notes.byKey, func(key string, _ note) bool { return m.values[key] == nil })
	}
	m.notes.byKey[string(op.Key)] = note{mark: max(op.Mark, 1), others: others}
	m.storeLocked(string(op.Key), value)
	return nil
}

// fit cuts a number to the size of a counter.
func fit(n uint64, c mapwatch.Counter) uint64 { return n & (math.MaxUint64 >> (64 - 8*c.Bytes)) }

// countedLocked returns a copy of the element that a Tally or a Window is about to change.
func (h *handle) countedLocked(key []byte) ([]byte, error) {
	if err := h.goneLocked(); err != nil {
		return nil, err
	}
	if h.m.faults.frozen {
		return nil, fmt.Errorf("count in map %s: %w", h.shape.Target, mapwatch.ErrFrozen)
	}
	value, there := h.m.values[string(key)]
	if !there && !h.m.shape.IsArray() {
		return nil, fmt.Errorf("count in map %s: %w", h.shape.Target, mapwatch.ErrNotFound)
	}
	element := make([]byte, h.m.shape.ElementBytes())
	copy(element, value)
	return element, nil
}
