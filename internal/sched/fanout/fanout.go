// Package fanout does some work for each member of a cluster, for a few members at a time, and
// reports its progress.
//
// Progress travels with the context, as in net/http/httptrace, because only the two ends care about
// it: a query of all members, and the HTTP request or the command that waits for it.
package fanout

import (
	"context"
	"sync"
)

// Progress says for how many of all members the work is done. It starts anew with each call of Each.
type Progress struct{ Done, Total int }

type observerKey struct{}

// Observe returns a context whose progress goes to observe. One call of Each never runs observe
// twice at once.
func Observe(ctx context.Context, observe func(Progress)) context.Context {
	return context.WithValue(ctx, observerKey{}, observe)
}

// Report passes progress to the observer of ctx, if there is one.
func Report(ctx context.Context, p Progress) {
	if observe, ok := ctx.Value(observerKey{}).(func(Progress)); ok {
		observe(p)
	}
}

// Each calls work for each of the items, at most limit at a time, and returns when all calls have
// returned. It goes on after ctx has ended, so that work can record the cause for each item.
func Each[T any](ctx context.Context, items []T, limit int, work func(i int, item T)) {
	var group sync.WaitGroup
	var mu sync.Mutex
	progress := Progress{Total: len(items)}
	slots := make(chan struct{}, limit)
	for i, item := range items {
		slots <- struct{}{}
		group.Go(func() {
			work(i, item)
			<-slots
			mu.Lock()
			defer mu.Unlock()
			progress.Done++
			Report(ctx, progress)
		})
	}
	group.Wait()
}
