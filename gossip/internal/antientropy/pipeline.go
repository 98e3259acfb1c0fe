package antientropy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// MaxWidth limits the sessions that one exchange runs at once.
	MaxWidth = 8
	// MaxWidth sessions that each take less than quickSession stay within idleTimeout, even if a
	// member handles them one after the other.
	quickSession = idleTimeout / MaxWidth
)

// chain lists maps whose sessions must run in order: those of one group, or a single map.
type chain struct {
	id    string // id is the same in all exchanges.
	names []string
}

// chains divides the names into chains, and keeps their order.
func (p *Peer) chains(names []string) (chains []chain) {
	index := make(map[string]int)
	for _, name := range names {
		id := p.member.Maps.Group(name)
		if _, known := index[id]; !known {
			index[id] = len(chains)
			chains = append(chains, chain{id: id})
		}
		c := &chains[index[id]]
		c.names = append(c.names, name)
	}
	return chains
}

// outcome is the result of the sessions of one chain.
type outcome struct {
	sessions int
	complete map[Map]int64 // complete has the Config.Boot time at which each complete session began.
	err      error
}

// syncChain runs a session for each named map that still exists, in order. It stops at a refusal, so
// that a second attempt keeps the order.
func (p *Peer) syncChain(ctx context.Context, names []string) outcome {
	o := outcome{complete: make(map[Map]int64)}
	for _, name := range names {
		m := p.member.Maps.Find(name)
		if m == nil {
			continue
		}
		o.sessions++
		began, err := p.SyncMap(ctx, m)
		if err != nil {
			o.err = errors.Join(o.err, fmt.Errorf("map %s: %w", name, err))
		} else if began != 0 {
			o.complete[m] = began
		}
		if errors.Is(err, errRefused) {
			break
		}
	}
	return o
}

// pipeline calls run for the chains of the named maps, and records each complete session as evidence
// that its map is in sync.
//
// Sessions about small maps mostly wait for replies, so several chains run at once. That number, the
// width, begins at one and grows with each quick chain. A slow or failed chain resets the width,
// because more sessions would only add to an overload. A refusal lowers the width for good, and the
// chain gets another attempt unless it has run alone.
func (p *Peer) pipeline(names []string, run func(chain) outcome) error {
	type result struct {
		outcome
		chain chain
		alone bool
		took  time.Duration
	}
	results := make(chan result)
	waiting := p.chains(names)
	complete := make(map[Map]int64)
	var failures []error
	running, width, limit := 0, 1, MaxWidth
	for len(waiting) > 0 || running > 0 {
		if len(waiting) > 0 && running < width {
			c, alone := waiting[0], width == 1
			waiting = waiting[1:]
			running++
			go func() {
				began := time.Now()
				o := run(c)
				results <- result{o, c, alone, time.Since(began)}
			}()
			continue
		}
		r := <-results
		running--
		maps.Copy(complete, r.complete)
		switch {
		case errors.Is(r.err, errRefused) && !r.alone:
			limit = max(1, min(running, limit-1))
			waiting = slices.Insert(waiting, 0, r.chain)
		case r.err != nil || r.took > quickSession:
			width = 1
			failures = append(failures, r.err)
		case r.sessions > 0:
			width++
		}
		width = min(width, limit)
	}
	if len(complete) > 0 && p.member.Evidence.Poll() == nil {
		p.member.Evidence.Confirm(complete)
	}
	return errors.Join(failures...)
}

// claims lets one exchange at a time work on a chain. The zero value is ready for concurrent use.
type claims struct {
	mu   sync.Mutex
	held map[string]chan struct{}
}

// take claims a chain, and returns nil. If the chain is already claimed, take returns a channel that
// closes at its release.
func (c *claims) take(id string) (busy <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if released, held := c.held[id]; held {
		return released
	}
	if c.held == nil {
		c.held = make(map[string]chan struct{})
	}
	c.held[id] = make(chan struct{})
	return nil
}

func (c *claims) release(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	close(c.held[id])
	delete(c.held, id)
}
