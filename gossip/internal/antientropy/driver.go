package antientropy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/internal/rpc"
	"github.com/mapgossip/mapgossip/internal/wire"
	"golang.org/x/sync/semaphore"
)

const (
	// idleTimeout is how long a session may go without progress. A slow member gets extra time
	// (Slack) on top.
	idleTimeout = 30 * time.Second
	// inboxLength limits a session's unhandled messages. The longest valid burst is the
	// fingerprints of one chunk.
	inboxLength = wire.MaxPrints/wire.FramePrints + 8
)

var (
	errYielded = errors.New("the member began a session about the same map")
	// errRefused ends a session for which one of the two members has no capacity or no map.
	errRefused = errors.New("refused")
	// errWithdrawn ends a session that the other member had given up before its start arrived.
	errWithdrawn = errors.New("the member has withdrawn its session")
	// errNotMerged refuses sessions while two clusters merge, because one side might mistake the
	// other side's entries for deleted ones.
	errNotMerged = errors.New("one of the two members does not have the new ID of the cluster yet")
)

// driver connects one session to the store, the network and the clock.
type driver struct {
	peer     *Peer
	id       wire.Session
	m        Map
	role     role
	ctx      context.Context
	cancel   context.CancelCauseFunc
	transfer Transfer
	timeout  time.Duration
	idle     *time.Timer
	inbox    chan wire.SyncMessage

	done      chan struct{} // done is closed when err is final.
	err       error
	successor *driver // successor is the session that has replaced this session. It is set before the cancellation with errYielded.

	// Peer.mu guards these fields.
	limit    *semaphore.Weighted // limit is where a served session counts.
	ending   bool                // This side has sent SyncEnd, so the other member may consider the session over.
	deferred *wire.SyncStart     // deferred is the other member's next session, which finish serves.
}

// run drives the session until it completes or fails.
func (d *driver) run() error {
	s := newSession(d.id, *d.m.Spec(), d.role, d)
	s.folded = d.role == initiator && d.peer.member.Maps.MayFold(d.m)
	rd, err := s.Advance()
	for err == nil {
		if err := d.carryOut(rd); err != nil || rd.Complete != nil {
			return err
		}
		if rd.More {
			rd, err = s.Advance()
			continue
		}
		select {
		case m := <-d.inbox:
			rd, err = s.Step(m)
		case <-d.ctx.Done():
			err = context.Cause(d.ctx)
		}
	}
	return err
}

func (d *driver) carryOut(rd Ready) error {
	if err := d.transfer.Send(rd.Entries); err != nil {
		return err
	}
	if rd.AwaitMerged {
		if err := d.transfer.Wait(); err != nil {
			return err
		}
	}
	if rd.Complete != nil {
		if err := d.peer.member.Maps.Complete(d.ctx, d.m, *rd.Complete); err != nil {
			return err
		}
	}
	for _, m := range rd.Messages {
		if _, last := m.(wire.SyncEnd); last {
			d.peer.mu.Lock()
			d.ending = true
			d.peer.mu.Unlock()
		}
		if err := d.peer.send(m); err != nil {
			return err
		}
	}
	return nil
}

func (d *driver) read(fn func(*crdt.Store)) error { return d.m.Read(d.ctx, fn) }

func (d *driver) abridge(r crdt.Report) crdt.Report { return d.peer.member.Maps.Abridge(d.m, r) }

// progress restarts the session's idle timeout.
func (d *driver) progress() {
	if d.ctx.Err() == nil {
		d.idle.Reset(d.timeout)
	}
}

// finish publishes the session's result, releases its resources, and serves a deferred start.
func (d *driver) finish(err error) {
	d.idle.Stop()
	if err != nil {
		d.err = cmp.Or(context.Cause(d.ctx), err)
	}
	d.cancel(errors.New("session is over"))
	d.peer.mu.Lock()
	if d.peer.sessions[d.m] == d {
		delete(d.peer.sessions, d.m)
	}
	next := d.deferred
	d.peer.mu.Unlock()
	d.transfer.Close()
	close(d.done)
	if next != nil {
		d.peer.serve(*next)
	}
}

// SyncMap makes one map equal on both members: it initiates a session, or waits for one that is
// open. began is the Config.Boot time of the session's start if this call initiated and completed
// the session, else 0.
func (p *Peer) SyncMap(ctx context.Context, m Map) (began int64, err error) {
	for {
		began, err = p.joinSession(ctx, m)
		if !errors.Is(err, errWithdrawn) {
			return began, err
		}
	}
}

// joinSession is one attempt of SyncMap.
func (p *Peer) joinSession(ctx context.Context, m Map) (began int64, err error) {
	if !p.member.Maps.SameCluster() {
		return 0, errNotMerged
	}
	d, opened := p.open(wire.Session(rpc.NewNonce(p.scheduler.cfg.Random)), m, initiator)
	if opened {
		stop := context.AfterFunc(ctx, func() { d.cancel(ctx.Err()) })
		start := p.scheduler.cfg.Boot()
		err := d.run()
		stop()
		d.finish(err)
		if err == nil {
			began = start
		}
	}
	for current := d; ; current = current.successor {
		select {
		case <-current.done:
		case <-ctx.Done():
			return 0, ctx.Err()
		}
		if !errors.Is(current.err, errYielded) {
			return began, current.err
		}
	}
}

// HandleSession passes a message to its session, or starts to serve a new session. Only a refusal
// waits for the network.
func (p *Peer) HandleSession(m wire.SyncMessage) {
	if start, ok := m.(wire.SyncStart); ok {
		p.serve(start)
		return
	}
	d := p.sessionByID(m.InSession())
	if d == nil {
		// The member serves a session that has yielded here, because its start arrived late.
		if _, isFirstReply := m.(wire.SyncWant); isFirstReply {
			p.refuse(m.InSession(), "the session is over")
		}
		return
	}
	if refusal, ok := m.(wire.SyncRefuse); ok {
		cause := fmt.Errorf("%w: %s", errRefused, refusal.Reason)
		if d.role == responder {
			cause = errWithdrawn
		}
		d.cancel(cause)
		return
	}
	d.progress()
	select {
	case d.inbox <- m:
	default:
		d.cancel(errors.New("more messages than were asked for"))
	}
}

// HandleBatch records whether a received batch of a session was merged. An unmerged batch fails the
// session, which would otherwise complete without those entries.
func (p *Peer) HandleBatch(id wire.Session, merged bool) {
	switch d := p.sessionByID(id); {
	case d == nil:
	case merged:
		d.progress()
	default:
		d.cancel(errors.New("a batch was not merged"))
	}
}

// InSession reports whether a session about the map is open.
func (p *Peer) InSession(m Map) bool { return p.sessionOf(m) != nil }

// CancelSession fails the open session about a map, if there is one.
func (p *Peer) CancelSession(m Map, cause error) {
	if d := p.sessionOf(m); d != nil {
		d.cancel(cause)
	}
}

// serve starts the responder for a session of the other member, or refuses the session.
func (p *Peer) serve(start wire.SyncStart) {
	m := p.member.Maps.Match(start.Map)
	inbound := p.limitFor(m)
	switch {
	case m == nil:
		p.refuse(start.Session, "map "+start.Map.Name+" is not exchanged with this member")
		return
	case !p.member.Maps.SameCluster():
		p.refuse(start.Session, errNotMerged.Error())
		return
	case !inbound.TryAcquire(1):
		p.refuse(start.Session, "too many sessions")
		// If both members have started a session about this map at once, and the other member's
		// takes precedence, that member has ignored ours.
		if d := p.sessionOf(m); d != nil && d.role == initiator && p.winsTies() {
			d.cancel(fmt.Errorf("%w: the member began one itself, and there are too many", errRefused))
		}
		return
	}
	d, opened := p.open(start.Session, m, responder)
	if !opened {
		inbound.Release(1)
		d.serveAfter(start)
		return
	}
	p.mu.Lock()
	d.limit = inbound
	p.mu.Unlock()
	d.inbox <- start
	finish := func(err error) {
		d.finish(err)
		inbound.Release(1)
	}
	if !p.scheduler.cfg.Launch(func() { finish(d.run()) }) {
		finish(errors.New("closed"))
	}
}

// limitFor returns the limit in which a new session of the member about m counts. A session that is
// ending, or that the new one replaces, does not make the new one concurrent.
func (p *Peer) limitFor(m Map) *semaphore.Weighted {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, d := range p.sessions {
		if d.limit == p.scheduler.Inbound && d.m != m && !d.ending {
			return p.scheduler.Concurrent
		}
	}
	return p.scheduler.Inbound
}

// serveAfter handles a start that d takes precedence over. Normally the two sessions have crossed, and
// the other member gives up its own. But a member that has received the end of d has no reason to do
// so, and would wait for a reply until its timeout. Such a start is served once d is over.
func (d *driver) serveAfter(start wire.SyncStart) {
	p := d.peer
	p.mu.Lock()
	over := p.sessions[d.m] != d
	if d.ending {
		d.deferred = &start
	}
	p.mu.Unlock()
	if over {
		p.serve(start)
	}
}

func (p *Peer) refuse(id wire.Session, reason string) {
	_ = p.send(wire.SyncRefuse{Session: id, Reason: reason}) // If the refusal is lost, the other side times out.
}

// winsTies reports whether the other member's session continues when both members start one about
// the same map.
func (p *Peer) winsTies() bool { return p.member.Name < p.member.Link.LocalName() }

// open registers a new session for a map, or returns the open session that takes precedence. Only
// an inbound session replaces an open session: either the other member's previous session, or our
// session if the other member wins the tie.
func (p *Peer) open(id wire.Session, m Map, r role) (_ *driver, opened bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	old := p.sessions[m]
	if old != nil && (r == initiator || old.role == initiator && !p.winsTies()) {
		return old, false
	}
	d := &driver{peer: p, id: id, m: m, role: r, timeout: idleTimeout + p.member.Slack.Get(),
		inbox: make(chan wire.SyncMessage, inboxLength), done: make(chan struct{})}
	d.ctx, d.cancel = context.WithCancelCause(p.ctx)
	d.idle = time.AfterFunc(d.timeout, func() { d.cancel(fmt.Errorf("no progress for %v", d.timeout)) })
	d.transfer = p.member.Link.NewTransfer(d.ctx, id, m, d.progress)
	p.sessions[m] = d
	p.scheduler.sessions.Add(1)
	if old != nil {
		old.successor = d
		old.cancel(errYielded)
	}
	return d, true
}

func (p *Peer) sessionOf(m Map) *driver {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.sessions[m]
}

func (p *Peer) sessionByID(id wire.Session) *driver {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, d := range p.sessions {
		if d.id == id {
			return d
		}
	}
	return nil
}

func (p *Peer) send(m Message) error {
	return p.member.Link.SendStream(m.Encode(p.member.Link.LocalName()))
}
