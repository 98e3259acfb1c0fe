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
	"github.com/mapgossip/mapgossip/gossip/wire"
)

const (
	// After askTimeout an ask fails.
	askTimeout = 3 * time.Second
	// While maxAnswering asks from one member to another are under way, further ones wait
	// on the side that asks, and the side that answers refuses them.
	maxAnswering = 4
	// chunkBytes bounds the entries in one answer; a single larger entry still makes
	// an answer of its own.
	chunkBytes = 1 << 20
)

var (
	errNoAnswer   = fmt.Errorf("no answer within %g s", askTimeout.Seconds())
	errUnknownAsk = errors.New("its version does not know the question: update it")
	errMemberGone = errors.New("no answer: the member is gone")
)

// queries asks other members, and answers them.
type queries struct {
	*env
	life    *lifecycle
	net     *endpoint
	replica Replica
	maps    *localMaps
	roster  *roster
	reports *reports
	proofs  *proofs

	keyring  *keyring // nil without encryption
	answers  waiting[wire.Answer]
	handover atomic.Pointer[HandoverFunc] // see OnHandover

	legacyNonces legacyNonces
	surveys      surveys
}

// waiting pairs answers with what was asked, by nonce. Safe for concurrent use; the zero
// value is ready to use.
type waiting[T any] struct {
	mu    sync.Mutex
	asked map[uint64]asked[T]
}

type asked[T any] struct {
	peer   *peer  // only this one may answer
	answer chan T // has room for one
}

func (p *peer) newNonce() uint64 { return p.random.Uint64() | 1 }

// expect returns a new nonce for p, and where its answer arrives. forget ends it.
func (w *waiting[T]) expect(p *peer) (nonce uint64, answer <-chan T) {
	nonce = p.newNonce()
	return nonce, w.expectNonce(p, nonce)
}

// expectNonce is expect for a given nonce.
func (w *waiting[T]) expectNonce(p *peer, nonce uint64) <-chan T {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.asked == nil {
		w.asked = make(map[uint64]asked[T])
	}
	a := asked[T]{p, make(chan T, 1)}
	w.asked[nonce] = a
	return a.answer
}

func (w *waiting[T]) forget(nonce uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.asked, nonce)
}

// deliver passes an answer of p on. It drops an answer that p was not asked for, or that
// came too late, and returns false then.
func (w *waiting[T]) deliver(p *peer, nonce uint64, answer T) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	a, ok := w.asked[nonce]
	if !ok || a.peer != p {
		return false
	}
	delete(w.asked, nonce)
	a.answer <- answer
	return true
}

// Answer is what one living member answered to an ask that went to all.
type Answer[T any] struct {
	Node  string
	Value T
	Err   error // why there is no Value: "no answer within 3 s", or what the member said
}

// ask asks p and returns the body of its answer. It returns within askTimeout, or with
// the cause of ctx's end.
func (q *queries) ask(ctx context.Context, p *peer, kind wire.AskKind, body []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, askTimeout, errNoAnswer)
	defer cancel()
	nonce, err := q.nonceFor(ctx, p, kind)
	if err != nil {
		return nil, err
	}
	select {
	case p.asking <- struct{}{}:
	case <-p.ctx.Done():
		return nil, errMemberGone
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	answer := q.answers.expectNonce(p, nonce)
	over := make(chan struct{})
	defer func() {
		close(over)
		q.answers.forget(nonce)
	}()
	send := p.senderOf(kind, body)
	sent := make(chan error, 1)
	q.life.launch(func() { // a connection may take longer than askTimeout
		defer func() { <-p.asking }()
		sent <- send(wire.Ask{Nonce: nonce, Kind: kind, Body: body})
		<-over
	})
	for {
		select {
		case a := <-answer:
			return a.Body, answerError(a)
		case err := <-sent:
			if err != nil {
				return nil, fmt.Errorf("no answer: it cannot be asked: %w", err)
			}
			sent = nil
		case <-p.ctx.Done():
			return nil, errMemberGone
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// answerError returns why an answer has no body; nil if it has one.
func answerError(a wire.Answer) error {
	switch a.Status {
	case wire.AnswerDone:
		return nil
	case wire.AnswerUnknown:
		return errUnknownAsk
	case wire.AnswerBusy:
		return fmt.Errorf("it answers %d other questions of this member: ask again", maxAnswering)
	}
	return errors.New(cmp.Or(a.Reason, "it failed, and did not say why"))
}

// askAll asks all other living members at the same time. The answers are sorted by
// node ID.
func askAll[T any](ctx context.Context, q *queries, kind wire.AskKind, body []byte, decode func([]byte) (T, error)) []Answer[T] {
	peers := q.roster.peers()
	slices.SortFunc(peers, func(a, b *peer) int { return cmp.Or(cmp.Compare(a.Node, b.Node), cmp.Compare(a.name, b.name)) })
	answers := make([]Answer[T], len(peers))
	var group sync.WaitGroup
	for i, p := range peers {
		group.Go(func() {
			answers[i].Node = p.Node
			got, err := q.ask(ctx, p, kind, body)
			if err == nil {
				answers[i].Value, err = decode(got)
			}
			answers[i].Err = err
		})
	}
	group.Wait()
	return answers
}

// handleAsk answers in a goroutine of its own, so that nothing else of p waits for it.
func (q *queries) handleAsk(p *peer, a wire.Ask) {
	if p.answering.Add(1) > maxAnswering {
		p.answering.Add(-1)
		_ = p.sendMessage(wire.Answer{Nonce: a.Nonce, Status: wire.AnswerBusy}) // counted; it times out otherwise
		return
	}
	q.life.launch(func() {
		defer p.answering.Add(-1)
		ctx, cancel := context.WithTimeoutCause(p.ctx, askTimeout, errors.New("it took too long"))
		defer cancel()
		reply := wire.Answer{Nonce: a.Nonce}
		body, known, err := q.reply(ctx, p, a)
		switch {
		case !known:
			reply.Status = wire.AnswerUnknown
		case err != nil:
			reply.Status, reply.Reason = wire.AnswerFailed, err.Error()
		default:
			reply.Body = body
		}
		_ = p.senderOf(a.Kind, a.Body)(reply) // counted; it times out otherwise
	})
}

// senderOf returns how an ask and its answer travel: by stream, unless they are repeated.
func (p *peer) senderOf(kind wire.AskKind, body []byte) func(message) error {
	if kind == wire.AskHoldings || kind == wire.AskRoster {
		if stream, err := wire.DecodeHoldingsAsk(body); err == nil && !stream {
			return p.sendOften
		}
	}
	return p.sendMessage
}

// reply answers an ask of p; known is false for a kind that this version does not know.
func (q *queries) reply(ctx context.Context, p *peer, a wire.Ask) (body []byte, known bool, err error) {
	if err := q.admit(ctx, p, a); err != nil {
		return nil, true, err
	}
	switch a.Kind {
	case wire.AskCopy:
		body, err = q.replyCopy(ctx, a.Body)
	case wire.AskView:
		body, err = q.replyView(ctx, p)
	case wire.AskKeys, wire.AskInstallKey, wire.AskUseKey, wire.AskRemoveKey:
		body, err = q.replyKeys(p.Node, a.Kind, a.Body)
	case wire.AskBuckets:
		body, err = q.replyBuckets(ctx, p, a.Body)
	case wire.AskBucket:
		body, err = q.replyBucket(ctx, p.Capabilities(), a.Body)
	case wire.AskRemove:
		body, err = q.replyRemove(p, a.Body)
	case wire.AskHoldings:
		body, err = q.replyHoldings(ctx, p)
	case wire.AskRoster:
		body, err = q.replyRoster(ctx, p)
	case wire.AskPast:
		body = q.roster.replyPast()
	case wire.AskTicket:
		body = wire.EncodeTicket(p.tickets.issue(p.newNonce(), q.cfg.Boot()))
	case wire.AskSurvey:
		return q.replySurvey(ctx, p, a.Body)
	case wire.AskHandover:
		return q.replyHandover(ctx, p, a.Body)
	default:
		return nil, false, nil
	}
	return body, true, err
}

// Copies asks the other living members for their copies of a key, all at the same time.
// The answers are sorted by node ID. Values have the sizes that the members sent, which
// need not be the map's.
func (c *Cluster) Copies(ctx context.Context, mapName string, key []byte) []Answer[Copy] {
	return askAll(ctx, c.queries, wire.AskCopy, wire.EncodeCopyAsk(mapName, key), func(b []byte) (Copy, error) { return wire.DecodeCopy(b, key) })
}

func (q *queries) replyCopy(ctx context.Context, body []byte) ([]byte, error) {
	name, key, err := wire.DecodeCopyAsk(body)
	if err != nil {
		return nil, err
	}
	own, err := q.replica.Copy(ctx, name, key)
	if err != nil {
		return nil, err
	}
	return own.Encode(), nil
}

// View returns this member's view of its maps and of the other members.
func (c *Cluster) View(ctx context.Context) (View, error) { return c.queries.view(ctx) }

func (q *queries) view(ctx context.Context) (View, error) {
	maps, err := q.replica.View(ctx)
	if err != nil {
		return View{}, err
	}
	v := View{Maps: maps}
	for _, m := range q.proofs.verdicts() {
		if !m.Self && len(v.Members) < wire.MaxViewed {
			v.Members = append(v.Members, wire.MemberView{Node: m.Node, State: m.State, InSync: m.InSync, LastSync: m.LastSync})
		}
	}
	return v, nil
}

// Views asks the other living members for their views, all at the same time. The
// answers are sorted by node ID.
func (c *Cluster) Views(ctx context.Context) []Answer[View] {
	return askAll(ctx, c.queries, wire.AskView, nil, wire.DecodeView)
}

func (q *queries) replyView(ctx context.Context, p *peer) ([]byte, error) {
	v, err := q.view(ctx)
	if err != nil {
		return nil, err
	}
	return v.Encode(p.Capabilities()), nil
}

// Comparison reads a map of another member, and merges nothing here or there. It is not
// safe for concurrent use.
type Comparison struct {
	// Digests are of the member's buckets, as crdt.Store.BucketDigests returned
	// them when the comparison began.
	Digests []uint64
	// Missing counts the entries that the member's kernel map lacks.
	Missing Missing

	queries *queries
	peer    *peer
	local   *localMap
}

// Compare begins to compare a map with that of a living member. found is false if
// there is no such member, or no such map here.
func (c *Cluster) Compare(ctx context.Context, mapName, node string) (x *Comparison, found bool, err error) {
	p, m := c.latestPeer(node), c.maps.find(mapName)
	if p == nil || m == nil {
		return nil, false, nil
	}
	if err := c.queries.askHoldings(p); err != nil {
		return nil, true, err
	}
	c.mu.Lock()
	var lost Missing
	if r := c.members.of(p); r != nil {
		lost = r.missing[mapName]
	}
	c.mu.Unlock()
	body, err := c.queries.ask(ctx, p, wire.AskBuckets, wire.EncodeBucketsAsk(p.Capabilities(), m.Map))
	if err != nil {
		return nil, true, err
	}
	digests, err := wire.DecodeBuckets(body)
	if err != nil {
		return nil, true, err
	}
	return &Comparison{digests, lost, c.queries, p, m}, true, nil
}

// Bucket returns the entries of one bucket from a slot on, 0 at first, at most 1 MiB
// of them or one. An entry that is there all the time comes once.
func (x *Comparison) Bucket(ctx context.Context, bucket int, from crdt.Slot) (BucketChunk, error) {
	body, err := x.queries.ask(ctx, x.peer, wire.AskBucket, wire.EncodeBucketAsk(x.local.Name, bucket, from))
	if err != nil {
		return BucketChunk{}, err
	}
	b, err := wire.DecodeBucketChunk(body, &x.local.Map, bucket)
	if err == nil && b.More && b.Next <= from {
		err = fmt.Errorf("%w: the member goes round in circles", wire.ErrMalformed)
	}
	return b, err
}

func (q *queries) replyBuckets(ctx context.Context, p *peer, body []byte) ([]byte, error) {
	asked, err := wire.DecodeBucketsAsk(body)
	if err != nil {
		return nil, err
	}
	if p.Protocol == wire.Protocol2 {
		asked.Type = q.reports.typeOf(p, asked.Name)
	}
	m := q.maps.find(asked.Name)
	if m == nil {
		return nil, fmt.Errorf("map %s is not replicated there", wire.Readable(asked.Name))
	}
	if !m.SameShape(asked) {
		return nil, fmt.Errorf("map %s has another layout there: %s", m.Name, m.Shape())
	}
	if moved, _ := m.compareOutline(q.reports.withOutlineID(p, asked)); moved != "" {
		return nil, fmt.Errorf("map %s has another layout there: this host has %s", m.Name, moved)
	}
	var digests []uint64
	if err := m.use(func() error {
		return q.replica.Read(ctx, m.Name, func(s *crdt.Store) { digests = s.BucketDigests() })
	}); err != nil {
		return nil, err
	}
	return wire.EncodeBuckets(digests), nil
}

func (q *queries) replyBucket(ctx context.Context, to wire.Capabilities, body []byte) ([]byte, error) {
	name, bucket, from, err := wire.DecodeBucketAsk(body)
	if err != nil {
		return nil, err
	}
	m := q.maps.find(name)
	if m == nil {
		return nil, fmt.Errorf("map %s is not replicated there", wire.Readable(name))
	}
	batch := q.writers.Get().(*wire.BatchWriter)
	defer q.writers.Put(batch)
	chunk := wire.BucketChunk{Next: from}
	read := func(s *crdt.Store, lacks func(crdt.Slot) (pending, evicted bool)) {
		batch.Reset(q.net.me().name, m.spec())
		chunk.Floor = s.Progress().Floor()
		var slots []crdt.Slot
		for slot := range s.BucketSlots(bucket) {
			if slot >= from {
				slots = append(slots, slot)
			}
		}
		slices.Sort(slots) // a key keeps its slot for as long as it is there
		for _, slot := range slots {
			at := len(batch.Slots)
			if !batch.AddSlot(s, slot, chunkBytes) {
				chunk.Next, chunk.More = slot, true
				return
			}
			if at < len(batch.Slots) {
				pending, evicted := lacks(slot)
				chunk.Mark(at, pending, evicted)
			}
		}
	}
	if err := m.use(func() error { return q.replica.Inspect(ctx, name, read) }); err != nil {
		return nil, err
	}
	var frame []byte
	if len(batch.Slots) > 0 {
		frame = batch.Encode(to, 0, true, 0)
	}
	return chunk.Encode(frame), nil
}
