package patience

import (
	"context"
	"slices"
	"sync"
	"time"
)

const (
	leastPatience = time.Second
	mostPatience  = time.Minute
	// maxOpen limits the unanswered queries that are remembered for one member.
	maxOpen = 32
	// The peak delay covers the latest peakAnswers answers, and the typical delay the latest typicalAnswers.
	peakAnswers    = 16
	typicalAnswers = 5
)

// delays has the delays of the latest answers by packet, oldest first.
type delays []time.Duration

func (d *delays) add(took time.Duration) {
	if len(*d) == peakAnswers {
		*d = slices.Delete(*d, 0, 1)
	}
	*d = append(*d, took)
}

// typical returns the median of the newest delays, or 0 before the first answer.
func (d delays) typical() time.Duration {
	if len(d) == 0 {
		return 0
	}
	newest := slices.Sorted(slices.Values(d[max(0, len(d)-typicalAnswers):]))
	return newest[len(newest)/2]
}

func patienceFor(delay time.Duration) time.Duration { return min(leastPatience+2*delay, mostPatience) }

// Host sums up the answers of all members. It stands in for the members that have not answered a
// query, because an overloaded host sees all answers late. The zero value is ready to use. A Host
// and its Members are safe for concurrent use.
type Host struct {
	mu      sync.Mutex // mu also guards the Members and their Queries.
	delays  delays
	waiting time.Time // waiting is the time of the first query since the last answer by packet, or zero.
}

// Late reports whether answers by packet keep arriving, and typically take longer than limit.
func (h *Host) Late(limit time.Duration) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.typicalLocked() > limit
}

// typicalLocked returns the typical delay of all members, or 0 if answers by packet have ceased. The
// old delays would otherwise excuse each new member's silence indefinitely.
func (h *Host) typicalLocked() time.Duration {
	delay := h.delays.typical()
	if !h.waiting.IsZero() && time.Since(h.waiting) >= patienceFor(delay) {
		return 0
	}
	return delay
}

// Member tracks the queries by packet to one other member.
type Member struct {
	host *Host

	open     []*Query  // open has the queries that may still get an answer by packet, oldest first.
	answered time.Time // answered is when the newest query was sent that got an answer by packet, or zero.
	delays   delays
}

// NewMember returns the state for a member that was not queried yet.
func (h *Host) NewMember() *Member { return &Member{host: h} }

// patienceLocked follows the peak delay, because the delays of an overloaded host vary widely.
func (m *Member) patienceLocked() time.Duration {
	if len(m.delays) == 0 {
		return patienceFor(m.host.typicalLocked())
	}
	return patienceFor(slices.Max(m.delays))
}

// waitingLocked returns the oldest open query that no later query has overtaken, or nil.
func (m *Member) waitingLocked() *Query {
	for _, q := range m.open {
		if q.sent.After(m.answered) {
			return q
		}
	}
	return nil
}

// Late reports whether the member is not silent, and its answers typically take longer than limit. The result
// is only as recent as the last query.
func (m *Member) Late(limit time.Duration) bool {
	m.host.mu.Lock()
	defer m.host.mu.Unlock()
	delay := m.delays.typical()
	if len(m.delays) == 0 {
		delay = m.host.typicalLocked()
	}
	oldest := m.waitingLocked()
	silent := oldest != nil && time.Since(oldest.sent) >= m.patienceLocked()
	return delay > limit && !silent
}

// Query is one query by packet.
type Query struct {
	member *Member
	nonce  uint64
	sent   time.Time
	done   chan struct{} // done gets a token when an answer arrives, by either protocol.

	repeated bool // The query went by TCP, too.
}

// Expect registers a query. Call it just before the packet is sent.
func (m *Member) Expect(nonce uint64) *Query {
	m.host.mu.Lock()
	defer m.host.mu.Unlock()
	q := &Query{member: m, nonce: nonce, sent: time.Now(), done: make(chan struct{}, 1)}
	if m.host.waiting.IsZero() {
		m.host.waiting = q.sent
	}
	if len(m.open) == maxOpen {
		drop := 0
		if m.open[0] == m.waitingLocked() { // This query dates the silence.
			drop = 1
		}
		m.open = slices.Delete(m.open, drop, drop+1)
	}
	m.open = append(m.open, q)
	return q
}

// AwaitSilence blocks until the query must be repeated by TCP, and then returns true. It returns
// false as soon as an answer arrives or ctx ends.
func (q *Query) AwaitSilence(ctx context.Context) bool {
	for wait := q.remaining(); wait > 0; wait = q.remaining() { // Other answers may raise the patience.
		select {
		case <-q.done:
			return false
		case <-ctx.Done():
			return false
		case <-time.After(wait):
		}
	}
	return len(q.done) == 0
}

// remaining returns the rest of the patience with the query. If none is left, the query counts as
// repeated.
func (q *Query) remaining() time.Duration {
	m := q.member
	m.host.mu.Lock()
	defer m.host.mu.Unlock()
	since := q.sent
	if oldest := m.waitingLocked(); oldest != nil && oldest.sent.Before(since) {
		since = oldest.sent
	}
	wait := m.patienceLocked() - time.Since(since)
	q.repeated = wait <= 0
	return wait
}

// Answered records an answer, however late. It ignores a nonce that no open query has.
func (m *Member) Answered(nonce uint64, byPacket bool) {
	m.host.mu.Lock()
	defer m.host.mu.Unlock()
	i := slices.IndexFunc(m.open, func(q *Query) bool { return q.nonce == nonce })
	if i < 0 {
		return
	}
	q := m.open[i]
	select {
	case q.done <- struct{}{}:
	default:
	}
	if byPacket {
		m.measureLocked(q)
	}
	// If a packet gets its answer by TCP, the answer was large. That shows neither a delay nor silence.
	if byPacket || !q.repeated {
		m.open = slices.Delete(m.open, i, i+1)
	}
}

// measureLocked records that a packet has just brought the answer to q.
func (m *Member) measureLocked(q *Query) {
	took := time.Since(q.sent)
	m.delays.add(took)
	if q.sent.After(m.answered) {
		m.answered = q.sent
	}
	m.host.delays.add(took)
	m.host.waiting = time.Time{}
}
