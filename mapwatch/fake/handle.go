package fake

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// handle is a Map that was opened for replication.
type handle struct {
	k      *Kernel
	m      *Map
	target mapwatch.Target
	shape  mapwatch.Shape
	closed bool // guarded by k.mu

	layouts layouts
}

var _ mapwatch.Map = (*handle)(nil)

func (h *handle) Shape() mapwatch.Shape { return h.shape }

// ProgramsOnlyRead returns false: a test may write every map as a program.
func (h *handle) ProgramsOnlyRead() bool { return false }

// PinnedAt returns when the map was added, or 0 if the target is no pin, as that of a real map does.
func (h *handle) PinnedAt() int64 {
	if h.target.Path == "" {
		return 0
	}
	return h.m.pinned
}

// Layouts implements mapwatch.Map. It returns what Map.SetLayouts had set when
// the map was opened.
func (h *handle) Layouts() (key, value layout.Layout) { return h.layouts.key, h.layouts.value }

func (h *handle) goneLocked() error {
	if h.closed {
		return fmt.Errorf("map %s: %w: the handle was closed", h.shape.Target, mapwatch.ErrGone)
	}
	return nil
}

func (h *handle) Lookup(key []byte) ([]byte, error) {
	h.k.mu.Lock()
	defer h.k.mu.Unlock()
	if err := h.goneLocked(); err != nil {
		return nil, err
	}
	own, err := h.m.keyOf(key)
	if err != nil && !isOverrun(err) {
		return nil, err
	}
	value, ok := h.m.values[own]
	if !ok {
		return nil, fmt.Errorf("look up key in map %s: %w", h.shape.Target, mapwatch.ErrNotFound)
	}
	if strike(&h.m.faults.misread) {
		if other, ok := h.m.otherValueLocked(own); ok {
			value = other
		}
	}
	return bytes.Clone(value), nil
}

func (h *handle) Apply(ops []mapwatch.Op) {
	for i := range ops {
		ops[i].Err = h.apply(&ops[i])
	}
	h.k.mu.Lock()
	defer h.k.mu.Unlock()
	for _, c := range h.k.captures {
		if c.watch != nil && !h.closed { // a process that is killed during an Apply leaves no note of it
			c.active = c.read + len(c.records)
		}
	}
}

func (h *handle) apply(result *mapwatch.Op) error {
	op := *result
	h.k.mu.Lock()
	defer h.k.mu.Unlock()
	if err := h.goneLocked(); err != nil {
		return err
	}
	if h.k.isClosed {
		return fmt.Errorf("map %s: %w: the kernel was closed", h.shape.Target, mapwatch.ErrGone)
	}
	key, err := h.m.keyOf(op.Key)
	if err != nil && !isOverrun(err) {
		return err
	}
	value := op.Value
	if op.Delete {
		value = nil
	} else if err := h.m.checkValue(value); err != nil {
		return err
	}
	if op.Keep != nil && (op.Delete || len(op.Keep) != len(value)) {
		return fmt.Errorf("map %s: what to keep has %d bytes, values of this map have %d", h.shape.Target, len(op.Keep), len(value))
	}
	if h.m.faults.frozen {
		return fmt.Errorf("write map %s: %w", h.shape.Target, mapwatch.ErrFrozen)
	}
	if strike(&h.m.faults.failApply) {
		return fmt.Errorf("write map %s: %w", h.shape.Target, h.m.faults.applyErr)
	}
	if err != nil {
		h.m.appliedLocked(op, true)
		return err
	}
	op.Key = []byte(key)
	if op.Delete {
		_, there := h.m.values[key]
		result.Missing = !there && !h.m.shape.IsArray()
		h.m.deleteLocked(key)
		h.m.appliedLocked(op, result.Missing)
		return nil
	}
	if _, there := h.m.values[key]; there && op.IfAbsent {
		h.m.appliedLocked(op, true)
		return mapwatch.ErrExists
	}
	if _, there := h.m.values[key]; !there && op.IfPresent {
		h.m.appliedLocked(op, true)
		return mapwatch.ErrNotFound
	}
	if present, there := h.m.values[key]; op.Keep != nil && (there || h.shape.IsArray()) {
		merged := bytes.Clone(value)
		for i, keep := range op.Keep {
			merged[i] &^= keep
			if there {
				merged[i] |= present[i] & keep
			}
		}
		if h.m.noInPlaceLocked() == nil { // no hook sees it
			h.m.storeLocked(key, merged)
			if h.shape.Evicts() { // The lookup that returns the pointer counts as a use.
				h.m.age.written(key)
			}
			return nil
		}
		value = merged
	}
	err = h.m.setLocked(key, value, 0)
	h.m.appliedLocked(op, err != nil)
	return err
}

// InPlace implements mapwatch.Map.
func (h *handle) InPlace(layout.Layout) error {
	h.k.mu.Lock()
	defer h.k.mu.Unlock()
	if err := h.goneLocked(); err != nil {
		return err
	}
	return h.m.noInPlaceLocked()
}

// scanChunk is small, so that scans of small maps have several parts.
const scanChunk = 64

func (h *handle) Scan(ctx context.Context, fn func(keys, values []byte, n int) error) error {
	h.k.mu.Lock()
	keysLeft := h.m.keysLocked()
	delay := h.m.faults.scanDelay
	h.k.mu.Unlock()
	if delay > 0 {
		select {
		case <-time.After(delay):
		case <-ctx.Done():
		}
	}
	for {
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("scan map %s: %w", h.shape.Target, err)
		}
		var keys, values []byte
		n := 0
		h.k.mu.Lock()
		err := h.goneLocked()
		for err == nil && len(keysLeft) > 0 && n < scanChunk {
			if value, ok := h.m.values[keysLeft[0]]; ok {
				keys = append(keys, keysLeft[0]...)
				values = append(values, value...)
				n++
			}
			keysLeft = keysLeft[1:]
		}
		h.k.mu.Unlock()
		if err != nil {
			return err
		}
		if n > 0 {
			if err := fn(keys, values, n); err != nil {
				return err
			}
		}
		if len(keysLeft) == 0 {
			return nil
		}
	}
}

func (h *handle) Current() error {
	h.k.mu.Lock()
	defer h.k.mu.Unlock()
	if err := h.goneLocked(); err != nil {
		return err
	}
	if h.target.ID != 0 {
		return nil // an open map keeps its ID
	}
	m, err := h.k.findLocked(h.target)
	if err != nil {
		return fmt.Errorf("%w: map %d was opened as %s, which leads to no map now: %v", mapwatch.ErrGone, h.shape.ID, h.shape.Target, err)
	}
	if m != h.m {
		return fmt.Errorf("%w: map %d was opened as %s, which leads to map %d now", mapwatch.ErrGone, h.shape.ID, h.shape.Target, m.shape.ID)
	}
	return nil
}

func (h *handle) Close() error {
	h.k.mu.Lock()
	defer h.k.mu.Unlock()
	h.closed = true
	h.k.handles = slices.DeleteFunc(h.k.handles, func(other *handle) bool { return other == h })
	return nil
}
