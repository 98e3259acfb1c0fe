//go:build linux

package capture

import (
	"sync"
	"sync/atomic"
)

// ringHold keeps records in a pinned ring until their batches are released. If the agent is killed,
// the next watch can thus read the unhandled records again. ringHold is safe for concurrent use.
type ringHold struct {
	mu       sync.Mutex
	consumed *uint64     // consumed points to the ring's consumer position, and is nil once the ring is closed.
	spans    []*ringSpan // spans lists the parts that were read but still occupy the ring, oldest first.
}

// ringSpan is the part of a ring that one batch was read from.
type ringSpan struct {
	end      uint64 // end is the ring position after the span's last record.
	released bool
}

// add holds the records from the end of the last span up to the position end.
func (h *ringHold) add(end uint64) *ringSpan {
	h.mu.Lock()
	defer h.mu.Unlock()
	span := &ringSpan{end: end}
	h.spans = append(h.spans, span)
	return span
}

// release lets the kernel reuse a span, once all earlier ones are released, too.
func (h *ringHold) release(span *ringSpan) {
	h.mu.Lock()
	defer h.mu.Unlock()
	span.released = true
	for len(h.spans) > 0 && h.spans[0].released {
		if h.consumed != nil {
			atomic.StoreUint64(h.consumed, h.spans[0].end)
		}
		h.spans = h.spans[1:]
	}
}

// close makes later calls of release leave the ring alone: it may have another reader by then.
func (h *ringHold) close() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.consumed = nil
}
