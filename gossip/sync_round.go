package gossip

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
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

// Sync runs anti-entropy now: with all living members in a cluster of up to 32, with 6
// random ones in a larger one. It blocks until all are done or ctx ends. The error names
// the members with which it failed.
func (c *courier) Sync(ctx context.Context) error {
	peers := c.peers()
	if len(peers)+1 > fullMesh {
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
			if err := p.exchange(ctx, false); err != nil {
				failures[i] = fmt.Errorf("sync with %s: %w", p.Node, err)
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
	queue := p.c.rounds.soon
	if p.slack.get() > slowSlack {
		queue = p.c.rounds.slow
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

func (c *Cluster) exchangeLoop(queue <-chan *peer) {
	for {
		select {
		case <-c.ctx.Done():
			return
		case p := <-queue:
			if p.ctx.Err() != nil {
				continue
			}
			p.setDue(exchangeRunning)
			if err := p.exchange(c.ctx, c.isReady()); err != nil {
				c.log.Debug("exchange not complete", "member", p.Node, "addr", p.addr, "error", err)
				c.checkWayTo(p)
			}
			if p.setDue(exchangeIdle) == exchangeRepeated {
				p.requestExchange()
			}
		}
	}
}

// syncLoop requests exchanges each interval: with one random member, with the members for
// which rumors were dropped, and with one member for each map that this one has to fill.
func (c *Cluster) syncLoop() {
	for {
		interval := c.cfg.SyncInterval
		if !c.isReady() || len(c.fillers()) > 0 {
			interval = min(interval, eagerInterval)
		}
		if !pause(c.ctx, c.UntilBeat(interval-interval/10+random.Duration(c.random, interval/5+1))) {
			return
		}
		peers := c.peers()
		if len(peers) == 0 {
			continue
		}
		peers[c.random.IntN(len(peers))].requestExchange()
		for _, p := range c.fillers() {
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
func (p *peer) exchange(ctx context.Context, patience bool) (err error) {
	c := p.c
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(p.ctx, cancel)()
	select {
	case p.exchanging <- struct{}{}:
		defer func() { <-p.exchanging }()
	case <-ctx.Done():
		return ctx.Err()
	}
	c.counters.syncRounds.Add(1)
	p.tried.Store(time.Now().UnixNano())
	missed := p.hasMissed()
	p.setMissed(false)
	defer func() {
		if err != nil {
			c.counters.syncFailed.Add(1)
			if missed {
				p.setMissed(true)
			}
		}
	}()
	differ, joined, err := p.askDigests(ctx)
	if err != nil {
		return err
	}
	if patience && !joined {
		if missed {
			p.setMissed(true)
		}
		return nil
	}
	late, rest := p.split(differ, patience)
	if missed && len(late)+len(rest) < len(differ) {
		p.setMissed(true)
	}
	var failed error
	if len(late) > 0 {
		failed = p.fillFrom(ctx, patience)
	}
	if patience && !missed && len(rest) > 0 {
		moved := c.moved()
		if !pause(ctx, onTheirWay+answerTrips/4*time.Duration(p.rtt.Load())) {
			return ctx.Err()
		}
		if differ, _, err = p.askDigests(ctx); err != nil {
			return err
		}
		_, rest = p.split(differ, patience)
		// While rumors come and go, digests differ even if nothing is missing.
		if c.moved() != moved && !p.isOverdue() && c.rounds.deferred.Add(1) <= maxDeferred {
			return failed
		}
		c.rounds.deferred.Store(0)
	}
	if err := errors.Join(failed, p.syncMaps(ctx, rest)); err != nil {
		return err
	}
	if patience && len(rest) > 0 && p.isOverdue() {
		// The other member began the session, which proves something to that one only.
		if err := p.syncMaps(ctx, rest); err != nil {
			return err
		}
	}
	if len(late)+len(rest) > 0 {
		if _, _, err := p.askDigests(ctx); err != nil {
			return err
		}
	}
	c.becomeReady()
	if p.isOverdue() { // at the start, or if the digests alone were equal
		if err := p.askHoldings(); err != nil {
			c.log.Debug("member does not say what its maps hold", "member", p.Node, "error", err)
		}
	}
	return nil
}

// syncMaps runs a session about each of the maps, one after the other.
func (p *peer) syncMaps(ctx context.Context, names []string) error {
	p.c.maps.groups().sort(names)
	complete := make(map[*localMap]int64)
	var failures []error
	for _, name := range names {
		m := p.c.maps.find(name)
		if m == nil {
			continue // dropped meanwhile
		}
		began, err := p.syncMap(ctx, m)
		if err != nil {
			failures = append(failures, fmt.Errorf("map %s: %w", name, err))
		} else if began != 0 {
			complete[m] = began
		}
	}
	p.provedBySessions(complete)
	return errors.Join(failures...)
}

// moved returns a number that changes whenever rumors are sent or entries arrive.
func (c *courier) moved() uint64 {
	return c.counters.rumorsSent.Load() + c.counters.entriesIn.Load()
}

// askDigests asks p for its digests, compares them, and returns the names of the maps
// that differ, and whether p is ready.
func (p *peer) askDigests(ctx context.Context) (differ []string, ready bool, err error) {
	c := p.c
	asked, cluster := c.cfg.Boot(), p.sharedCluster()
	nonce, answer := c.states.expect(p)
	defer c.states.forget(nonce)
	mine, changes := c.state(ctx)
	mine.Nonce, mine.Reply = nonce, true
	p.unanswered.CompareAndSwap(0, c.cfg.Boot())
	if err := p.sendState(mine); err != nil {
		return nil, false, err
	}
	timeout := p.answerTimeout()
	sent := time.Now()
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case theirs := <-answer:
		p.slack.follow(time.Since(sent))
		c.mu.Lock()
		p.knows = max(p.knows, changes)
		c.fillAloneLocked()
		c.unlock()
		differ, ours, err := p.compareDigests(ctx, theirs, asked)
		if err == nil {
			p.answered(theirs, cluster, func(name string) bool {
				return !slices.Contains(differ, name) && slices.ContainsFunc(ours, func(m wire.MapState) bool { return m.Name == name })
			})
		}
		if c.leaving.Load() { // the member must know that it has all of this one's entries
			differ = c.unseen(differ, mine, theirs)
		}
		return differ, theirs.Ready, err
	case <-timer.C:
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
func (c *courier) unseen(differ []string, mine, theirs wire.State) []string {
	for _, t := range theirs.Maps {
		saw := slices.ContainsFunc(mine.Maps, func(m wire.MapState) bool {
			return m.Name == t.Name && m.Digest == t.Digest && m.Progress.Floor == t.Progress.Floor
		})
		if !saw && c.exchanged(t.Map) != nil && !slices.Contains(differ, t.Name) {
			differ = append(differ, t.Name)
		}
	}
	return differ
}

// compareDigests notes and returns the names of the common maps whose digests differ, or
// whose floors do, because then digests say nothing. It takes over the member's report of
// its Progress first, which may raise the floor. It returns an error if one of the sides
// has no digest. The member made its digests after asked (Config.Boot); 0: it is unknown when.
// ours is what it compared with.
func (p *peer) compareDigests(ctx context.Context, theirs wire.State, asked int64) (differ []string, ours []wire.MapState, err error) {
	c := p.c
	for _, t := range theirs.Maps {
		m := c.exchanged(t.Map)
		if m == nil {
			continue
		}
		if !t.Known {
			return nil, nil, fmt.Errorf("map %s: the member tells no digest", t.Name)
		}
		equal := false
		err := m.use(func() error {
			if err := c.replica.Learn(ctx, t.Name, t.Progress, false); err != nil {
				return fmt.Errorf("progress: %w", err)
			}
			digest, progress, err := c.digestAndProgress(ctx, t.Name)
			if err != nil {
				return fmt.Errorf("digest: %w", err)
			}
			ours = append(ours, wire.MapState{Map: m.Map, Digest: digest, Progress: progress})
			equal = digest == t.Digest && progress.Floor == t.Progress.Floor
			if p.noteElder(m, !equal && t.Digest != (crdt.Digest{}), progress.Origin, t.Progress.Origin); !equal {
				return nil
			}
			return c.replica.Learn(ctx, t.Name, t.Progress, true)
		})
		switch {
		case errors.Is(err, errDropped):
		case err != nil:
			return nil, nil, fmt.Errorf("map %s: %w", t.Name, err)
		case equal:
			if asked != 0 {
				p.proved(t.Name, asked)
			}
		default:
			differ = append(differ, t.Name)
		}
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	for _, name := range differ {
		if m := c.maps.find(name); m != nil {
			m.differed++
		}
	}
	c.noteOriginsLocked(ours, theirs.Maps)
	if r := c.members.of(p); r != nil {
		r.compared, r.uncompared = c.cfg.Now(), false
	}
	return differ, ours, nil
}

// digest returns the digest of a map.
func (c *courier) digest(ctx context.Context, mapName string) (d crdt.Digest, err error) {
	err = c.replica.Read(ctx, mapName, func(s *crdt.Store) { d = s.Digest() })
	return d, err
}

// digestAndProgress also returns the Progress at that moment, which grows with the members.
func (c *courier) digestAndProgress(ctx context.Context, mapName string) (d crdt.Digest, progress crdt.Report, err error) {
	err = c.replica.Read(ctx, mapName, func(s *crdt.Store) { d, progress = s.Digest(), s.Progress().Report() })
	return d, progress, err
}

// state returns this member's report of its maps, and localMaps.changes as of that. It leaves
// digests out before Run, and where the replica does not answer before ctx ends.
func (c *courier) state(ctx context.Context) (s wire.State, changes uint64) {
	c.mu.Lock()
	c.maps.reports++
	all, changes := c.maps.all(), c.maps.changes
	s = wire.State{Order: c.maps.reports, Ready: c.isReady(), Maps: make([]wire.MapState, 0, len(all)), Lacking: c.maps.lacking}
	for _, m := range all {
		s.Maps = append(s.Maps, wire.MapState{Map: m.Map, Filled: m.filled, Room: m.room})
	}
	c.mu.Unlock()
	if !c.running.Load() {
		return s, changes
	}
	for i := range s.Maps {
		m := &s.Maps[i]
		err := all[i].use(func() (err error) {
			m.Digest, m.Progress, err = c.digestAndProgress(ctx, m.Name)
			return err
		})
		m.Known = err == nil
	}
	return s, changes
}

// sendState sends a report of this member's maps. A guest (member_guest.go) is told to leave a map
// alone that has another layout there: it would refuse its own one to all.
func (p *peer) sendState(s wire.State) error {
	for i := range s.Maps {
		s.Maps[i].Progress = p.abridge(s.Maps[i].Name, s.Maps[i].Progress)
	}
	if p.Protocol == wire.Protocol2 {
		p.c.mu.Lock()
		if r := p.c.members.of(p); r != nil {
			for i := range s.Maps {
				theirs, has := r.maps[s.Maps[i].Name]
				s.Maps[i].Refused = has && !theirs.SameShape(s.Maps[i].Map)
			}
		}
		p.c.mu.Unlock()
	}
	return p.sendStream(s.EncodeFor(p.Protocol, p.c.me().name))
}

// typeOf returns the type that the member reported of its map, empty if it reported none.
func (p *peer) typeOf(mapName string) string {
	p.c.mu.Lock()
	defer p.c.mu.Unlock()
	if r := p.c.members.of(p); r != nil {
		return r.maps[mapName].Type
	}
	return ""
}

// handleState takes a member's report of its maps: from a push/pull, or as a question or
// an answer of askDigests.
func (p *peer) handleState(s wire.State) {
	c := p.c
	p.learn(s)
	if s.Nonce != 0 && !s.Reply {
		p.unanswered.Store(0)
		if !c.states.deliver(p, s.Nonce, s) {
			p.slack.raise()
		}
		return
	}
	if !s.Reply && p.asked.len() > 0 { // this member is behind, and no member waits for this comparison
		p.requestExchange()
		return
	}
	differ, ours, err := p.compareDigests(p.ctx, s, 0)
	if err != nil {
		c.log.Debug("digests not compared", "member", p.Node, "error", err)
	}
	if s.Reply {
		mine, _ := c.state(p.ctx)
		mine.Nonce = s.Nonce
		for i := range mine.Maps { // the answer tells what was found
			m := &mine.Maps[i]
			if at := slices.IndexFunc(ours, func(o wire.MapState) bool { return o.Name == m.Name }); at >= 0 {
				m.Digest, m.Progress = ours[at].Digest, ours[at].Progress
			}
		}
		_ = p.sendState(mine) // counted; the member asks again
		if err == nil && len(differ) == 0 && p.isOverdue() {
			c.launch(func() { _ = p.askHoldings() }) // proofLoop asks again
		}
	} else if len(differ) > 0 || err == nil && !c.isReady() {
		p.requestExchange()
	}
	if err == nil && c.hasFilled(s) {
		p.requestExchange()
	}
}
