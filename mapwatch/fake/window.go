package fake

import (
	"encoding/binary"
	"fmt"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
)

type window struct {
	h        *handle
	since    mapwatch.Counter
	counters []mapwatch.Counter
}

// Window implements mapwatch.Map.
func (h *handle) Window(since mapwatch.Counter, counters []mapwatch.Counter, _ layout.Layout) (mapwatch.Window, error) {
	h.k.mu.Lock()
	defer h.k.mu.Unlock()
	if err := h.goneLocked(); err != nil {
		return nil, err
	}
	if h.shape.Type == mapwatch.TypeLPMTrie {
		return nil, fmt.Errorf("count in map %s: %w", h.shape.Target, mapwatch.ErrUnsupported)
	}
	return &window{h, since, counters}, nil
}

func (w *window) Close() error { return nil }

func (w *window) Add(ops []mapwatch.WindowOp) {
	w.h.k.mu.Lock()
	defer w.h.k.mu.Unlock()
	for i := range ops {
		ops[i].Err = w.addLocked(&ops[i])
	}
}

func (w *window) addLocked(op *mapwatch.WindowOp) error {
	m := w.h.m
	element, err := w.h.countedLocked(op.Key)
	if err != nil {
		return err
	}
	value := m.shape.Slot(element, op.CPU)
	op.Since = uint64(binary.NativeEndian.Uint32(value[w.since.At:]))
	if w.since.Bytes == 8 {
		op.Since = binary.NativeEndian.Uint64(value[w.since.At:])
	}
	for i, c := range w.counters {
		op.Counts[i] = addTo(value[c.At:][:c.Bytes], 0)
		if op.Only == 0 || op.Only == op.Since {
			addTo(value[c.At:][:c.Bytes], op.Add[i])
		}
	}
	m.storeLocked(string(op.Key), element)
	return nil
}
