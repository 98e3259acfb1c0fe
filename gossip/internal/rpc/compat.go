package rpc

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/mapgossip/mapgossip/gossip/wire"
)

// maxLegacyNonces limits the remembered nonces of commands that came without a ticket (a single-use
// nonce issued by the receiver), for all senders together.
const maxLegacyNonces = 4096

// legacyNonces holds the nonces of the latest commands from releases without tickets, to detect
// replays. Safe for concurrent use; the zero value is ready to use.
type legacyNonces struct {
	mu   sync.Mutex
	seen []uint64 // The oldest nonce comes first.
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

// admitLegacy checks a command from a release without tickets. The nonce must be new, and the
// sender must answer a query: replayed traffic can make a stopped agent look alive, but cannot
// answer for that agent.
func (p *Peer[L]) admitLegacy(ctx context.Context, nonce uint64) error {
	if !p.service.legacy.add(nonce) {
		return errReplayed
	}
	if _, err := p.Call(ctx, wire.AskKeys, nil); err != nil {
		return fmt.Errorf("the command did not run, because its sender did not answer in turn (%w): repeat it", err)
	}
	return nil
}
