package engine

import (
	"errors"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// retryWindow limits the lookups that one call of Retry schedules, together with the unsettled keys.
const retryWindow = 8 << 10

// Refuse notes that an entry cannot be written, queues it for Retry, and returns its Reason.
func (m *Map) Refuse(slot crdt.Slot, why error) Reason {
	reason := Refused
	for _, excuse := range m.on.excuse {
		reason = max(reason, excuse(slot, why))
	}
	if reason == Refused {
		m.backlog.refusal = why
	}
	if errors.Is(why, mapwatch.ErrFull) {
		m.backlog.attempts = 0
	}
	if !m.Keys.Is(slot, Refused) {
		m.Resave(slot)
	}
	m.Keys.SetReason(slot, reason)
	m.Postpone(slot)
	return reason
}

// Refusal returns the latest error of a write, or nil if no entry is Refused without an excuse.
func (m *Map) Refusal() error {
	if m.Keys.Count(Refused) == 0 {
		return nil
	}
	return m.backlog.refusal
}

// IsFull reports whether entries wait because the kernel map is full.
func (m *Map) IsFull() bool { return errors.Is(m.Refusal(), mapwatch.ErrFull) }

// Postpone queues an entry for Retry, if it waits and nothing else will write it.
func (m *Map) Postpone(slot crdt.Slot) {
	if m.mayRetry(slot) && m.Keys.mark(slot, inRetries, true) {
		m.backlog.retries.Push(slot)
	}
}

// IsPostponed reports whether an entry is queued for Retry.
func (m *Map) IsPostponed(slot crdt.Slot) bool { return m.Keys.has(slot, inRetries) }

func (m *Map) mayRetry(slot crdt.Slot) bool {
	k := &m.Keys
	return k.IsPending(slot) && !k.IsQueued(slot) && !k.Is(slot, Held) && !m.isHeld(slot, nil)
}

// Retry schedules lookups of refused and postponed entries, in rotation. Settling such a key queues its
// entry again, unless a program has written the key.
//
// The kernel sets the pace. Each element that leaves a full map allows one attempt, each success allows
// two more, and a refusal ends them. least keys are tried regardless. Call Retry with 0 after each event,
// and now and then with a small number, because no event reports the end of any other cause.
func (m *Map) Retry(least int, now int64) {
	b := &m.backlog
	b.attempts = max(b.attempts, least)
	limit := min(b.attempts, max(least, retryWindow-m.Unsettled.Len()))
	for range b.retries.Len() {
		if limit <= 0 {
			return
		}
		slot := b.retries.Pop()
		m.Keys.mark(slot, inRetries, false)
		if m.mayRetry(slot) && m.retry(slot, now) {
			b.attempts--
			limit--
		}
	}
	b.attempts = 0 // Each queued key is being tried.
}

// retry is Retry for one key. It returns false if the key is being tried already.
func (m *Map) retry(slot crdt.Slot, now int64) bool {
	m.Postpone(slot)
	switch e, _ := m.Store.At(slot); {
	case m.Unsettled.Find(e.Key) != nil:
		return false
	case m.isRefusedInsert(slot):
		m.CheckInsert(slot) // Settling would take several times as long as the write.
	default:
		m.Unsettled.Add(e.Key, now)
	}
	return true
}

// isRefusedInsert reports whether an entry is a new element that a full kernel map has refused.
func (m *Map) isRefusedInsert(slot crdt.Slot) bool {
	return m.IsFull() && m.Keys.Is(slot, Refused) && m.Inserts(slot)
}

// Inserts reports whether the write of an entry adds an element, and one lookup can check that.
func (m *Map) Inserts(slot crdt.Slot) bool { return m.Keys.Base(slot) == Absent && !m.Compound }

// Retrying reports whether even Retry(0, now) has work to do.
func (m *Map) Retrying() bool { return m.backlog.attempts > 0 && m.Keys.CountClass(Refused) > 0 }

// GainCapacity allows Retry further attempts, because the kernel is likely to accept that many entries.
func (m *Map) GainCapacity(entries int) {
	if refused := m.Keys.CountClass(Refused); refused > 0 && entries > 0 {
		m.backlog.attempts = min(m.backlog.attempts+entries, refused)
	}
}

// HasCapacity is GainCapacity for all free space of the kernel map, of which attempts may have a part.
func (m *Map) HasCapacity(entries int) { m.GainCapacity(entries - m.backlog.attempts) }
