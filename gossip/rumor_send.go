package gossip

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/internal/worker"
	"github.com/mapgossip/mapgossip/gossip/wire"
	"github.com/mapgossip/mapgossip/internal/random"
)

const (
	// A rumor waits up to coalesce, so that several share a frame. While frames have
	// bulkFrame bytes or more, it waits up to bulkCoalesce.
	coalesce     = time.Millisecond
	bulkCoalesce = 2 * time.Millisecond
	bulkFrame    = 32 << 10
	// After flushFrames frames, acknowledgements are looked at again.
	flushFrames = 32
	// At bulkBytes a frame for a stream is full. A single larger entry still makes a
	// frame of its own.
	bulkBytes = 192 << 10
	// With more than directPeers members to send to, all changes are queued, because each
	// packet takes some 10 µs of the owner's time.
	directPeers = 8
)

// Spread sends entries to other members: those in the given slots of the map's store. from
// is empty for local changes, else the node ID of the member that sent the entries, which
// were new to this member. The owner of the store calls it. A few local changes leave at once,
// see sendNow. Of others, Spread copies only the slots; an entry is read when it leaves, so the
// newest one is sent. It never blocks, and calls only Replica.Store. It ignores unknown maps. For
// a member that acknowledges nothing, slots are dropped and counted, and anti-entropy brings the
// entries.
func (c *Cluster) Spread(mapName string, slots []crdt.Slot, from string) {
	local := c.maps.find(mapName)
	if local == nil || len(slots) == 0 || !c.life.running.Load() {
		return
	}
	to := c.reports.routeOf(local)
	lane, peers := laneLocal, to.local
	if from != "" {
		lane, peers = laneForwarded, to.passed
		if to.direct[from] {
			return
		}
	}
	direct := from == "" && len(peers) <= directPeers
	for _, p := range peers {
		if p.Node != from && !(direct && p.sendNow(local, slots)) {
			p.offer(lane, local, slots, false)
		}
	}
}

// sendNow sends local changes on the goroutine of the store's owner, so that a single change waits
// for no other goroutine. It returns false if they must be queued: they need more than a packet, or
// the member has not acknowledged all that it got. So a slow member does not delay the owner.
func (p *peer) sendNow(local *localMap, slots []crdt.Slot) bool {
	if !p.fitPacket(local, len(slots)) || !p.idle() || p.isStalled() {
		return false
	}
	batch := p.writers.Get().(*wire.BatchWriter)
	defer p.writers.Put(batch)
	batch.Reset(p.net.me().name, local.spec())
	s := p.replica.Store(local.Name)
	for _, slot := range slots {
		batch.AddSlot(s, slot, bulkBytes)
	}
	if len(batch.Slots) == 0 || batch.Size > p.PacketCapacity() { // long member IDs made it larger than estimated
		return false
	}
	p.sendBatch(batch, laneLocal, local)
	if !p.looking.Swap(true) { // to move a timer wakes another thread of the runtime
		p.look.Reset(p.patience())
	}
	return true
}

// spread is the work of spreader: it sends rumors that wait, and looks after those that are on
// their way.
func (p *peer) spread() {
	if !worker.Pause(p.ctx, p.coalesce-time.Since(p.flushed)) {
		return
	}
	p.moves.Add(1)
	defer p.moves.Add(1)
	p.coalesce = coalesce
	if p.flush() >= bulkFrame {
		p.coalesce = bulkCoalesce
	}
	p.flushed = time.Now()
	lost := p.flights.late(p.flushed, p.patience())
	if lost.overdue {
		p.giveUp()
	}
	if lost.streams {
		p.setMissed(true)
	}
	for _, f := range lost.packets {
		p.counters.rumorsResent.Add(uint64(len(f.slots)))
		p.offer(f.lane, f.local, f.slots, true)
	}
	if !lost.next.IsZero() {
		p.look.Reset(min(time.Until(lost.next), p.patience())) // soon enough for sendNow, too
	}
}

// patience returns how long a packet can go without an acknowledgement before it counts as lost.
func (p *peer) patience() time.Duration { return max(resendAfter, 3*time.Duration(p.rtt.Load())) }

// flush sends up to flushFrames frames of what waits, and returns the size of the largest.
// It returns early if the member is gone or stalled.
func (p *peer) flush() (largest int) {
	batch := p.writers.Get().(*wire.BatchWriter)
	defer p.writers.Put(batch)
	backoff := 100 * time.Millisecond
	for range flushFrames {
		if p.ctx.Err() != nil {
			return largest
		}
		lane, queue, count, resend := p.out.next(p.maps.groups())
		if queue.localMap == nil {
			break
		}
		size, ok := p.send(batch, lane, queue, count, resend)
		if ok {
			largest = max(largest, size)
			backoff = 100 * time.Millisecond
			continue
		}
		if p.isStalled() {
			return largest
		}
		// The network refused: most likely the member just went away and
		// memberlist does not know yet.
		if !worker.Pause(p.ctx, backoff/2+random.Duration(p.random, backoff)) {
			return largest
		}
		backoff = min(2*backoff, 2*time.Second)
	}
	if p.out.len() > 0 {
		p.spreader.Wake()
	} else if p.hasMissed() && !p.isStalled() && time.Since(time.Unix(0, p.tried.Load())) >= eagerInterval {
		p.requestExchange()
	}
	return largest
}

// send sends entries of one queue in one frame and returns its size. ok is false if that
// failed, and they wait again, or if the member stalled.
func (p *peer) send(batch *wire.BatchWriter, lane int, queue queueID, count int, resend bool) (size int, ok bool) {
	local := queue.localMap
	small := !resend && p.fitPacket(local, count)
	limit, weight := bulkBytes, int64(0)
	if small {
		limit = p.PacketCapacity()
	} else {
		// Get the credit first, so that the entries are read when they may leave. Get it
		// for a full frame, because more may wait by then.
		weight = frameWeight(max(frameEstimate(p.net.me().name, local, count), bulkBytes), rumorWindow)
		if !p.credit(weight) {
			return 0, false
		}
	}
	release := func() {
		if weight > 0 {
			p.window.Release(weight)
		}
	}
	batch.Reset(p.net.me().name, local.spec())
	err := local.use(func() error {
		return p.replica.Read(p.ctx, local.Name, func(s *crdt.Store) {
			deleted := func(slot crdt.Slot) bool { e, known := s.At(slot); return known && e.Deleted }
			p.out.take(lane, queue, p.maps.groups(), deleted, func(slot crdt.Slot) bool { return batch.AddSlot(s, slot, limit) })
		})
	})
	if errors.Is(err, errDropped) {
		p.out.drop(local)
		err = nil
	}
	if err != nil || len(batch.Slots) == 0 {
		release()
		return 0, err == nil
	}
	if small && batch.Size <= limit {
		return batch.Size, p.sendBatch(batch, lane, local)
	}
	if weight == 0 { // long member IDs made the batch larger than estimated
		weight = frameWeight(batch.Size, rumorWindow)
		if !p.credit(weight) {
			weight = 0
			p.offer(lane, local, batch.Slots, true)
			return 0, false
		}
	}
	if used := frameWeight(batch.Size, rumorWindow); used < weight {
		p.window.Release(weight - used)
		weight = used
	}
	seq := p.seq.Add(1)
	frame := batch.Encode(p.Capabilities(), seq, true, 0)
	p.flights.begin(seq, &flight{sent: time.Now(), release: release})
	if p.SendStream(frame) != nil {
		p.flights.end(seq, false, time.Now())
		p.offer(lane, local, batch.Slots, true)
		return 0, false
	}
	p.counters.rumorsSent.Add(uint64(len(batch.Slots)))
	return batch.Size, true
}

// fitPacket reports whether so many rumors of a map can go by packet.
func (p *peer) fitPacket(local *localMap, count int) bool {
	return frameEstimate(p.net.me().name, local, count) <= p.PacketCapacity() && !p.flights.full() &&
		!p.maps.groups().has(local.Name) // packets may overtake each other
}

// sendBatch sends a batch of rumors by packet. If that fails, it returns false, and they wait to go
// by stream.
func (p *peer) sendBatch(batch *wire.BatchWriter, lane int, local *localMap) bool {
	seq := p.seq.Add(1)
	frame := batch.Encode(p.Capabilities(), seq, false, 0)
	p.flights.begin(seq, &flight{sent: time.Now(), local: local, lane: lane, slots: slices.Clone(batch.Slots)})
	if p.SendPacket(frame) != nil {
		p.offer(lane, local, batch.Slots, true) // before the flight ends: the member is not idle in between
		p.flights.end(seq, false, time.Now())
		return false
	}
	p.counters.rumorsSent.Add(uint64(len(batch.Slots)))
	return true
}

// frameEstimate bounds the frame that a stream carries of so many entries.
func frameEstimate(sender string, m *localMap, entries int) int {
	return min(wire.BatchBytes(sender, &m.Map, entries), max(bulkBytes, wire.EntryBytes(&m.Map)))
}

// credit waits until weight more bytes fit into the member's window of unacknowledged data.
// It returns false if the member is gone, or acknowledged nothing for too long.
func (p *peer) credit(weight int64) bool {
	for !p.window.TryAcquire(weight) {
		ctx, cancel := context.WithTimeout(p.ctx, max(p.flights.overdue(time.Now()), time.Millisecond))
		err := p.window.Acquire(ctx, weight)
		cancel()
		switch {
		case err == nil:
			return true
		case p.ctx.Err() != nil:
			return false
		case p.flights.overdue(time.Now()) <= 0:
			p.giveUp()
			return false
		}
	}
	return true
}

// giveUp drops what waits for a member that acknowledges nothing.
func (p *peer) giveUp() {
	p.counters.stalls.Add(1)
	dropped := p.stall()
	p.counters.rumorsDropped.Add(uint64(dropped))
	p.log.Warn("member acknowledges nothing; changes for it wait for anti-entropy",
		"member", p.Node, "addr", p.addr, "for", ackTimeout, "dropped", dropped)
}
