package fake

import (
	"fmt"
	"math/rand/v2"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
)

// notes are those of a map's Tally. They live as long as the map.
type notes struct {
	author uint64
	others map[string][]uint64 // what is from other hosts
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
	if h.shape.Type == mapwatch.TypeLPMTrie || h.shape.Evicts() {
		return nil, fmt.Errorf("count in map %s: %w", h.shape.Target, mapwatch.ErrUnsupported)
	}
	if h.m.notes == nil {
		h.m.notes = &notes{rand.Uint64(), make(map[string][]uint64)}
	}
	return &tally{h, counters}, nil
}

func (c *tally) Author() uint64 { return c.h.m.notes.author }
func (c *tally) Close() error   { return nil }

func (c *tally) Forget(key []byte) error {
	c.h.k.mu.Lock()
	defer c.h.k.mu.Unlock()
	delete(c.h.m.notes.others, string(key))
	return nil
}

func (c *tally) Exchange(ops []mapwatch.TallyOp) {
	c.h.k.mu.Lock()
	defer c.h.k.mu.Unlock()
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
	note, old := m.notes.others[string(op.Key)]
	if !old {
		note = make([]uint64, len(c.counters))
		m.notes.others[string(op.Key)] = note
	}
	for i, counter := range c.counters {
		add := op.Others[i] - note[i]
		if !old {
			add += op.Own[i]
		}
		note[i] = op.Others[i]
		addTo(m.shape.Slot(value, 0)[counter.At:][:counter.Bytes], add)
		op.Own[i] = -note[i]
		for cpu := range max(m.shape.CPUs, 1) {
			op.Own[i] += addTo(m.shape.Slot(value, cpu)[counter.At:][:counter.Bytes], 0)
		}
		if counter.Bytes == 4 {
			op.Own[i] = uint64(uint32(op.Own[i]))
		}
	}
	m.storeLocked(string(op.Key), value)
	return nil
}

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
		return nil, fmt.Errorf("count at key %x in map %s: %w", key, h.shape.Target, mapwatch.ErrNotFound)
	}
	element := make([]byte, h.m.shape.ElementBytes())
	copy(element, value)
	return element, nil
}
