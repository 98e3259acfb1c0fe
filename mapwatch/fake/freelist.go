package fake

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// Push adds to a queue or stack, as a program does. It returns mapwatch.ErrFull if that is full.
func (m *Map) Push(value []byte) error {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	return m.pushLocked(value)
}

func (m *Map) pushLocked(value []byte) error {
	switch {
	case len(value) != m.shape.ValueBytes:
		return fmt.Errorf("map %s: value has %d bytes, values of this map have %d", m.shape.Target, len(value), m.shape.ValueBytes)
	case len(m.free) >= m.shape.MaxEntries:
		return fmt.Errorf("add to map %s: %w", m.shape.Target, mapwatch.ErrFull)
	}
	at := len(m.free)
	if m.shape.Type == mapwatch.TypeStack {
		at = 0
	}
	m.free = slices.Insert(m.free, at, bytes.Clone(value))
	return nil
}

// Pop takes from a queue or stack, as a program does. It returns mapwatch.ErrNotFound if that is empty.
func (m *Map) Pop() ([]byte, error) {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	return m.popLocked(true)
}

func (m *Map) popLocked(take bool) ([]byte, error) {
	if len(m.free) == 0 {
		return nil, fmt.Errorf("take from map %s: %w", m.shape.Target, mapwatch.ErrNotFound)
	}
	next := m.free[0]
	if take {
		m.free = m.free[1:]
	}
	return bytes.Clone(next), nil
}

// Free returns a copy of a queue or stack, the next one first.
func (m *Map) Free() [][]byte {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	return slices.Clone(m.free)
}

// freeList is a queue that was opened for replication.
type freeList struct{ h *handle }

// FreeList implements mapwatch.Kernel.
func (k *Kernel) FreeList(text string) (mapwatch.FreeList, error) {
	target, err := mapwatch.ParseTarget(text)
	if err != nil {
		return nil, fmt.Errorf("open free list: %w", err)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	m, err := k.findLocked(target)
	if err == nil && !mapwatch.IsFreeList(m.shape.Type) {
		err = mapwatch.ErrType
	}
	if err != nil {
		return nil, fmt.Errorf("open free list %s: %w", text, err)
	}
	h := &handle{k: k, m: m, target: target, shape: m.shape}
	h.shape.Target = text
	h.shape.KeyBytes = 0
	k.handles = append(k.handles, h)
	return freeList{h}, nil
}

func (l freeList) Shape() mapwatch.Shape { return l.h.shape }
func (l freeList) Current() error        { return l.h.Current() }
func (l freeList) Close() error          { return l.h.Close() }
func (l freeList) Next() ([]byte, error) { return l.take(false) }
func (l freeList) Pop() ([]byte, error)  { return l.take(true) }

func (l freeList) take(out bool) ([]byte, error) {
	l.h.k.mu.Lock()
	defer l.h.k.mu.Unlock()
	if err := l.h.goneLocked(); err != nil {
		return nil, err
	}
	return l.h.m.popLocked(out)
}

func (l freeList) Push(value []byte) error {
	l.h.k.mu.Lock()
	defer l.h.k.mu.Unlock()
	if err := l.h.goneLocked(); err != nil {
		return err
	}
	return l.h.m.pushLocked(value)
}
