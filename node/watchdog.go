package node

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"time"
)

const (
	// After stuckTicks ticks of stuckTick without a step of the owner, Run returns ErrStuck.
	stuckTicks = 3
	stuckTick  = 10 * time.Second
	// If the Node has not stopped stopLimit after the end of Run's context, Run returns ErrStuck.
	stopLimit = 9 * time.Second
	// whereabouts searches the first stackBytes of the goroutines' stacks.
	stackBytes = 8 << 20
)

// guard returns what comes from ended, or ErrStuck if the Node hangs.
//
// The owner makes a turn each second at least, for its housekeeping. A turn can be long, and
// on an overloaded host a step of it takes a thousand times longer than usual. So each batch
// and each key counts as a step. guard counts its own ticks and not time: while the process
// or the machine stands still, it does not tick either. untilBeat is gossip.Cluster.UntilBeat.
func (l *loop) guard(ctx context.Context, ended <-chan error, untilBeat func(time.Duration) time.Duration) error {
	next := time.NewTimer(untilBeat(stuckTick))
	defer next.Stop()
	stopping := ctx.Done()
	var overdue <-chan time.Time
	var seen uint64
	for silent := 0; ; {
		select {
		case err := <-ended:
			return err
		case <-stopping:
			stopping, overdue = nil, time.After(stopLimit)
		case <-overdue:
			return fmt.Errorf("%w: it has not stopped within %v: %s", ErrStuck, stopLimit, whereabouts())
		case <-next.C:
			next.Reset(untilBeat(stuckTick))
			if steps := l.steps.Load(); steps != seen {
				seen, silent = steps, 0
			} else if silent++; silent >= stuckTicks {
				return fmt.Errorf("%w: its owner goroutine has made no progress for %v: %s", ErrStuck, stuckTicks*stuckTick, whereabouts())
			}
		}
	}
}

// whereabouts names the functions that the owner and Run are in, the outermost first, and
// what they wait for. If the process has another Node, it names that one's, too.
func whereabouts() string {
	const module = "github.com/mapgossip/mapgossip/"
	stacks := make([]byte, stackBytes)
	stacks = stacks[:runtime.Stack(stacks, true)]
	var found []string
	for stack := range strings.SplitSeq(string(stacks), "\n\n") {
		in := func(method string) bool { return strings.Contains(stack, module+"node.(*owner)."+method+"(") }
		if !in("own") && !in("turn") && !in("run") {
			continue
		}
		head, calls, _ := strings.Cut(stack, "\n")
		_, state, _ := strings.Cut(head, " [") // goroutine 7 [select, 2 minutes]:
		path := "[" + strings.TrimSuffix(state, ":")
		for line := range strings.Lines(calls) {
			call, ours := strings.CutPrefix(line, module)
			if !ours || strings.Contains(call, ".func") || strings.Contains(call, "-range") {
				continue // a library, or a closure of a function that is named anyway
			}
			name := call[:strings.LastIndexByte(call, '(')]
			path = strings.NewReplacer("node.", "", "(*", "", ")", "").Replace(name) + " > " + path
		}
		found = append(found, path)
	}
	return strings.Join(found, "; ")
}
