package fake

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// Errors of writes by programs, in addition to those of mapwatch.
var (
	// ErrExists: Insert of a key that the map has. An array has all its keys.
	ErrExists = errors.New("key exists")
	// ErrInvalid: the map's type has no such operation.
	ErrInvalid = errors.New("invalid operation on this type of map")
)

// Map is a map as the programs that own it see it. Kernel.Open returns the view
// of replication. cpu is the CPU on which a write is made. A Map is safe for
// concurrent use.
//
// It behaves like the real map of its type. An array has all its elements from
// the start, and Get, Len and Content leave out elements that are zero, as a
// mapwatch.Map does. A trie ignores the bits after a prefix. A full LRU hash
// map evicts the key that was written least recently. In a per-CPU map, a value of
// Shape.ValueBytes is a program's, which writes that of its CPU only; any other one is for all
// CPUs, as mapwatch.Map.Lookup returns it.
type Map struct {
	k       *Kernel
	shape   mapwatch.Shape
	pinned  int64             // Kernel.Now when it was added
	values  map[string][]byte // a value is replaced, never changed
	sorted  []string          // keys of values; nil: not computed
	age     age               // for an LRU hash map
	limit   limit
	faults  faults
	writer  writer
	notes   *notes // nil: Tally was not called
	timers  map[string]*elementTimer
	onTimer func(key, value []byte) // see OnTimer
	free    [][]byte                // of a queue, the next one first

	layouts layouts
}

// Shape returns the map's shape. Target is the path that was passed to AddMap.
func (m *Map) Shape() mapwatch.Shape { return m.shape }

// Write sets the value of key, whether the map has the key or not (BPF_ANY). It
// returns mapwatch.ErrFull if the map is full, or if an array has no such
// index.
func (m *Map) Write(key, value []byte, cpu uint32) error {
	return m.write(key, value, cpu, func(bool) error { return nil })
}

// Insert is Write for a new key (BPF_NOEXIST). It returns ErrExists if the map
// has the key.
func (m *Map) Insert(key, value []byte, cpu uint32) error {
	return m.write(key, value, cpu, func(there bool) error {
		if there {
			return ErrExists
		}
		return nil
	})
}

// Overwrite is Write for an existing key (BPF_EXIST). It returns
// mapwatch.ErrNotFound if the map does not have the key.
func (m *Map) Overwrite(key, value []byte, cpu uint32) error {
	return m.write(key, value, cpu, func(there bool) error {
		if !there {
			return mapwatch.ErrNotFound
		}
		return nil
	})
}

func (m *Map) write(key, value []byte, cpu uint32, allow func(there bool) error) error {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	own, err := m.keyOf(key)
	if err != nil && !isOverrun(err) {
		return err
	}
	element := m.elementLocked(own, value, cpu)
	if err := m.checkValue(element); err != nil {
		return err
	}
	if err == nil {
		_, there := m.values[own]
		err = allow(there || m.shape.IsArray())
	}
	if err == nil {
		err = m.setLocked(own, element, cpu)
	}
	if err != nil {
		m.captureLocked(mapwatch.Updated, key, value, cpu, true)
		return err
	}
	kind, value := m.recorded(value)
	m.captureLocked(kind, []byte(own), value, cpu, false)
	return nil
}

// Remove deletes key. It returns mapwatch.ErrNotFound if the map does not have
// it, and ErrInvalid for an array: write zeros there.
func (m *Map) Remove(key []byte, cpu uint32) error {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	own, err := m.keyOf(key)
	switch {
	case m.shape.IsArray():
		return ErrInvalid
	case err != nil && !isOverrun(err):
		return err
	case err != nil:
		m.captureLocked(mapwatch.Deleted, key, nil, cpu, true)
		return err
	}
	if _, there := m.values[own]; !there {
		err = mapwatch.ErrNotFound
	}
	m.deleteLocked(own)
	m.captureLocked(mapwatch.Deleted, []byte(own), nil, cpu, err != nil)
	return err
}

// Poke changes a value through a pointer, as programs do with counters. No hook
// sees that; only a scan finds it. Poke returns mapwatch.ErrNotFound if the map
// does not have the key. An array has every key.
func (m *Map) Poke(key, value []byte) error {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	own, err := m.keyOf(key)
	if isOverrun(err) {
		return mapwatch.ErrNotFound
	}
	if err := errors.Join(err, m.checkValue(value)); err != nil {
		return err
	}
	if _, there := m.values[own]; !there && !m.shape.IsArray() {
		return mapwatch.ErrNotFound
	}
	m.storeLocked(own, value)
	return nil
}

// Add adds to a number of 4 or 8 bytes through a pointer, atomically. In a per-CPU map, it is the one
// of that CPU. Otherwise Add is like Poke.
func (m *Map) Add(key []byte, at, bytes int, n uint64, cpu uint32) error {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	value, there := m.values[string(key)]
	if !there && !m.shape.IsArray() {
		return mapwatch.ErrNotFound
	}
	value = append(make([]byte, 0, m.shape.ElementBytes()), value...)[:m.shape.ElementBytes()]
	addTo(m.shape.Slot(value, int(cpu))[at:][:bytes], n)
	m.storeLocked(string(key), value)
	return nil
}

// addTo adds to a number of 4 or 8 bytes and returns the sum.
func addTo(number []byte, n uint64) uint64 {
	if len(number) == 4 {
		sum := binary.NativeEndian.Uint32(number) + uint32(n)
		binary.NativeEndian.PutUint32(number, sum)
		return uint64(sum)
	}
	sum := binary.NativeEndian.Uint64(number) + n
	binary.NativeEndian.PutUint64(number, sum)
	return sum
}

// Get returns a copy of the value of key.
func (m *Map) Get(key []byte) (value []byte, ok bool) {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	own, err := m.keyOf(key)
	if err != nil {
		return nil, false
	}
	value, ok = m.values[own]
	return bytes.Clone(value), ok
}

// Len returns the number of elements.
func (m *Map) Len() int {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	return len(m.values)
}

// Content returns a copy of the map: values by key.
func (m *Map) Content() map[string]string {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	content := make(map[string]string, len(m.values))
	for key, value := range m.values {
		content[key] = string(value)
	}
	return content
}

// setLocked updates a value, for a program or an Apply. key must come from
// keyOf.
func (m *Map) setLocked(key string, value []byte, cpu uint32) error {
	if _, there := m.values[key]; !there && len(m.values) >= m.shape.MaxEntries {
		if !m.shape.Evicts() {
			return fmt.Errorf("update map %s: %w: max_entries is %d", m.shape.Target, mapwatch.ErrFull, m.shape.MaxEntries)
		}
		m.evictLocked(m.age.oldest(), cpu)
	}
	m.stopTimerLocked(key) // this is another element
	m.storeLocked(key, value)
	if m.shape.Evicts() {
		m.age.written(key)
	}
	return nil
}

// storeLocked stores the value, or deletes the key if the value counts as
// absent.
func (m *Map) storeLocked(key string, value []byte) {
	if m.absent(value) {
		m.deleteLocked(key)
		return
	}
	if _, there := m.values[key]; !there {
		m.sorted = nil
	}
	m.values[key] = bytes.Clone(value)
}

func (m *Map) deleteLocked(key string) {
	m.stopTimerLocked(key)
	if _, there := m.values[key]; there {
		delete(m.values, key)
		m.age.forget(key)
		m.sorted = nil
	}
}

// keysLocked returns the sorted keys. The slice is shared: do not write to it.
func (m *Map) keysLocked() []string {
	if m.sorted == nil {
		m.sorted = slices.Sorted(maps.Keys(m.values))
	}
	return m.sorted
}
