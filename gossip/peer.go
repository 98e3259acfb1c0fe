package gossip

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/internal/rpc"
	"github.com/mapgossip/mapgossip/gossip/internal/rumor"
	"github.com/mapgossip/mapgossip/gossip/internal/swim"
	"github.com/mapgossip/mapgossip/gossip/internal/worker"
	"github.com/mapgossip/mapgossip/gossip/wire"
)

var errStalled = errors.New("the member acknowledges nothing")

// peer is what serves one other member for as long as memberlist takes it for alive: its
// queues, what is on its way to it, and the sessions with it.
type peer struct {
	*env
	net     *endpoint
	replica Replica
	maps    *localMaps
	rounds  *rounds

	wire.Meta
	name   string // in memberlist
	addr   string
	node   *memberlist.Node // our copy
	ctx    context.Context  // ends when the member is gone
	cancel context.CancelFunc
	rumors *rumor.Sender
	in     *inbox // entries that it sent
	asked  *inbox // all else that it sent

	merger, answerer, announcer, prober worker.Worker // see spread, receiveFrom, announce and probe

	slack      *slack        // passed on to the next peer of the member
	rtt        atomic.Int64  // ns, 0: not known
	tried      atomic.Int64  // Unix ns: when an exchange with it last began
	unanswered atomic.Int64  // Config.Boot of the first question for its digests since its last answer; 0: none
	proofAsked atomic.Int64  // Config.Boot when it was last asked what its maps hold; see in_sync.go
	earlier    atomic.Bool   // it is of a version that does not know wire.AskRoster
	announced  atomic.Uint64 // the wire.Capabilities that it has announced; see capabilities
	askedPast  atomic.Bool   // see askPast
	exchanging chan struct{} // holds a token while an exchange with it runs
	knows      uint64        // localMaps.changes as of this member's latest report that it answered; under the guard

	rpc    *rpc.Peer[*peer]
	states rpc.Pending[wire.State]

	mu       sync.Mutex
	missed   bool // rumors were dropped: anti-entropy is due
	due      exchangeState
	goodbye  bool // it said that it leaves
	sessions map[*localMap]*session
}

func (di *dispatcher) newPeer(m wire.Meta, node memberlist.Node) *peer {
	p := &peer{
		env: di.env, net: di.net, replica: di.replica, maps: di.maps, rounds: di.rounds,

		Meta:       m,
		name:       m.Name(),
		addr:       node.Address(),
		node:       &node,
		slack:      new(slack),
		in:         newInbox(di.maps.inboxLimit(), &di.inboxBytes),
		asked:      newInbox(di.maps.inboxLimit(), &di.inboxBytes),
		exchanging: make(chan struct{}, 1),
		sessions:   make(map[*localMap]*session),
	}
	p.ctx, p.cancel = context.WithCancel(di.life.ctx)
	p.rpc = di.rpc.NewPeer(p.ctx, p.Node, p)
	p.rumors = di.spreader.NewSender(p.ctx, rumor.Receiver{Node: p.Node, Addr: p.addr, Link: p, Repairer: p})
	p.merger = worker.Worker{Launch: di.life.launch, Work: func() { di.receiveFrom(p, p.in) }}
	p.answerer = worker.Worker{Launch: di.life.launch, Work: func() { di.receiveFrom(p, p.asked) }}
	p.announcer = worker.Worker{Launch: di.life.launch, Work: func() { di.antiEntropy.announce(p) }}
	p.prober = worker.Worker{Launch: di.life.launch, Work: func() { di.antiEntropy.probe(p) }}
	return p
}

// end ends what serves the member: it is gone.
func (p *peer) end() {
	p.cancel()
	p.in.discard()
	p.asked.discard()
}

// setMissed notes whether rumors for this member were dropped.
func (p *peer) setMissed(missed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.missed = missed
}

func (p *peer) hasMissed() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.missed
}

func (p *peer) saidGoodbye() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.goodbye
}

// Capabilities returns what the member is known to understand. The set grows with the first exchange of digests,
// in which the member announces it. Safe for concurrent use.
func (p *peer) Capabilities() wire.Capabilities {
	return wire.ImpliedCapabilities(p.Protocol, p.name) | wire.Capabilities(p.announced.Load())
}

// SendPacket does not block. The frame may get lost without an error.
func (p *peer) SendPacket(frame []byte) error {
	if _, err := p.net.writePacket(swim.PacketWith(frame, p.cfg.Cluster, p.net.keys), memberlist.Address{Addr: p.addr, Name: p.name}); err != nil {
		p.counters.sendErrors.Add(1)
		return err
	}
	p.counters.packetFramesOut.Add(1)
	p.counters.packetBytesOut.Add(uint64(len(frame)))
	return nil
}

// PacketCapacity returns how many bytes of a frame fit one packet to the member.
func (p *peer) PacketCapacity() int {
	packet := 1400
	if p.net.transport != nil {
		if segment := p.net.transport.Path(p.addr).Segment; segment > 0 {
			packet = min(packet, segment) // the way loses larger ones
		}
	}
	return min(1300, packet-swim.PacketOverhead(p.cfg.Cluster))
}

// SendStream blocks until the network has taken the frame: up to 10 s for the connection
// and 10 s for each write.
func (p *peer) SendStream(frame []byte) error {
	err := p.net.me().list.SendReliable(p.node, frame)
	if err != nil {
		p.counters.sendErrors.Add(1)
		return err
	}
	p.counters.streamFramesOut.Add(1)
	p.counters.streamBytesOut.Add(uint64(len(frame)))
	return nil
}

// message is a message of package wire.
type message interface{ Encode(sender string) []byte }

// sendMessage is SendStream for a message.
func (p *peer) sendMessage(m message) error { return p.SendStream(m.Encode(p.net.me().name)) }

func (p *peer) acknowledge(done *acks) {
	if len(done.packet) > 0 {
		_ = p.SendPacket(wire.Ack(done.packet).Encode(p.net.me().name)) // counted; the sender sends again
	}
	if len(done.stream) > 0 {
		_ = p.sendMessage(wire.Ack(done.stream)) // counted; the sender gives up in time
	}
	*done = acks{}
}

// returnDeleted sends tombstones for entries that a member still has although they were
// deleted. If they get lost, the next exchange finds the entries again.
func (p *peer) returnDeleted(m *localMap, deleted []crdt.Entry) {
	if len(deleted) == 0 {
		return
	}
	batch := p.writers.Get().(*wire.BatchWriter)
	defer p.writers.Put(batch)
	for len(deleted) > 0 {
		batch.Reset(p.net.me().name, m.Spec())
		for len(deleted) > 0 && batch.AddEntry(0, deleted[0], rumor.FrameBytes) {
			deleted = deleted[1:]
		}
		_ = p.SendStream(batch.Encode(p.Capabilities(), 0, true, 0)) // counted
	}
}

// parts returns member.parts by the member's answer.
func (p *peer) parts(theirs wire.Roster) map[string]Part {
	if p.earlier.Load() {
		return nil
	}
	parts := make(map[string]Part, len(theirs.Parts))
	for _, part := range theirs.Parts {
		parts[part.Map] = part
	}
	return parts
}

// LocalName returns the name that this member puts into its frames as their sender.
func (p *peer) LocalName() string { return p.net.me().name }

// RTT returns the round-trip time of the last probe, or 0.
func (p *peer) RTT() time.Duration { return time.Duration(p.rtt.Load()) }

func (p *peer) RumorsLost() { p.setMissed(true) }

func (p *peer) RumorsStalled() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range p.sessions {
		s.cancel(errStalled)
	}
	p.missed = true
}

func (p *peer) RumorsDrained() {
	if p.hasMissed() && time.Since(time.Unix(0, p.tried.Load())) >= eagerInterval {
		p.requestExchange()
	}
}
