package gossip

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/internal/rumor"
	"github.com/mapgossip/mapgossip/gossip/wire"
)

const (
	// After sessionIdle and the member's slack without progress, a session ends and frees what it holds.
	sessionIdle = 30 * time.Second
	// Above maxServing sessions that other members began, further ones are refused.
	maxServing = 16
	// maxMail is how many messages a session takes ahead; a chunk's
	// fingerprints are the most there can be.
	maxMail = wire.MaxPrints/wire.FramePrints + 8
)

var errYielded = errors.New("the member began a session about the same map")

// phase is where a session is; doc.go has the transitions. In each phase but the last
// three, the session waits for one message of the other side.
type phase uint8

const (
	// Of the side that began the session.
	syncStarted phase = iota // it sent its bucket digests
	syncAsked                // it sent the sums of a chunk's parts
	syncLacking              // it said which entries of the chunk it lacks
	syncEnding               // all that it sent is merged
	// Of the side that serves it.
	syncServing // it said which buckets differ, or a chunk is over
	syncOffered // it sent the fingerprints of a chunk
	// The ends.
	syncComplete // each side has what the other one had
	syncYielded  // the session that the other side began about the same map goes on instead
	syncFailed
)

// awaits names the message that ends the phase.
func (p phase) awaits() string {
	switch p {
	case syncStarted:
		return "the buckets that differ"
	case syncAsked:
		return "the chunk's fingerprints"
	case syncLacking:
		return "the chunk's end"
	case syncEnding:
		return "the end"
	case syncServing:
		return "a question"
	case syncOffered:
		return "what the member lacks"
	}
	return "nothing"
}

// session makes one map of two members equal. Entries travel in frames with credit. A
// chunk, and the whole, ends once all its frames are acknowledged: then they are merged.
type session struct {
	ae       *antiEntropy
	id       wire.Session
	peer     *peer
	local    *localMap
	ours     bool        // begun by this member
	theirs   crdt.Report // the member's Progress when the session began
	ctx      context.Context
	cancel   context.CancelCauseFunc
	transfer *rumor.Transfer
	limit    time.Duration // without progress
	idle     *time.Timer
	mail     chan wire.SyncMessage // from the other side
	done     chan struct{}         // closed at the end
	phase    phase                 // the session's goroutine owns it; others read it after done
	err      error                 // why it did not complete; to be read after done
	heir     *session              // of syncYielded: the one that goes on; guarded by peer.mu
}

// openSession registers a session about the map, or returns the present one.
// takeOver says whether the present one must yield instead.
func (ae *antiEntropy) openSession(p *peer, id wire.Session, m *localMap, ours bool, takeOver func(*session) bool) (s *session, present bool) {
	limit := sessionIdle + p.slack.get()
	p.mu.Lock()
	defer p.mu.Unlock()
	old := p.sessions[m]
	if old != nil && !takeOver(old) {
		return old, true
	}
	s = &session{ae: ae, id: id, peer: p, local: m, ours: ours, limit: limit,
		mail: make(chan wire.SyncMessage, maxMail), done: make(chan struct{})}
	s.ctx, s.cancel = context.WithCancelCause(p.ctx)
	s.idle = time.AfterFunc(limit, func() {
		s.cancel(fmt.Errorf("no progress for %v", limit))
	})
	s.transfer = p.rumors.NewTransfer(s.ctx, id, m, s.progress)
	p.sessions[m] = s
	if old != nil {
		old.heir = s
		old.cancel(errYielded)
	}
	return s, false
}

// endOurs ends the session about the map that this member began, if there is one.
func (p *peer) endOurs(m *localMap) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s := p.sessions[m]; s != nil && s.ours {
		s.cancel(errors.New("the member began one itself, and there are too many"))
	}
}

// endSession ends the session about a map that was dropped, if there is one.
func (p *peer) endSession(m *localMap) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s := p.sessions[m]; s != nil {
		s.cancel(rumor.ErrMapDropped)
	}
}

// end moves the session to its last phase and frees what it holds. err is nil if it
// completed.
func (s *session) end(err error) {
	s.idle.Stop()
	if err != nil && context.Cause(s.ctx) != nil {
		err = context.Cause(s.ctx)
	}
	switch {
	case err == nil:
		s.phase = syncComplete
	case errors.Is(err, errYielded):
		s.phase = syncYielded
	default:
		s.phase = syncFailed
	}
	s.err = err
	s.cancel(errors.New("session is over"))
	s.peer.mu.Lock()
	if s.peer.sessions[s.local] == s {
		delete(s.peer.sessions, s.local)
	}
	s.peer.mu.Unlock()
	s.transfer.Close()
	close(s.done)
}

// withSession calls fn with the session of that ID, if there is one.
func (p *peer) withSession(id wire.Session, fn func(*session)) {
	p.mu.Lock()
	var found *session
	for _, s := range p.sessions {
		if s.id == id {
			found = s
		}
	}
	p.mu.Unlock()
	if found != nil {
		fn(found)
	}
}

func (s *session) progress() {
	if s.ctx.Err() == nil {
		s.idle.Reset(s.limit)
	}
}

// got takes a message of the other side. It never blocks.
func (s *session) got(message wire.SyncMessage) {
	s.progress()
	select {
	case s.mail <- message:
	default:
		s.cancel(errors.New("more messages than were asked for"))
	}
}

// await moves the session to a phase and returns the message for which that waits.
func await[T wire.SyncMessage](s *session, next phase) (message T, err error) {
	s.phase = next
	select {
	case got := <-s.mail:
		message, ok := got.(T)
		if !ok {
			return message, s.unexpected(got)
		}
		return message, nil
	case <-s.ctx.Done():
		return message, context.Cause(s.ctx)
	}
}

// unexpected is the error for a message that does not fit the phase.
func (s *session) unexpected(message wire.SyncMessage) error {
	return fmt.Errorf("%T instead of %s", message, s.phase.awaits())
}

// syncMap runs a session about one map with p, or waits for the one that p began. If this member
// has run a complete one, it returns when that began (Config.Boot), for proofs.provedAll; else 0.
func (ae *antiEntropy) syncMap(ctx context.Context, p *peer, m *localMap) (began int64, err error) {
	if ae.readiness.sharedCluster(p) == "" {
		return 0, errNotMerged
	}
	s, present := ae.openSession(p, wire.Session(ae.random.Uint64()|1), m, true, func(*session) bool { return false })
	if !present {
		ae.counters.syncSessions.Add(1)
		stop := context.AfterFunc(ctx, func() { s.cancel(ctx.Err()) })
		at := ae.cfg.Boot()
		err := s.begin()
		stop()
		s.end(err)
		if err == nil {
			began = at
		}
	}
	for {
		select {
		case <-s.done:
		case <-ctx.Done():
			return 0, ctx.Err()
		}
		if s.phase != syncYielded {
			return began, s.err
		}
		p.mu.Lock()
		s = s.heir
		p.mu.Unlock()
	}
}

// errNotMerged: the member may still take entries of the other cluster for deleted, see Sender.Merging.
var errNotMerged = errors.New("one of the two members does not have the new ID of the cluster yet")

// handleSyncStart begins to serve a session. When both members began one about
// the same map, the one of the smaller name goes on.
func (ae *antiEntropy) handleSyncStart(p *peer, start wire.SyncStart) {
	refuse := func(reason string) {
		_ = p.sendMessage(wire.SyncRefuse{Session: start.Session, Reason: reason}) // counted; it times out otherwise
	}
	m := ae.maps.exchanged(ae.reports.withOutlineID(p, start.Map))
	if m == nil {
		refuse("map " + start.Map.Name + " is not exchanged with this member")
		return
	}
	if ae.readiness.sharedCluster(p) == "" {
		refuse(errNotMerged.Error())
		return
	}
	if ae.rounds.serving.Add(1) > maxServing {
		ae.rounds.serving.Add(-1)
		refuse("too many sessions")
		if p.name < ae.net.me().name {
			p.endOurs(m) // the other side does not answer it: its own goes on
		}
		return
	}
	s, present := ae.openSession(p, start.Session, m, false, func(old *session) bool {
		return !old.ours || p.name < ae.net.me().name
	})
	if present {
		ae.rounds.serving.Add(-1)
		return // it yields to ours
	}
	ae.counters.syncSessions.Add(1)
	serves := ae.life.launch(func() {
		defer ae.rounds.serving.Add(-1)
		s.theirs = start.Progress
		s.end(s.serve(start.Digests))
	})
	if !serves {
		ae.rounds.serving.Add(-1)
		s.end(errors.New("closed"))
	}
}

// begin is the side that begins the session.
func (s *session) begin() error {
	ours, progress, total, err := s.bucketDigests()
	if err != nil {
		return err
	}
	if err := s.peer.sendMessage(wire.SyncStart{Session: s.id, Map: s.local.Map, Digests: ours, Progress: progress}); err != nil {
		return err
	}
	want, err := await[wire.SyncWant](s, syncStarted)
	if err != nil {
		return err
	}
	s.theirs = want.Progress
	var whole, narrow []int
	for _, b := range want.Buckets.All() {
		switch {
		case ours[b] == 0: // the other side sends all it has
		case want.Empty.Has(b):
			whole = append(whole, b)
		default:
			narrow = append(narrow, b)
		}
	}
	if err := s.shipBuckets(whole, total); err != nil {
		return err
	}
	if err := s.narrow(narrow, total); err != nil {
		return err
	}
	if err := s.transfer.Wait(); err != nil {
		return err
	}
	if err := s.peer.sendMessage(wire.SyncEnd{Session: s.id}); err != nil {
		return err
	}
	if _, err := await[wire.SyncEnd](s, syncEnding); err != nil {
		return err
	}
	return s.complete()
}

// serve is the other side.
func (s *session) serve(theirs []uint64) error {
	ours, progress, total, err := s.bucketDigests()
	if err != nil {
		return err
	}
	want := wire.SyncWant{Session: s.id, Buckets: wire.Differing(ours, theirs), Empty: wire.NewBits(crdt.Buckets), Progress: progress}
	var whole []int
	for _, b := range want.Buckets.All() {
		if ours[b] == 0 {
			want.Empty.Set(b)
		} else if theirs[b] == 0 {
			whole = append(whole, b)
		}
	}
	if err := s.peer.sendMessage(want); err != nil {
		return err
	}
	if err := s.shipBuckets(whole, total); err != nil {
		return err
	}
	for {
		message, err := await[wire.SyncMessage](s, syncServing)
		if err != nil {
			return err
		}
		switch m := message.(type) {
		case wire.SyncParts:
			if err := s.answerParts(m, total); err != nil {
				return err
			}
		case wire.SyncEnd:
			if err := s.transfer.Wait(); err != nil {
				return err
			}
			if err := s.complete(); err != nil {
				return err
			}
			return s.peer.sendMessage(wire.SyncEnd{Session: s.id})
		default:
			return s.unexpected(message)
		}
	}
}

// complete notes that all that the other side had when the session began is here: what
// each side sent is merged on the other one.
func (s *session) complete() error {
	if err := s.local.use(func() error { return s.ae.replica.Learn(s.ctx, s.local.Name, s.theirs, true) }); err != nil {
		return err
	}
	s.ae.readiness.gotAll(s.peer, s.local)
	return nil
}
