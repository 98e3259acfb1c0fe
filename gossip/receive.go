package gossip

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/wire"
)

const (
	// After strangerWait, frames of a sender that is no member are dropped. The news that
	// it joined can arrive after its first frames.
	strangerWait     = 5 * time.Second
	maxStrangers     = 256
	maxStrangerBytes = 2 << 20
)

type strangerFrame struct {
	frame   wire.Frame
	arrived time.Time
}

// deliver takes one frame from the network. It owns frame and never blocks.
func (c *Cluster) deliver(frame []byte) {
	if p, f := c.open(frame); p != nil {
		c.discard(p.Node, f.Kind, p.accept(f))
	}
}

// open returns a frame and the member that sent it. Here a received entry begins its way. If the frame
// is of no member, open handles it and returns nil. It owns frame and never blocks.
func (c *Cluster) open(frame []byte) (*peer, wire.Frame) {
	if !c.running.Load() {
		return nil, wire.Frame{}
	}
	c.counters.framesIn.Add(1)
	c.counters.bytesIn.Add(uint64(len(frame)))
	d := c.decoders.Get().(*wire.Decoder)
	f, err := d.Open(frame)
	c.putDecoder(d)
	if err != nil {
		c.discard("", f.Kind, err)
		return nil, f
	}
	c.mu.Lock()
	if f.Sender == c.members.self {
		c.mu.Unlock()
		return nil, f // a push/pull with ourselves
	}
	if f.Kind == wire.KindInvite {
		message, err := new(wire.Decoder).Decode(f)
		if err == nil {
			c.invitedLocked(message.(wire.Invite))
		}
		c.mu.Unlock()
		c.discard("", f.Kind, err)
		return nil, f
	}
	r := c.members.byName[f.Sender]
	if r != nil {
		r.heard = c.cfg.Boot()
	}
	if r == nil || r.peer == nil {
		c.shelveLocked(f)
		c.mu.Unlock()
		return nil, f
	}
	p := r.peer
	if r.state == StateSuspect {
		r.clear(c.cfg.Now())
	}
	c.mu.Unlock()
	if p.heard() {
		p.requestExchange()
	}
	return p, f
}

// shelveLocked keeps the frame of a sender that is no member, for strangerWait.
func (c *courier) shelveLocked(f wire.Frame) {
	now := time.Now()
	kept, size := c.members.strangers[:0], f.Bytes
	for _, s := range c.members.strangers {
		if now.Sub(s.arrived) < strangerWait {
			kept = append(kept, s)
			size += s.frame.Bytes
		}
	}
	c.counters.strangerFrames.Add(uint64(len(c.members.strangers) - len(kept)))
	clear(c.members.strangers[len(kept):])
	c.members.strangers = kept
	if len(kept) >= maxStrangers || size > maxStrangerBytes {
		c.counters.strangerFrames.Add(1)
		return
	}
	c.members.strangers = append(c.members.strangers, strangerFrame{f, now})
}

// admitLocked delivers what a new member sent before it was known.
func (c *courier) admitLocked(p *peer) {
	kept := c.members.strangers[:0]
	for _, s := range c.members.strangers {
		if s.frame.Sender != p.name {
			kept = append(kept, s)
		} else if err := p.accept(s.frame); err != nil {
			c.noteLocked(func() { c.discard(p.Node, s.frame.Kind, err) })
		}
	}
	clear(c.members.strangers[len(kept):])
	c.members.strangers = kept
}

// accept handles acknowledgements at once, because they release credit, and queues the
// rest. The caller passes the error to discard, without locks.
func (p *peer) accept(f wire.Frame) error {
	switch f.Kind {
	case wire.KindAck, wire.KindGoodbye:
		d := p.c.decoders.Get().(*wire.Decoder)
		defer p.c.putDecoder(d)
		message, err := d.Decode(f)
		if err != nil {
			return err
		}
		acks, acknowledges := message.(wire.Ack)
		if !acknowledges {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.goodbye = true
			return nil
		}
		now := time.Now()
		for _, seq := range acks {
			p.flights.end(seq, true, now)
		}
	default:
		in, receiver := p.asked, &p.answerer
		if f.Kind == wire.KindBatch {
			in, receiver = p.in, &p.merger
		}
		if !in.put(f) {
			p.c.counters.inboxDropped.Add(1)
		}
		receiver.wake()
	}
	return nil
}

// putDecoder gives a decoder back to the pool.
func (c *courier) putDecoder(d *wire.Decoder) {
	d.Forget()
	c.decoders.Put(d)
}

// discard counts a frame that cannot be decoded, unless err is nil. Do not hold a lock: a log may be slow.
func (c *courier) discard(node string, k wire.Kind, err error) {
	if err == nil {
		return
	}
	if errors.Is(err, wire.ErrUnknownKind) {
		c.counters.unknownFrames.Add(1)
	} else {
		c.counters.malformed.Add(1)
	}
	c.log.Debug("frame dropped", "member", node, "kind", int(k), "error", err)
}

// acks are batches of one member that are merged and not acknowledged yet.
type acks struct{ packet, stream []uint64 }

// receiveFrom handles the frames that wait in an inbox, in order. Entries have an inbox of their
// own, so that all else does not wait behind them.
func (p *peer) receiveFrom(in *inbox) {
	var done acks
	for p.ctx.Err() == nil {
		f, ok := in.take()
		if !ok {
			break
		}
		p.handle(f, &done)
		// Acknowledge half a window of stream frames, so that the member can go on sending.
		if len(done.stream) >= 4 || len(done.packet) >= maxPackets/4 {
			p.acknowledge(&done)
		}
	}
	p.acknowledge(&done)
}

// receive is receiveFrom for one frame that is in no inbox.
func (p *peer) receive(f wire.Frame) {
	var done acks
	p.handle(f, &done)
	p.acknowledge(&done)
}

func (p *peer) acknowledge(done *acks) {
	if len(done.packet) > 0 {
		_ = p.sendPacket(wire.Ack(done.packet).Encode(p.c.me().name)) // counted; the sender sends again
	}
	if len(done.stream) > 0 {
		_ = p.sendMessage(wire.Ack(done.stream)) // counted; the sender gives up in time
	}
	*done = acks{}
}

// handle decodes one frame and passes its message on.
func (p *peer) handle(f wire.Frame, done *acks) {
	d := p.c.decoders.Get().(*wire.Decoder)
	defer p.c.putDecoder(d)
	message, err := d.Decode(f)
	if err != nil {
		p.c.discard(p.Node, f.Kind, err)
		return
	}
	switch m := message.(type) {
	case *wire.Batch:
		p.merge(m)
		switch {
		case m.Seq == 0:
		case m.Stream:
			done.stream = append(done.stream, m.Seq)
		default:
			done.packet = append(done.packet, m.Seq)
		}
	case wire.State:
		p.handleState(m)
	case wire.SyncStart:
		p.handleSyncStart(m)
	case wire.SyncRefuse:
		p.withSession(m.Session, func(s *session) { s.cancel(errors.New("refused: " + m.Reason)) })
	case wire.SyncMessage:
		p.withSession(m.InSession(), func(s *session) { s.got(m) })
	case wire.Ways:
		p.learnWays(m)
	case wire.Ask:
		p.handleAsk(m)
	case wire.Answer:
		p.c.answers.deliver(p, m.Nonce, m)
	}
}

// merge passes a batch to the replica. A batch that cannot be merged is counted, and still
// acknowledged, because sending it again would not help.
func (p *peer) merge(b *wire.Batch) {
	c := p.c
	incomplete := func() { // without the batch, the session must not complete
		if b.Session != 0 {
			p.withSession(b.Session, func(s *session) { s.cancel(errors.New("a batch was not merged")) })
		}
	}
	if p.Protocol == wire.Protocol2 {
		b.Type = p.typeOf(b.Name)
	}
	m := c.exchanged(b.Map)
	if m == nil {
		incomplete()
		if c.maps.find(b.Name) == nil {
			c.counters.unknownMaps.Add(1)
			return
		}
		c.counters.shapeRefused.Add(1)
		p.requestExchange() // tells both members the other one's shape
		return
	}
	var deleted []crdt.Entry
	if err := m.use(func() (err error) {
		deleted, err = c.replica.Merge(p.ctx, m.Name, Sender{p.Node, p.joins(m), c.merging(m)}, b.Entries)
		return err
	}); err != nil {
		incomplete()
		if p.ctx.Err() == nil {
			c.counters.mergeErrors.Add(1)
			c.log.Debug("batch not merged", "map", m.Name, "member", p.Node, "error", err)
		}
		return
	}
	p.returnDeleted(m, deleted)
	c.counters.entriesIn.Add(uint64(len(b.Entries)))
	if b.Session != 0 {
		c.counters.syncEntriesIn.Add(uint64(len(b.Entries)))
		p.withSession(b.Session, (*session).progress)
	}
}

// returnDeleted sends tombstones for entries that a member still has although they were
// deleted. If they get lost, the next exchange finds the entries again.
func (p *peer) returnDeleted(m *localMap, deleted []crdt.Entry) {
	if len(deleted) == 0 {
		return
	}
	c := p.c
	batch := c.writers.Get().(*wire.BatchWriter)
	defer c.writers.Put(batch)
	for len(deleted) > 0 {
		batch.Reset(c.me().name, &m.Map)
		for len(deleted) > 0 && batch.AddEntry(0, deleted[0], bulkBytes) {
			deleted = deleted[1:]
		}
		_ = p.sendStream(batch.Encode(p.Protocol, 0, true, 0)) // counted
	}
}

const (
	// An inbox with maxInbox frames or maxInboxBytes is full, and further frames are
	// dropped. The credit of a member is smaller, so only one that ignores it, or a flood
	// of packets, gets here.
	maxInbox      = 4096
	maxInboxBytes = 24 << 20
	// At maxWaitingBytes all inboxes together are full, because one host may use many
	// names. Up to freeInboxBytes of each inbox do not count.
	maxWaitingBytes = 256 << 20
	freeInboxBytes  = 64 << 10
	frameExtra      = 512 // bytes that a waiting frame takes beside its own
)

// inbox holds frames of one member that wait to be handled, in order of arrival. Safe for
// concurrent use.
type inbox struct {
	waiting *atomic.Int64 // bytes past freeInboxBytes, all inboxes

	mu     sync.Mutex
	limit  int // bytes
	frames []wire.Frame
	bytes  int // with frameExtra each
	closed bool
}

func newInbox(limit int, waiting *atomic.Int64) *inbox {
	return &inbox{waiting: waiting, limit: limit}
}

// charge changes how many bytes wait here. over: all inboxes together are full.
func (i *inbox) charge(bytes int) (over bool) {
	before := max(0, i.bytes-freeInboxBytes)
	i.bytes += bytes
	more := int64(max(0, i.bytes-freeInboxBytes) - before)
	return i.waiting.Add(more) > maxWaitingBytes && more > 0
}

// discard drops what waits, and all that comes later.
func (i *inbox) discard() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.charge(-i.bytes)
	i.frames, i.closed = nil, true
}

// raise lets more bytes wait.
func (i *inbox) raise(limit int) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.limit = max(i.limit, limit)
}

// put never blocks. It returns false if this inbox is full, or all together are.
func (i *inbox) put(f wire.Frame) bool {
	i.mu.Lock()
	if i.closed || len(i.frames) >= maxInbox || len(i.frames) > 0 && i.bytes+f.Bytes > i.limit {
		i.mu.Unlock()
		return false
	}
	if i.charge(f.Bytes + frameExtra) {
		i.charge(-f.Bytes - frameExtra)
		i.mu.Unlock()
		return false
	}
	i.frames = append(i.frames, f)
	i.mu.Unlock()
	return true
}

// len returns how many frames wait.
func (i *inbox) len() int {
	i.mu.Lock()
	defer i.mu.Unlock()
	return len(i.frames)
}

// take removes the oldest frame.
func (i *inbox) take() (wire.Frame, bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if len(i.frames) == 0 {
		i.frames = nil
		return wire.Frame{}, false
	}
	f := i.frames[0]
	i.frames[0] = wire.Frame{}
	i.frames = i.frames[1:]
	i.charge(-f.Bytes - frameExtra)
	return f, true
}
