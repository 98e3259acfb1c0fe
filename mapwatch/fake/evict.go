package fake

import (
	"container/list"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// age is the order in which the keys of an LRU hash map were written, the
// oldest first. The real kernel is less exact. The zero value is empty.
type age struct {
	keys  *list.List // of string
	where map[string]*list.Element
}

func (a *age) written(key string) {
	if a.keys == nil {
		a.keys, a.where = list.New(), make(map[string]*list.Element)
	}
	if e, ok := a.where[key]; ok {
		a.keys.MoveToBack(e)
		return
	}
	a.where[key] = a.keys.PushBack(key)
}

func (a *age) forget(key string) {
	if e, ok := a.where[key]; ok {
		a.keys.Remove(e)
		delete(a.where, key)
	}
}

// oldest returns the first key. The age must not be empty.
func (a *age) oldest() string { return a.keys.Front().Value.(string) }

// Evict makes an LRU hash map evict key, as it does when it needs room. It
// returns mapwatch.ErrNotFound if the map does not have the key, and ErrInvalid
// for other map types, and while the map has fewer elements than
// Shape.EvictsFrom.
func (m *Map) Evict(key []byte, cpu uint32) error {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	if !m.shape.Evicts() || len(m.values) < m.shape.EvictsFrom {
		return ErrInvalid
	}
	own, err := m.keyOf(key)
	if err != nil {
		return err
	}
	if _, there := m.values[own]; !there {
		return mapwatch.ErrNotFound
	}
	m.evictLocked(own, cpu)
	return nil
}

// MayEvict reports whether the map has at least Shape.EvictsFrom elements.
func (h *handle) MayEvict() bool {
	h.k.mu.Lock()
	defer h.k.mu.Unlock()
	return h.shape.Evicts() && len(h.m.values) >= h.shape.EvictsFrom
}

// Use looks key up as a program does: an LRU hash map then evicts it last, and no capture
// learns of it. Use reports whether the map has the key.
func (m *Map) Use(key []byte) bool {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	_, there := m.values[string(key)]
	if there && m.shape.Evicts() {
		m.age.written(string(key))
	}
	return there
}

// evictLocked captures the eviction whether a program or an Apply caused it.
func (m *Map) evictLocked(key string, cpu uint32) {
	var last []byte
	if !m.shape.IsPerCPU() {
		last = m.values[key]
	}
	m.deleteLocked(key)
	m.captureLocked(mapwatch.Evicted, []byte(key), last, cpu, false)
}

// Drain deletes all elements as lookup_and_delete_batch does. A capture learns
// that it happened, but not which keys. Drain returns ErrInvalid for map types
// without this call.
func (m *Map) Drain() error {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	if m.shape.IsArray() || m.shape.Type == mapwatch.TypeLPMTrie {
		return ErrInvalid
	}
	m.values, m.sorted, m.age = make(map[string][]byte), nil, age{}
	for c, slot := range m.hookedLocked() {
		c.rescan[slot], c.drained[slot] = true, true
		c.wakeLocked()
	}
	return nil
}
