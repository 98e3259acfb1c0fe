package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/internal/reachability"
	"github.com/mapgossip/mapgossip/gossip/internal/rpc"
	"github.com/mapgossip/mapgossip/gossip/internal/rumor"
	"github.com/mapgossip/mapgossip/gossip/internal/worker"
	"github.com/mapgossip/mapgossip/gossip/wire"
	"github.com/mapgossip/mapgossip/internal/random"
)

const (
	exchangeWorkers = 4
	// After answerTimeout, answerTrips round trips and its slack, asking a member for its digests
	// fails. That is short, because few members are asked at a time.
	answerTimeout = 3 * time.Second
	answerTrips   = 20
	// Digests that differ are compared again after onTheirWay and some round trips: entries
	// may just be on their way as rumors.
	onTheirWay = 100 * time.Millisecond
	// After maxDeferred exchanges in a row were put off because rumors were on their way,
	// the next one takes place. One that is overdue is not put off.
	maxDeferred = 3
	// In a large cluster, Sync runs with syncFanout members.
	syncFanout = 6
	// Before the first success, attempts are eagerInterval apart.
	eagerInterval = time.Second
)

// errNoDigests: the member did not say its digests in time.
var errNoDigests = errors.New("no answer")

// rounds is when anti-entropy runs.
type rounds struct {
	soon     chan *peer    // exchanges that are due, for exchangeWorkers
	slow     chan *peer    // those with slow members, for a worker of their own
	filling  chan struct{} // holds a token while an exchange fills maps of this member
	deferred atomic.Int32  // exchanges in a row that were put off because rumors were on their way
	serving  atomic.Int32  // sessions that other members began
}

// antiEntropy compares maps with other members, and runs the sessions that make them equal.
type antiEntropy struct {
	*env
	life      *lifecycle
	net       *endpoint
	replica   Replica
	maps      *localMaps
	rounds    *rounds
	spreader  *rumor.Spreader
	readiness *readiness
	roster    *roster
	reports   *reports
	proofs    *proofs
	queries   *queries
	paths     *reachability.Checker
}

// Sync runs anti-entropy now: with all living members in a cluster of up to 32, with 6
// random ones in a larger one. It blocks until all are done or ctx ends. The error names
// the members with which it failed.
func (c *Cluster) Sync(ctx context.Context) error {
	peers := c.roster.peers()
	if len(peers)+1 > rumor.FullMesh {
		c.random.Shuffle(len(peers), func(i, j int) { peers[i], peers[j] = peers[j], peers[i] })
		peers = peers[:syncFanout]
	}
	failures := make([]error, len(peers))
	slots := make(chan struct{}, exchangeWorkers)
	var wg sync.WaitGroup
	for i, p := range peers {
		wg.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			if err := c.antiEntropy.exchange(ctx, p, false); err != nil {
				failures[i] = fmt.Errorf("cannot sync with %s (%w): check its host, its agent and the network", p.Node, err)
			}
		})
	}
	wg.Wait()
	return errors.Join(failures...)
}

// exchangeState is where the exchange is that requestExchange asked for.
type exchangeState uint8

const (
	exchangeIdle exchangeState = iota
	exchangeQueued
	exchangeRunning
	exchangeRepeated // it runs, and another one was requested since
)

// requestExchange has an exchange with the member begin after the call. It never blocks. If the
// queue is full, syncLoop comes back to it. A member takes one worker at most.
func (p *peer) requestExchange() {
	queue := p.rounds.soon
	if p.slack.slow.Load() {
		queue = p.rounds.slow
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	switch p.due {
	case exchangeRunning:
		p.due = exchangeRepeated
	case exchangeIdle:
		select {
		case queue <- p:
			p.due = exchangeQueued
		default:
		}
	}
}

// setDue returns the state before.
func (p *peer) setDue(state exchangeState) (was exchangeState) {
	p.mu.Lock()
	defer p.mu.Unlock()
	was, p.due = p.due, state
	return was
}

// startWorkers starts the goroutines that run the requested exchanges.
func (ae *antiEntropy) startWorkers() {
	for range exchangeWorkers {
		ae.life.launch(func() { ae.exchangeLoop(ae.rounds.soon) })
	}
	ae.life.launch(func() { ae.exchangeLoop(ae.rounds.slow) })
}

func (ae *antiEntropy) exchangeLoop(queue <-chan *peer) {
	for {
		select {
		case <-ae.life.ctx.Done():
			return
		case p := <-queue:
			if p.ctx.Err() != nil {
				continue
			}
			p.setDue(exchangeRunning)
			if err := ae.exchange(ae.life.ctx, p, ae.readiness.isReady()); err != nil {
				ae.log.Debug("exchange not complete", "member", p.Node, "addr", p.addr, "error", err)
				if ae.net.transport != nil && p.ctx.Err() == nil {
					ae.paths.Check(p.name)
				}
			}
			if p.setDue(exchangeIdle) == exchangeRepeated {
				p.requestExchange()
			}
		}
	}
}

// syncLoop requests exchanges each interval: with one random member, with the members for
// which rumors were dropped, and with one member for each map that this one has to fill.
func (ae *antiEntropy) syncLoop() {
	for {
		interval := ae.cfg.SyncInterval
		if !ae.readiness.isReady() || len(ae.readiness.fillers()) > 0 {
			interval = min(interval, eagerInterval)
		}
		if !worker.Pause(ae.life.ctx, ae.net.untilBeat(interval-interval/10+random.Duration(ae.random, interval/5+1))) {
			return
		}
		peers := ae.roster.peers()
		if len(peers) == 0 {
			continue
		}
		peers[ae.random.IntN(len(peers))].requestExchange()
		for _, p := range ae.readiness.fillers() {
			p.requestExchange()
		}
		for _, p := range peers {
			if p.hasMissed() {
				p.requestExchange()
			}
		}
	}
}

// exchange compares all maps with the member and gives each side what it lacks. Only one
// exchange with a member runs at a time; a second call waits. Members shows the outcome of
// the last comparison.
//
// Maps that this member has to fill come first. For the others, patience means: compare
// twice before entries are sent, so as not to repeat those that are on their way as rumors;
// put it off while rumors come and go; and leave out what the other member has to fill,
// because it begins an exchange for that itself.
func (ae *antiEntropy) exchange(ctx context.Context, p *peer, patience bool) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(p.ctx, cancel)()
	select {
	case p.exchanging <- struct{}{}:
		defer func() { <-p.exchanging }()
	case <-ctx.Done():
		return ctx.Err()
	}
	ae.counters.syncRounds.Add(1)
	p.tried.Store(time.Now().UnixNano())
	missed := p.hasMissed()
	p.setMissed(false)
	defer func() {
		if err != nil {
			ae.counters.syncFailed.Add(1)
			if missed {
				p.setMissed(true)
			}
		}
	}()
	differ, joined, err := ae.askDigests(ctx, p)
	if err != nil {
		return err
	}
	if patience && !joined {
		if missed {
			p.setMissed(true)
		}
		return nil
	}
	late, rest := ae.readiness.split(p, differ, patience)
	if missed && len(late)+len(rest) < len(differ) {
		p.setMissed(true)
	}
	var failed error
	if len(late) > 0 {
		failed = ae.fillFrom(ctx, p, patience)
	}
	if patience && !missed && len(rest) > 0 {
		moved := ae.moved()
		if !worker.Pause(ctx, onTheirWay+answerTrips/4*time.Duration(p.rtt.Load())) {
			return ctx.Err()
		}
		if differ, _, err = ae.askDigests(ctx, p); err != nil {
			return err
		}
		_, rest = ae.readiness.split(p, differ, patience)
		// While rumors come and go, digests differ even if nothing is missing.
		if ae.moved() != moved && !ae.proofs.isOverdue(p) && ae.rounds.deferred.Add(1) <= maxDeferred {
			return failed
		}
		ae.rounds.deferred.Store(0)
	}
	if err := errors.Join(failed, ae.syncMaps(ctx, p, rest)); err != nil {
		return err
	}
	if patience && len(rest) > 0 && ae.proofs.isOverdue(p) {
		// The other member began the session, which proves something to that one only.
		if err := ae.syncMaps(ctx, p, rest); err != nil {
			return err
		}
	}
	if len(late)+len(rest) > 0 {
		if _, _, err := ae.askDigests(ctx, p); err != nil {
			return err
		}
	}
	ae.readiness.becomeReady()
	if ae.proofs.isOverdue(p) { // at the start, or if the digests alone were equal
		if err := ae.queries.askHoldings(p); err != nil {
			ae.log.Debug("member does not say what its maps hold", "member", p.Node, "error", err)
		}
	}
	return nil
}

// syncMaps runs a session about each of the maps, one after the other.
func (ae *antiEntropy) syncMaps(ctx context.Context, p *peer, names []string) error {
	ae.spreader.Groups().Sort(names)
	complete := make(map[*localMap]int64)
	var failures []error
	for _, name := range names {
		m := ae.maps.find(name)
		if m == nil {
			continue // dropped meanwhile
		}
		began, err := ae.syncMap(ctx, p, m)
		if err != nil {
			failures = append(failures, fmt.Errorf("map %s: %w", name, err))
		} else if began != 0 {
			complete[m] = began
		}
	}
	if len(complete) > 0 && ae.queries.askHoldings(p) == nil { // once, because the member tells of all its maps
		ae.proofs.provedAll(p, complete)
	}
	return errors.Join(failures...)
}

// moved returns a number that changes whenever rumors are sent or entries arrive.
func (ae *antiEntropy) moved() uint64 {
	return ae.spreader.Stats().Sent + ae.counters.entriesIn.Load()
}

// askDigests asks p for its digests, compares them, and returns the names of the maps
// that differ, and whether p is ready.
func (ae *antiEntropy) askDigests(ctx context.Context, p *peer) (differ []string, ready bool, err error) {
	asked, cluster := ae.cfg.Boot(), ae.readiness.sharedCluster(p)
	nonce := rpc.NewNonce(ae.random)
	answer := p.states.Expect(nonce)
	defer p.states.Forget(nonce)
	mine, changes := ae.state(ctx)
	mine.Nonce, mine.Reply = nonce, true
	p.unanswered.CompareAndSwap(0, ae.cfg.Boot())
	if err := ae.sendState(p, mine); err != nil {
		return nil, false, err
	}
	timeout, wasLate := p.answerTimeout(), p.slack.get() > slowSlack
	sent := time.Now()
	select {
	case theirs := <-answer:
		took := time.Since(sent)
		p.slack.follow(took)
		p.slack.slow.Store(wasLate && took > slowSlack)
		ae.reports.noteKnows(p, changes)
		differ, ours, err := ae.compareDigests(ctx, p, theirs, asked)
		if err == nil {
			ae.readiness.answered(p, theirs, cluster, func(name string) bool {
				return !slices.Contains(differ, name) && slices.ContainsFunc(ours, func(m wire.MapState) bool { return m.Name == name })
			})
		}
		if ae.life.leaving.Load() { // the member must know that it has all of this one's entries
			differ = ae.unseen(differ, mine, theirs)
		}
		return differ, theirs.Ready, err
	case <-time.After(timeout):
		p.slack.slow.Store(wasLate)
		return nil, false, fmt.Errorf("%w within %v", errNoDigests, timeout)
	case <-ctx.Done():
		return nil, false, ctx.Err()
	}
}

// answerTimeout returns how long the member may take to send its digests.
func (p *peer) answerTimeout() time.Duration {
	return answerTimeout + answerTrips*time.Duration(p.rtt.Load()) + p.slack.get()
}

// unseen adds to differ the names of the common maps that the member did not find equal when it
// compared them with mine. theirs is its answer.
func (ae *antiEntropy) unseen(differ []string, mine, theirs wire.State) []string {
	for _, t := range theirs.Maps {
		saw := slices.ContainsFunc(mine.Maps, func(m wire.MapState) bool {
			return m.Name == t.Name && areEqual(m, t)
		})
		if !saw && ae.maps.exchanged(t.Map) != nil && !slices.Contains(differ, t.Name) {
			differ = append(differ, t.Name)
		}
	}
	return differ
}

// compareDigests notes and returns the names of the common maps whose digests differ, or
// whose floors do, because then digests say nothing. It takes over the member's report of
// its Progress first, which may raise the floor. It returns an error if one of the sides
// has no digest, or an outline is pending. The member made its digests after asked (Config.Boot); 0: it is unknown when.
// ours is what it compared with.
func (ae *antiEntropy) compareDigests(ctx context.Context, p *peer, theirs wire.State, asked int64) (differ []string, ours []wire.MapState, err error) {
	reported := make(map[*localMap]*wire.MapState, len(theirs.Maps))
	var common []*localMap
	for i := range theirs.Maps {
		t := &theirs.Maps[i]
		if m := ae.maps.find(t.Name); m != nil && m.awaitsOutline(t.Map) {
			return nil, nil, fmt.Errorf("map %s: %w", t.Name, errOutlinePending)
		}
		if m := ae.maps.exchanged(t.Map); m != nil && reported[m] == nil {
			if !t.Known {
				return nil, nil, fmt.Errorf("map %s: the member tells no digest", t.Name)
			}
			reported[m], common = t, append(common, m)
		}
	}
	own := make(map[*localMap]wire.MapState, len(common))
	if err := ae.queries.useAll(ctx, func(stores Stores, m *localMap) (err error) {
		t := reported[m]
		if t == nil {
			return nil
		}
		if err := stores.Learn(ctx, m.Name, t.Progress, false); err != nil {
			return err
		}
		if own[m], err = mapState(ctx, stores, m); err != nil || !areEqual(own[m], *t) {
			return err
		}
		return stores.Learn(ctx, m.Name, t.Progress, true)
	}); err != nil {
		return nil, nil, err
	}
	for _, m := range common {
		o, read := own[m]
		if !read {
			continue // dropped meanwhile
		}
		t := reported[m]
		ours = append(ours, o)
		equal := areEqual(o, *t)
		ae.readiness.noteElder(p, m, !equal && t.Digest != (crdt.Digest{}), o.Progress.Origin, t.Progress.Origin)
		if !equal {
			differ = append(differ, m.Name)
		} else if asked != 0 {
			ae.proofs.proved(p, m.Name, asked)
		}
	}
	ae.reports.noteCompared(p, differ, ours, theirs.Maps)
	return differ, ours, nil
}

func areEqual(a, b wire.MapState) bool {
	return a.Digest == b.Digest && a.Progress.Floor == b.Progress.Floor
}

// mapState returns the digest of a map, and its Progress at that moment.
func mapState(ctx context.Context, stores Stores, m *localMap) (wire.MapState, error) {
	state := wire.MapState{Map: m.Map}
	err := stores.Read(ctx, m.Name, func(s *crdt.Store) { state.Digest, state.Progress = s.Digest(), s.Progress().Report() })
	return state, err
}

// state returns this member's report of its maps, and localMaps.changes as of that. It leaves
// digests out before Run, and where the replica does not answer before ctx ends.
func (ae *antiEntropy) state(ctx context.Context) (s wire.State, changes uint64) {
	s, all, changes := ae.reports.own()
	if !ae.life.running.Load() {
		return s, changes
	}
	read := make(map[*localMap]wire.MapState, len(all))
	_ = ae.queries.useAll(ctx, func(stores Stores, m *localMap) error {
		if state, err := mapState(ctx, stores, m); err == nil {
			read[m] = state
		}
		return nil
	})
	for i := range s.Maps {
		m := &s.Maps[i]
		state, known := read[all[i]]
		m.Digest, m.Progress, m.Known = state.Digest, state.Progress, known
	}
	return s, changes
}

// sendState sends a report of this member's maps. A guest (compat_membership.go) is told to leave a map
// alone that has another layout there: it would refuse its own one to all.
func (ae *antiEntropy) sendState(p *peer, s wire.State) error {
	for i := range s.Maps {
		s.Maps[i].Progress = ae.reports.abridge(p, s.Maps[i].Name, s.Maps[i].Progress)
	}
	if p.Protocol == wire.Protocol2 {
		ae.reports.markRefused(p, s.Maps)
	}
	ae.reports.trimOutlines(p, s.Maps)
	s.Capabilities = wire.AllCapabilities
	return p.SendStream(s.EncodeFor(p.Capabilities(), ae.net.me().name))
}

// handleState takes a member's report of its maps: from a push/pull, or as a question or
// an answer of askDigests.
func (ae *antiEntropy) handleState(p *peer, s wire.State) {
	p.announced.Or(uint64(s.Capabilities)) // a push/pull announces none
	s.Maps = ae.reports.learnOutlines(p, s)
	ae.reports.learn(p, s)
	if s.Nonce != 0 && !s.Reply {
		p.unanswered.Store(0)
		if !p.states.Deliver(s.Nonce, s) {
			p.slack.raise()
		}
		return
	}
	if !s.Reply && p.asked.len() > 0 { // this member is behind, and no member waits for this comparison
		p.requestExchange()
		return
	}
	differ, ours, err := ae.compareDigests(p.ctx, p, s, 0)
	if err != nil {
		ae.log.Debug("digests not compared", "member", p.Node, "error", err)
	}
	if s.Reply {
		mine, _ := ae.state(p.ctx)
		mine.Nonce = s.Nonce
		for i := range mine.Maps { // the answer tells what was found
			m := &mine.Maps[i]
			if at := slices.IndexFunc(ours, func(o wire.MapState) bool { return o.Name == m.Name }); at >= 0 {
				m.Digest, m.Progress = ours[at].Digest, ours[at].Progress
			}
		}
		_ = ae.sendState(p, mine) // counted; the member asks again
		if errors.Is(err, errOutlinePending) {
			p.prober.Wake() // The member's answer will have the outline.
		}
		if err == nil && len(differ) == 0 && ae.proofs.isOverdue(p) {
			ae.life.launch(func() { _ = ae.queries.askHoldings(p) }) // proofLoop asks again
		}
	} else if len(differ) > 0 || err == nil && !ae.readiness.isReady() {
		p.requestExchange()
	}
	if err == nil && ae.readiness.hasFilled(s) {
		p.requestExchange()
	}
}

// announce is the work of announcer. It announces the maps of this member to another one, again
// and again until it answers. Each member has a worker for it, so that one that hangs delays
// no other.
func (ae *antiEntropy) announce(p *peer) {
	for wait := eagerInterval; ae.life.running.Load() && !ae.reports.knowsAll(p); {
		differ, _, err := ae.askDigests(p.ctx, p)
		if err == nil {
			if len(differ) > 0 {
				p.requestExchange()
			}
			continue
		}
		ae.log.Debug("maps not announced", "member", p.Node, "addr", p.addr, "error", err)
		if ae.reports.knowsAll(p) {
			return // it answered, and only the digests could not be compared
		}
		if !worker.Pause(p.ctx, wait) {
			return
		}
		wait = min(2*wait, retryMax)
	}
}

// probe is the work of prober. It asks once at a time, so that questions do not pile up at a busy host.
func (ae *antiEntropy) probe(p *peer) {
	if _, _, err := ae.askDigests(p.ctx, p); err != nil {
		ae.log.Debug("member does not send its digests", "member", p.Node, "error", err)
	}
}

// fillFrom brings the maps that this member is to be filled with, from one member at a
// time, because two would bring the same entries. While another one is at it, a call with
// patience does nothing.
func (ae *antiEntropy) fillFrom(ctx context.Context, p *peer, patience bool) error {
	select {
	case ae.rounds.filling <- struct{}{}:
	default:
		if patience {
			return nil
		}
		select {
		case ae.rounds.filling <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	defer func() { <-ae.rounds.filling }()
	differ, _, err := ae.askDigests(ctx, p) // another member may have brought them
	if err != nil {
		return err
	}
	late, _ := ae.readiness.split(p, differ, patience)
	return ae.syncMaps(ctx, p, late)
}

// proofLoop asks the other members what their maps hold: up to proofFanout of them in one
// round, those first that were not asked for the longest time.
func (ae *antiEntropy) proofLoop() {
	interval := max(ae.cfg.SyncInterval, leastProof) / asksPerProof
	for worker.Pause(ae.life.ctx, ae.net.untilBeat(interval-interval/10+random.Duration(ae.random, interval/10))) {
		ae.roster.reviewGone()
		peers := ae.roster.peers()
		slices.SortFunc(peers, func(a, b *peer) int { return cmp.Compare(a.proofAsked.Load(), b.proofAsked.Load()) })
		for _, p := range peers[:min(len(peers), proofFanout)] {
			p.proofAsked.Store(ae.cfg.Boot())
			ae.life.launch(func() {
				if err := ae.queries.askHoldings(p); err != nil {
					ae.log.Debug("member does not say what its maps hold", "member", p.Node, "error", err)
				} else if ae.proofs.isOverdue(p) { // its entries differ
					p.requestExchange()
				}
			})
		}
	}
}

// SyncWith runs anti-entropy with one living member, and blocks until that is done or ctx ends.
func (c *Cluster) SyncWith(ctx context.Context, node string) error {
	p := c.latestPeer(node)
	if p == nil {
		return ErrNotAlive
	}
	if err := c.antiEntropy.exchange(ctx, p, false); err != nil {
		return err
	}
	return c.queries.askHoldings(p)
}
