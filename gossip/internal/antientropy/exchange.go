package antientropy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/gossip/internal/rpc"
	"github.com/mapgossip/mapgossip/gossip/internal/worker"
	"github.com/mapgossip/mapgossip/internal/wire"
)

const (
	// A query for digests fails after ReplyTimeout, plus replyTrips round trips, plus the member's
	// Slack. The timeout is short, because a waiting exchange occupies one of few workers.
	ReplyTimeout = 3 * time.Second
	replyTrips   = 20
	// Rumors in flight get settleTime plus settleTrips round trips to arrive, before digests are
	// compared again.
	settleTime  = 100 * time.Millisecond
	settleTrips = 5
	// MaxDeferred is how many repairs in a row may be postponed because rumors are in flight.
	MaxDeferred = 3
)

// ErrNoReply means that the member did not send its digests in time.
var ErrNoReply = errors.New("no answer")

// Mode says how urgent an exchange is.
type Mode uint8

const (
	// Immediate repairs every difference before the exchange returns.
	Immediate Mode = iota
	// Background avoids duplicate traffic. It leaves a difference alone if rumors in flight may
	// explain it, or if another exchange is about to repair it.
	Background
)

// Exchange compares all shared maps with the member, and gives each side the entries that it is
// missing. Exchanges with one member run one at a time, so a second call waits.
func (p *Peer) Exchange(ctx context.Context, mode Mode) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(p.ctx, cancel)()
	select {
	case p.exchanging <- struct{}{}:
		defer func() { <-p.exchanging }()
	case <-ctx.Done():
		return ctx.Err()
	}
	p.scheduler.exchanges.Add(1)
	p.lastExchange.Store(time.Now().UnixNano())
	missed := p.missed.Swap(false)
	err := p.exchange(ctx, mode, missed)
	if err != nil {
		p.scheduler.failures.Add(1)
		if missed {
			p.RumorsLost()
		}
	}
	return err
}

// exchange runs the steps of Exchange. The argument missed says that rumors were lost. A difference
// then cannot be explained by rumors in flight, and another exchange stays due if this one skips a map.
func (p *Peer) exchange(ctx context.Context, mode Mode, missed bool) error {
	differ, joined, err := p.CompareDigests(ctx)
	if err != nil {
		return err
	}
	if mode == Background && !joined { // A joining member starts its own exchange.
		if missed {
			p.RumorsLost()
		}
		return nil
	}
	fill, repair := p.member.Maps.Plan(differ, mode)
	if missed && len(fill)+len(repair) < len(differ) {
		p.RumorsLost()
	}
	var fillErr error
	if len(fill) > 0 {
		fillErr = p.fill(ctx, mode, fill)
	}
	// Refreshing stale evidence of being in sync needs a session anyway, so further digest
	// comparisons would only add cost.
	renewal := mode == Background && len(fill) == 0 && p.member.Evidence.Stale() && p.allFold(repair)
	if mode == Background && !missed && !renewal && len(repair) > 0 {
		var postpone bool
		repair, postpone, err = p.recompare(ctx)
		if err != nil || postpone {
			return cmp.Or(err, fillErr)
		}
	}
	if err := errors.Join(fillErr, p.syncMaps(ctx, repair)); err != nil {
		return err
	}
	if mode == Background && len(repair) > 0 && p.member.Evidence.Stale() {
		// Only the initiator of a session gains evidence of being in sync. The evidence is still stale,
		// perhaps because the other member's session replaced ours, so run the sessions once more.
		if err := p.syncMaps(ctx, repair); err != nil {
			return err
		}
	}
	if len(fill)+len(repair) > 0 && !renewal {
		if _, _, err := p.CompareDigests(ctx); err != nil {
			return err
		}
	}
	p.scheduler.cfg.Host.SetReady()
	if p.member.Evidence.Stale() { // Equal digests cover only the stores, so also query what the member's kernel maps are missing.
		if err := p.member.Evidence.Poll(); err != nil {
			p.scheduler.cfg.Log.Debug("member does not say what its maps hold", "member", p.member.Node, "error", err)
		}
	}
	return nil
}

// allFold reports whether the sessions for all named maps can send condensed bucket digests (see
// fold.go).
func (p *Peer) allFold(names []string) bool {
	return !slices.ContainsFunc(names, func(name string) bool {
		m := p.member.Maps.Find(name)
		return m != nil && !p.member.Maps.MayFold(m)
	})
}

// recompare waits for rumors in flight, and returns the maps that still differ. Under continuous
// writes, digests differ although nothing is lost. So recompare postpones up to MaxDeferred repairs
// in a row, unless the evidence of being in sync is stale.
func (p *Peer) recompare(ctx context.Context) (repair []string, postpone bool, err error) {
	s := p.scheduler
	traffic := s.cfg.Host.Traffic()
	if !worker.Pause(ctx, settleTime+settleTrips*p.member.Link.RTT()) {
		return nil, false, ctx.Err()
	}
	differ, _, err := p.CompareDigests(ctx)
	if err != nil {
		return nil, false, err
	}
	_, repair = p.member.Maps.Plan(differ, Background)
	if s.cfg.Host.Traffic() != traffic && !p.member.Evidence.Stale() && s.deferred.Add(1) <= MaxDeferred {
		return nil, true, nil
	}
	s.deferred.Store(0)
	return repair, false, nil
}

// fill fetches the entries of the named maps, whose initial sync is not done. It passes by the maps
// that are being fetched from another member, so that a slow member delays only these. In Immediate
// mode, fill then waits for these maps, and fetches what is still missing.
func (p *Peer) fill(ctx context.Context, mode Mode, names []string) error {
	filling := &p.scheduler.filling
	for {
		passed := make(chan (<-chan struct{}), len(names))
		err := p.pipeline(names, func(c chain) outcome {
			if busy := filling.take(c.id); busy != nil {
				passed <- busy
				return outcome{}
			}
			defer filling.release(c.id)
			unfilled, _ := p.member.Maps.Plan(c.names, mode) // Another member may have filled the maps meanwhile.
			return p.syncChain(ctx, unfilled)
		})
		if err != nil || mode == Background || len(passed) == 0 {
			return err
		}
		close(passed)
		for busy := range passed {
			select {
			case <-busy:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		differ, _, err := p.CompareDigests(ctx)
		if err != nil {
			return err
		}
		names, _ = p.member.Maps.Plan(differ, mode)
	}
}

// syncMaps runs a session for each named map.
func (p *Peer) syncMaps(ctx context.Context, names []string) error {
	return p.pipeline(names, func(c chain) outcome { return p.syncChain(ctx, c.names) })
}

// CompareDigests sends this member's digests, and waits for those of the other member. It returns
// the names of the maps that differ, and whether the other member has finished joining.
func (p *Peer) CompareDigests(ctx context.Context) (differ []string, joined bool, err error) {
	cfg := &p.scheduler.cfg
	slack := p.member.Slack
	nonce := rpc.NewNonce(cfg.Random)
	reply := p.replies.Expect(nonce)
	defer p.replies.Forget(nonce)
	ours, compare := p.member.Digests.Query(ctx)
	ours.Nonce = nonce
	ours.Reply = true
	p.unanswered.CompareAndSwap(0, cfg.Boot())
	byStream := p.member.Link.NeedsStreamTest()
	sent, err := p.sendQuery(ctx, ours, byStream)
	if err != nil {
		return nil, false, err
	}
	timeout := p.replyTimeout()
	wasLate := slack.Get() > slowSlack
	select {
	case theirs := <-reply:
		took := time.Since(sent)
		slack.observe(took)
		slack.slow.Store(wasLate && took > slowSlack)
		differ, err := compare(theirs)
		if !byStream && p.member.Link.NeedsStreamTest() { // The comparison has brought the need for a test.
			p.Probe()
		}
		return differ, theirs.Ready, err
	case <-time.After(timeout):
		slack.slow.Store(wasLate)
		return nil, false, fmt.Errorf("%w within %v", ErrNoReply, timeout)
	case <-ctx.Done():
		return nil, false, ctx.Err()
	}
}

// sendQuery sends this member's digests, and returns when they left.
func (p *Peer) sendQuery(ctx context.Context, ours wire.State, byStream bool) (sent time.Time, err error) {
	frame := p.member.Digests.Encode(ours)
	if !byStream {
		return p.member.Link.SendQuery(ctx, ours.Nonce, func(bool) []byte { return frame })
	}
	err = p.member.Link.SendStream(frame)
	return time.Now(), err
}

func (p *Peer) replyTimeout() time.Duration {
	return ReplyTimeout + replyTrips*p.member.Link.RTT() + p.member.Slack.Get()
}

// Unresponsive reports whether a query for digests has timed out, and the member has not replied since.
func (p *Peer) Unresponsive() bool {
	since := p.unanswered.Load()
	return since != 0 && time.Duration(p.scheduler.cfg.Boot()-since) > p.replyTimeout()
}

// HandleState handles the member's digests. They are a reply to CompareDigests, a query that wants
// our reply, or an unsolicited part of memberlist's push/pull. HandleState may wait for the event
// loop and the network.
func (p *Peer) HandleState(theirs wire.State, byPacket bool) {
	cfg := &p.scheduler.cfg
	isQuery := theirs.Reply
	if !isQuery && theirs.Nonce != 0 {
		p.unanswered.Store(0)
		duplicate := p.lastReply.Swap(theirs.Nonce) == theirs.Nonce
		if !duplicate && !p.replies.Deliver(theirs.Nonce, theirs) {
			p.member.Slack.Raise()
		}
		return
	}
	if !isQuery && p.member.Link.Backlogged() { // This member is behind, and nobody waits for this comparison.
		p.Request()
		return
	}
	differ, reply, err := p.member.Digests.Compare(p.ctx, theirs)
	if err != nil {
		cfg.Log.Debug("digests not compared", "member", p.member.Node, "error", err)
	}
	if isQuery {
		ours := reply()
		ours.Nonce = theirs.Nonce
		_ = p.member.Link.SendAnswer(p.member.Digests.Encode(ours), byPacket) // The member repeats an unanswered query.
		if errors.Is(err, ErrLayoutPending) {
			p.Probe() // The member's reply will describe the layout.
		}
		if err == nil && len(differ) == 0 && p.member.Evidence.Stale() {
			cfg.Launch(func() { _ = p.member.Evidence.Poll() }) // The periodic poll retries after a failure.
		}
	} else if len(differ) > 0 || err == nil && !cfg.Host.Ready() {
		p.Request()
	}
	if err == nil && p.member.Maps.CanFill(theirs) {
		p.Request()
	}
}
