package rumor

import (
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

const (
	// MaxPackets limits the unacknowledged packets to one member. Further rumors go by TCP.
	MaxPackets = 64
	// ackTimeout is how long a member may acknowledge nothing before it counts as stalled.
	ackTimeout = 15 * time.Second
	// lostAfter is the age at which an unacknowledged stream frame counts as lost, even if the
	// member acknowledges other frames.
	lostAfter = 2 * ackTimeout
)

// flight is a batch that was sent and is not acknowledged yet.
type flight struct {
	sent  time.Time
	m     Map
	lane  int
	slots []crdt.Slot // slots is set for a packet, so that its entries can be resent.
	// bypassed means that the packet's entries were also queued for the members that forward in
	// place of a silent receiver. Only the flusher uses this field.
	bypassed bool
	release  func()    // release returns a stream frame's share of its window.
	transfer *Transfer // transfer is nil for rumors.
}

// flights tracks the unacknowledged batches to one member, by sequence number. Safe for concurrent use.
type flights struct {
	mu      sync.Mutex
	bySeq   map[uint64]*flight
	packets int       // packets counts the flights that went by UDP.
	lastAck time.Time // lastAck is the last acknowledgement, or the first send after an idle period.
	// awaited is like lastAck, but stays set if a flight ends without an acknowledgement. It is
	// zero if no acknowledgement is outstanding.
	awaited time.Time
	delay   ackDelay
}

// begin registers a flight. Call it before sending, because the acknowledgement may arrive at once.
func (fs *flights) begin(seq uint64, f *flight) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if len(fs.bySeq) == 0 {
		fs.lastAck = f.sent
	}
	if fs.awaited.IsZero() {
		fs.awaited = f.sent
	}
	fs.bySeq[seq] = f
	if f.slots != nil {
		fs.packets++
	}
}

// end removes a flight that was acknowledged or could not be sent, and releases its share of the
// window.
func (fs *flights) end(seq uint64, acknowledged bool, now time.Time) {
	fs.mu.Lock()
	f := fs.bySeq[seq]
	delete(fs.bySeq, seq)
	if f != nil && f.slots != nil {
		fs.packets--
	}
	if f != nil && acknowledged {
		fs.lastAck = now
		if f.transfer == nil {
			fs.delay.observe(now.Sub(f.sent), now)
		}
	}
	if acknowledged && len(fs.bySeq) == 0 {
		fs.awaited = time.Time{}
	} else if acknowledged {
		fs.awaited = now
	}
	fs.mu.Unlock()
	if f != nil && f.release != nil {
		f.release()
	}
}

// losses describes the flights that were not acknowledged in time.
type losses struct {
	packets []*flight // The entries of these packets must be resent.
	streams bool      // A stream frame was lost, and anti-entropy must repair that.
	next    time.Time // next is the next deadline, or zero if nothing is in flight.
	stalled bool      // The member has acknowledged nothing for ackTimeout.
}

// expire removes and returns the rumors whose acknowledgements are overdue.
func (fs *flights) expire(now time.Time, packetTimeout time.Duration) (l losses) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if len(fs.bySeq) == 0 {
		return l
	}
	l.next = fs.lastAck.Add(ackTimeout)
	if !l.next.After(now) {
		return losses{stalled: true}
	}
	for seq, f := range fs.bySeq {
		if f.transfer != nil {
			continue // Transfer.Close removes this flight.
		}
		due := f.sent.Add(packetTimeout)
		if f.slots == nil {
			due = f.sent.Add(lostAfter)
		}
		switch {
		case due.After(now):
			if due.Before(l.next) {
				l.next = due
			}
			continue
		case f.slots == nil: // Other frames are acknowledged, so this frame's connection has broken.
			l.streams = true
			f.release()
		default:
			l.packets = append(l.packets, f)
			fs.packets--
		}
		delete(fs.bySeq, seq)
	}
	return l
}

// delays returns the mean delay of acknowledgements, and the timeout of a packet.
func (fs *flights) delays(rtt time.Duration, now time.Time) (mean, timeout time.Duration) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return fs.delay.mean, fs.delay.timeout(rtt, now)
}

// silent reports whether an acknowledgement is outstanding, and the member has sent none for as
// long as the packet timeout.
func (fs *flights) silent(rtt time.Duration, now time.Time) bool {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return !fs.awaited.IsZero() && now.Sub(fs.awaited) >= fs.delay.timeout(rtt, now)
}

// inFlight returns the unacknowledged packets.
func (fs *flights) inFlight() (packets []*flight) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for _, f := range fs.bySeq {
		if f.slots != nil {
			packets = append(packets, f)
		}
	}
	return packets
}

func (fs *flights) none() bool {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return len(fs.bySeq) == 0
}

// hasStream reports whether a frame that went by TCP is unacknowledged.
func (fs *flights) hasStream() bool {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return len(fs.bySeq) > fs.packets
}

// full reports whether MaxPackets packets are unacknowledged.
func (fs *flights) full() bool {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return fs.packets >= MaxPackets
}

// untilStall returns the time that is left before the member counts as stalled.
func (fs *flights) untilStall(now time.Time) time.Duration {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return fs.lastAck.Add(ackTimeout).Sub(now)
}

// drop removes all flights, and releases their shares of the windows.
func (fs *flights) drop() {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for _, f := range fs.bySeq {
		if f.release != nil {
			defer f.release()
		}
	}
	clear(fs.bySeq)
	fs.packets = 0
}

// forget stops waiting for acknowledgements of the frames that an ended anti-entropy session has sent.
func (fs *flights) forget(s *Transfer) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for seq, f := range fs.bySeq {
		if f.transfer == s {
			delete(fs.bySeq, seq)
			defer f.release()
		}
	}
}
