package main

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/spf13/pflag"

	"github.com/mapgossip/mapgossip/api"
)

// endPoll is how often leave asks whether the agent still runs.
const endPoll = 50 * time.Millisecond

var errStillAnswers = errors.New("it still answers")

func leaveCommand() command {
	return command{name: "leave", run: runLeave, flags: func(flags *pflag.FlagSet) {
		clientFlags(flags)
		flags.Bool("force", false, "")
	}}
}

// runLeave makes the agent leave the cluster in order, and end.
func runLeave(ctx context.Context, c *call) error {
	// An agent that cannot give its status may still be able to leave. Its start is then unknown.
	before, _ := c.agent.Status(ctx)
	leave := c.agent.Leave
	if c.Text("force") == "true" {
		leave = c.agent.ForceLeave
	}
	a, err := leave(ctx)
	if err == nil {
		err = awaitEnd(ctx, a.From, before.Value.Started)
	}
	return show(c, a, err, func(api.Leaving) {
		fmt.Fprintln(c.stdout, "the agent hands over what it knows, leaves the cluster and ends")
	})
}

// awaitEnd returns nil once the agent has provably ended, so that the next agent can have its ports
// and its state directory. started is when the agent started, or zero if that is unknown.
func awaitEnd(ctx context.Context, at api.Endpoint, started time.Time) error {
	const remedy = "read its log, and make sure that its process has ended before you start another agent"
	deadline := time.Now().Add(stopLimit)
	polling, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	agent := api.Client{At: []api.Endpoint{at}}
	var cause error
	for polling.Err() == nil {
		err := checkEnded(polling, agent, started)
		if err == nil {
			return nil
		}
		// A poll that the limit has cut short says less than the one before it. A socket can
		// notice the deadline before the context does.
		if cause == nil || time.Now().Before(deadline) {
			cause = err
		}
		time.Sleep(endPoll)
	}
	if ctx.Err() != nil {
		return fmt.Errorf("interrupted while the agent was leaving: %s", remedy)
	}
	return fmt.Errorf("the agent is leaving, but was not seen to end within %v (%w): %s", stopLimit, cause, remedy)
}

// checkEnded returns nil if nothing listens at the agent's endpoint, or if a later run of the agent
// answers there, as after a restart by a supervisor. Any other outcome proves nothing.
func checkEnded(ctx context.Context, agent api.Client, started time.Time) error {
	status, err := agent.Status(ctx)
	if errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, syscall.ENOENT) {
		return nil
	}
	if err != nil {
		return err
	}
	isAnotherRun := !started.IsZero() && status.Value.Started.After(started)
	if isAnotherRun {
		return nil
	}
	return errStillAnswers
}
