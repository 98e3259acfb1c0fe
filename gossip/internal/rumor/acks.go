package rumor

import (
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/internal/wire"
)

// An acknowledgement costs both members as much as the packet did, so steady packets share one.
const (
	steadyGap = 50 * time.Millisecond // Packets that come less than this far apart are steady.
	ackHold   = resendAfter / 2       // An acknowledgement waits for at most this long.
)

// heldAcks has the packets from one member that are merged, and not acknowledged yet.
type heldAcks struct {
	mu            sync.Mutex
	seqs          []uint64
	first, latest time.Time // The first of seqs, and the latest packet, were merged at these times.
	timer         *time.Timer
}

// Acknowledge tells the member that some of its packets are merged: at once, unless it sends
// steadily. In a larger cluster, the delay of acknowledgements sets the members' pace, so there
// they never wait. Acknowledge does not block.
func (s *Sender) Acknowledge(seqs []uint64) {
	h := &s.held
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	isSteady := now.Sub(h.latest) < steadyGap && s.shared.senders.Load() <= maxImmediate
	h.latest = now
	if isSteady && len(h.seqs) == 0 {
		h.first = now
		h.timer.Reset(ackHold)
	}
	h.seqs = append(h.seqs, seqs...)
	// The timer wakes several threads, so the last packet that is sure to come before it ends the wait.
	mayWait := now.Sub(h.first) < ackHold-steadyGap && len(h.seqs) < MaxPackets/2
	if !isSteady || !mayWait {
		s.sendAcksLocked()
	}
}

func (s *Sender) sendAcks() {
	s.held.mu.Lock()
	defer s.held.mu.Unlock()
	s.sendAcksLocked()
}

func (s *Sender) sendAcksLocked() {
	if len(s.held.seqs) == 0 || s.ctx.Err() != nil {
		return
	}
	// The link counts a failure, and the member then sends its entries again.
	_ = s.to.Link.SendPacket(wire.Ack(s.held.seqs).Encode(s.to.Link.LocalName()))
	s.held.seqs = s.held.seqs[:0]
}
