package gossip

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/gossip/wire"
)

// A command is an ask that changes something. Encryption proves that a member wrote it, but not when or
// for whom. So the sender first asks the receiver for a ticket, a random number, and sends the command with
// the ticket as its nonce. The receiver accepts a ticket once, and only while the sender still waits. That
// needs no common clock and nothing on disk: another member, or another run, has never issued the ticket.
//
// Members of released versions choose the nonce themselves. The receiver remembers those nonces, and checks
// that the sender's run still answers.

const (
	// maxTickets is how many unused tickets one member may hold.
	maxTickets = 4 * maxAnswering
	// maxLegacyNonces is how many commands of released versions a member remembers, of all senders together.
	maxLegacyNonces = 4096
)

var errReplayed = errors.New("the command came too late or twice, and did not run: repeat it")

// tickets holds the unused tickets of one member. Safe for concurrent use; the zero value is ready to use.
type tickets struct {
	mu     sync.Mutex
	unused []ticket // the oldest first
}

type ticket struct {
	nonce  uint64
	issued int64 // Config.Boot
}

// issue makes a new nonce a ticket, and returns it.
func (t *tickets) issue(nonce uint64, now int64) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.unused = appendBounded(t.unused, ticket{nonce, now}, maxTickets)
	return nonce
}

// redeem uses a ticket up, and reports whether it was valid.
func (t *tickets) redeem(nonce uint64, now int64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	i := slices.IndexFunc(t.unused, func(t ticket) bool { return t.nonce == nonce })
	if i < 0 {
		return false
	}
	age := time.Duration(now - t.unused[i].issued)
	t.unused = slices.Delete(t.unused, i, i+1)
	return age <= askTimeout
}

// legacyNonces holds the nonces of the latest commands of released versions. Safe for concurrent use; the
// zero value is ready to use.
type legacyNonces struct {
	mu   sync.Mutex
	seen []uint64 // the oldest first
}

// add reports whether the nonce is new.
func (l *legacyNonces) add(nonce uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if slices.Contains(l.seen, nonce) {
		return false
	}
	l.seen = appendBounded(l.seen, nonce, maxLegacyNonces)
	return true
}

// appendBounded appends an item, and drops the first one if the list is full.
func appendBounded[T any](list []T, item T, limit int) []T {
	if len(list) == limit {
		list = slices.Delete(list, 0, 1)
	}
	return append(list, item)
}

// nonceFor returns the nonce for an ask of p: a ticket of p, if p wants one.
func (q *queries) nonceFor(ctx context.Context, p *peer, kind wire.AskKind) (uint64, error) {
	if !kind.IsCommand() || !p.Capabilities().Has(wire.CapTickets) {
		return p.newNonce(), nil
	}
	body, err := q.ask(ctx, p, wire.AskTicket, nil)
	if err != nil {
		return 0, err
	}
	return wire.DecodeTicket(body)
}

// admit returns an error if an ask of p is a command that may be a recording.
func (q *queries) admit(ctx context.Context, p *peer, a wire.Ask) (err error) {
	switch {
	case !a.Kind.IsCommand():
	case p.Capabilities().Has(wire.CapTickets):
		if !p.tickets.redeem(a.Nonce, q.cfg.Boot()) {
			err = errReplayed
		}
	case !q.legacyNonces.add(a.Nonce):
		err = errReplayed
	default: // a recording can make a run that has ended a member again, but cannot answer for it
		if _, err = q.ask(ctx, p, wire.AskKeys, nil); err != nil {
			err = fmt.Errorf("the command did not run, because its sender did not answer in turn (%w): repeat it", err)
		}
	}
	if err != nil && !p.refusedCommand.Swap(true) { // once, because anyone can replay
		q.log.Warn("refused a command: the network has delayed it, or someone replays recorded traffic", "member", p.Node, "error", err)
	}
	return err
}
