package loop

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"time"
)

// ErrStuck means that the event loop waits for something that hangs.
var ErrStuck = errors.New("node is stuck")

const (
	// Guard returns ErrStuck if Step is not called for stuckTicks intervals of stuckTick.
	stuckTicks = 3
	stuckTick  = 10 * time.Second
	// If run has not returned stopLimit after the end of its context, Guard returns ErrStuck.
	stopLimit = 9 * time.Second
	// callPaths searches the first stackBytes of the goroutines' stacks.
	stackBytes = 8 << 20
)

// Step reports progress to the watchdog. Each iteration counts as a step. A long iteration should
// also call Step for each batch and each system call, because on an overloaded host its work can
// take a thousand times longer than usual.
func (l *Loop) Step() { l.steps.Add(1) }

// Guard calls run on another goroutine and returns its result. run must keep the event loop iterating
// until ctx ends, and then return. If it fails at either, Guard returns ErrStuck and leaves it running.
//
// Guard counts its own ticks instead of elapsed time, so a stall of the whole process or machine
// does not count as lack of progress. align may move a tick, so that the CPU wakes up once for
// several timers.
func (l *Loop) Guard(ctx context.Context, run func(context.Context) error, align func(time.Duration) time.Duration) error {
	ended := make(chan error, 1)
	go l.guarded(ctx, run, ended)
	next := time.NewTimer(align(stuckTick))
	defer next.Stop()
	stopping := ctx.Done()
	var overdue <-chan time.Time
	var seen uint64
	for silent := 0; ; {
		select {
		case err := <-ended:
			return err
		case <-stopping:
			stopping = nil
			overdue = time.After(stopLimit)
		case <-overdue:
			return fmt.Errorf("%w: it has not stopped within %v: %s", ErrStuck, stopLimit, callPaths())
		case <-next.C:
			next.Reset(align(stuckTick))
			if steps := l.steps.Load(); steps != seen {
				seen = steps
				silent = 0
			} else {
				silent++
				if silent >= stuckTicks {
					return fmt.Errorf("%w: its owner goroutine has made no progress for %v: %s", ErrStuck, stuckTicks*stuckTick, callPaths())
				}
			}
		}
	}
}

// guarded has a name so that callPaths finds its goroutine.
func (l *Loop) guarded(ctx context.Context, run func(context.Context) error, ended chan<- error) {
	ended <- run(ctx)
}

// callPaths returns the call chains of the event loop and the guarded goroutine, outermost function
// first, and what each goroutine waits for. It includes the goroutines of other Loops in the process.
func callPaths() string {
	const module, self = "github.com/mapgossip/mapgossip/", "internal/sched/loop."
	stacks := make([]byte, stackBytes)
	stacks = stacks[:runtime.Stack(stacks, true)]
	shorten := strings.NewReplacer(self, "", "node.", "", "(*", "", ")", "")
	var found []string
	for stack := range strings.SplitSeq(string(stacks), "\n\n") {
		in := func(method string) bool { return strings.Contains(stack, module+self+"(*Loop)."+method+"(") }
		if !in("Run") && !in("iterate") && !in("guarded") {
			continue
		}
		head, calls, _ := strings.Cut(stack, "\n")
		_, state, _ := strings.Cut(head, " [") // goroutine 7 [select, 2 minutes]:
		path := "[" + strings.TrimSuffix(state, ":")
		for line := range strings.Lines(calls) {
			call, ours := strings.CutPrefix(line, module)
			if !ours || strings.Contains(call, ".func") || strings.Contains(call, "-range") {
				continue // Skip library frames, and closures, whose enclosing function is listed anyway.
			}
			path = shorten.Replace(call[:strings.LastIndexByte(call, '(')]) + " > " + path
		}
		found = append(found, path)
	}
	return strings.Join(found, "; ")
}
