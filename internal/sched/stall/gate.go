package stall

import (
	"context"
	"sync"
)

// Gate runs one call at a time, so that retries during a stall neither pile up threads nor overtake
// each other. The zero value is ready to use. Safe for concurrent use.
type Gate struct {
	once sync.Once
	busy chan struct{} // has a value while a call runs
}

// Do runs call after the previous call has returned, and returns its error. If ctx ends first, Do
// returns the cause: a call that has begun goes on, and any other never runs. So the caller may read
// what call writes only after Do has returned nil.
func (g *Gate) Do(ctx context.Context, call func() error) error {
	g.once.Do(func() { g.busy = make(chan struct{}, 1) })
	select {
	case g.busy <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	result := make(chan error, 1)
	go func() {
		result <- call()
		<-g.busy
	}()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
