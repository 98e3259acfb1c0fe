package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/agent"
	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
)

const (
	// stopLimit is how long the program takes to end after a signal, whatever hangs.
	stopLimit = 10 * time.Second
	// stopWords is the part of stopLimit in which it writes what hangs.
	stopWords = 500 * time.Millisecond
)

func main() {
	os.Exit(runProcess(config.PlacesOf(os.Geteuid(), config.EnvironmentOf(os.Environ()))))
}

// runProcess is run with the arguments, the files and the signals of this process.
func runProcess(places config.Places) int {
	return interruptible(stopSignals(), os.Stderr, func(ctx context.Context) int {
		return run(ctx, os.Args[1:], os.Environ(), places, os.Stdout, os.Stderr)
	})
}

func stopSignals() <-chan os.Signal {
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	return signals
}

// interruptible runs f until it returns, and returns its code. The first signal cancels
// f's context. If f still runs 10 s later, interruptible writes the stacks of all
// goroutines to stderr and returns 1. After a second signal it returns 1 at once.
func interruptible(signals <-chan os.Signal, stderr io.Writer, f func(context.Context) int) int {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	ended := make(chan int, 1)
	go func() { ended <- f(ctx) }()
	var overdue <-chan time.Time
	for {
		select {
		case code := <-ended:
			return code
		case <-signals:
			if ctx.Err() != nil {
				return exitFailed
			}
			cancel()
			overdue = time.After(stopLimit - stopWords)
		case <-overdue:
			agent.DumpStacks(stderr, stopWords, func() {
				fmt.Fprintf(stderr, "mapgossip: something hangs: still running %v after the signal to stop\n", stopLimit)
			})
			return exitFailed
		}
	}
}

// Exit codes. They are a contract: scripts and unit files branch on them.
const (
	exitOK     = 0 // stopped as asked, or answered
	exitFailed = 1 // failed while running: try again
	exitUsage  = 2 // usage or configuration: only a person can end it
	exitKernel = 3 // this kernel or these privileges can't do it
)

// errNo is the error of a command whose answer is no: not in sync, or not equal. The output
// has the reasons.
var errNo = errors.New("no")

// exitCode maps an error to the exit code of the process. Whatever may pass by itself is
// exitFailed: a service manager must try again after an address that is not up yet, or a
// port that another process has for a moment. Among joined errors, one that only a person
// can end decides.
func exitCode(err error) int {
	if err == nil {
		return exitOK
	}
	for _, sentinel := range []error{
		node.ErrConfig, gossip.ErrDuplicateNode,
		mapwatch.ErrNotFound, mapwatch.ErrNotMap, mapwatch.ErrType, mapwatch.ErrTarget,
	} {
		if errors.Is(err, sentinel) {
			return exitUsage
		}
	}
	for _, sentinel := range []error{mapwatch.ErrPermission, mapwatch.ErrUnsupported, syscall.EACCES} {
		if errors.Is(err, sentinel) {
			return exitKernel
		}
	}
	return exitFailed
}

// report prints err, one line a fault, and returns its exit code. It leaves out errNo.
func report(stderr io.Writer, err error) int {
	if !errors.Is(err, errNo) {
		for _, fault := range config.Sentences(err) {
			fmt.Fprintf(stderr, "mapgossip: %s\n", fault)
		}
	}
	return exitCode(err)
}
