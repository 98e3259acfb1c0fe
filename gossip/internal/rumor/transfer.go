package rumor

import (
	"context"
	"fmt"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/wire"
	"golang.org/x/sync/semaphore"
)

const (
	// TransferWindowBytes limits the unacknowledged frames of all Transfers to one member.
	TransferWindowBytes = 1 << 20
	// prefetchSlots is how many entries are prefetched together. The entries of a bucket are
	// scattered in memory.
	prefetchSlots = 64
)

// Transfer sends the entries of one anti-entropy session. Transfers have a window apart from
// rumors, so that bulk does not block rumors, but they share the Sender's acknowledgements and stall
// detection. A Transfer is not safe for concurrent use.
type Transfer struct {
	sender   *Sender
	ctx      context.Context
	session  wire.Session
	m        Map
	progress func()
	window   *semaphore.Weighted // window holds this Transfer's part of Sender.bulk, for Wait.
}

// NewTransfer opens a Transfer whose waits end with ctx. progress is called for each acknowledged
// frame, and must not block.
func (s *Sender) NewTransfer(ctx context.Context, session wire.Session, m Map, progress func()) *Transfer {
	return &Transfer{sender: s, ctx: ctx, session: session, m: m, progress: progress, window: semaphore.NewWeighted(TransferWindowBytes)}
}

// Send sends the entries in the slots, in as many frames as needed. It blocks while the window is full.
func (t *Transfer) Send(slots []crdt.Slot) error {
	s := t.sender
	batch := s.shared.writers.Get().(*wire.BatchWriter)
	defer s.shared.writers.Put(batch)
	for len(slots) > 0 {
		weight := frameWeight(s.estimate(t.m, len(slots)), TransferWindowBytes)
		if err := t.reserve(weight); err != nil {
			return err
		}
		batch.Reset(s.to.Link.LocalName(), t.m.Spec())
		if err := t.m.Read(t.ctx, func(store *crdt.Store) { slots = addSlots(batch, store, slots) }); err != nil {
			t.release(weight)
			return fmt.Errorf("entries to ship: %w", err)
		}
		if len(batch.Slots) == 0 {
			t.release(weight)
			continue
		}
		release := func() {
			t.release(weight)
			t.progress()
		}
		if err := s.sendStream(batch, t.session, &flight{transfer: t, release: release}); err != nil {
			return err
		}
		s.shared.transferred.Add(uint64(len(batch.Slots)))
	}
	return nil
}

// reserve waits until weight more bytes fit into the window.
func (t *Transfer) reserve(weight int64) error {
	if t.window.Acquire(t.ctx, weight) != nil {
		return context.Cause(t.ctx)
	}
	if t.sender.bulk.Acquire(t.ctx, weight) != nil {
		t.window.Release(weight)
		return context.Cause(t.ctx)
	}
	return nil
}

func (t *Transfer) release(weight int64) {
	t.sender.bulk.Release(weight)
	t.window.Release(weight)
}

// addSlots adds entries to a batch until the frame is full, and returns the remaining slots.
func addSlots(batch *wire.BatchWriter, store *crdt.Store, slots []crdt.Slot) []crdt.Slot {
	for i, slot := range slots {
		if i%prefetchSlots == 0 {
			store.PrefetchSlots(slots[i:min(len(slots), i+prefetchSlots)])
		}
		if !batch.AddSlot(store, slot, FrameBytes) {
			return slots[i:]
		}
	}
	return nil
}

// Wait blocks until the member has merged all entries that Send has sent.
func (t *Transfer) Wait() error {
	if err := t.window.Acquire(t.ctx, TransferWindowBytes); err != nil || t.ctx.Err() != nil {
		return context.Cause(t.ctx)
	}
	t.window.Release(TransferWindowBytes)
	return nil
}

// Close stops tracking the Transfer's unacknowledged frames.
func (t *Transfer) Close() { t.sender.flights.forget(t) }
