package rpc

import (
	"math/rand/v2"
	"sync"
)

// NewNonce returns a random nonce. It is never zero, which means "none" on the wire.
func NewNonce(r *rand.Rand) uint64 { return r.Uint64() | 1 }

// Pending matches the replies of one member with the requests that wait for them. The zero value is
// ready to use. Safe for concurrent use.
type Pending[T any] struct {
	mu      sync.Mutex
	byNonce map[uint64]chan T
}

// Expect registers a request, and returns the channel for its reply. Call Forget when the wait ends.
func (p *Pending[T]) Expect(nonce uint64) <-chan T {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.byNonce == nil {
		p.byNonce = make(map[uint64]chan T)
	}
	reply := make(chan T, 1)
	p.byNonce[nonce] = reply
	return reply
}

// Forget removes a request, whether or not its reply has arrived.
func (p *Pending[T]) Forget(nonce uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.byNonce, nonce)
}

// Deliver passes a reply to its request without blocking. It returns false if no request waits for
// the nonce.
func (p *Pending[T]) Deliver(nonce uint64, reply T) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	request, waits := p.byNonce[nonce]
	if waits {
		delete(p.byNonce, nonce)
		request <- reply
	}
	return waits
}
