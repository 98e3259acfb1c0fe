package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/overdue"
)

func TestInterruptible(t *testing.T) {
	t.Run("ends by itself", func(t *testing.T) {
		if code := interruptible(nil, io.Discard, func(context.Context) int { return 3 }); code != 3 {
			t.Errorf("code %d, want 3", code)
		}
	})
	t.Run("first signal is waited for", func(t *testing.T) {
		signals := make(chan os.Signal, 2)
		signals <- syscall.SIGTERM
		code := interruptible(signals, io.Discard, func(ctx context.Context) int { <-ctx.Done(); return 0 })
		if code != exitOK {
			t.Errorf("code %d, want 0", code)
		}
	})
	t.Run("second signal is not", func(t *testing.T) {
		signals := make(chan os.Signal, 2)
		signals <- syscall.SIGTERM
		signals <- syscall.SIGINT
		end := make(chan struct{})
		defer close(end)
		code := interruptible(signals, io.Discard, func(context.Context) int { <-end; return 0 })
		if code != exitFailed {
			t.Errorf("code %d, want 1", code)
		}
	})
}

// TestInterruptibleThatHangs: a signal ends the program within 10 s, even if no process
// reads its stderr.
func TestInterruptibleThatHangs(t *testing.T) {
	for _, read := range []bool{true, false} {
		t.Run(fmt.Sprintf("stderr is read: %v", read), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				reader, stderr := io.Pipe()
				var text strings.Builder
				var reading sync.WaitGroup
				if read {
					reading.Go(func() { _, _ = io.Copy(&text, reader) })
				}
				signals := make(chan os.Signal, 2)
				signals <- syscall.SIGTERM
				release := make(chan struct{})
				begin := time.Now()
				code := interruptible(signals, stderr, func(context.Context) int { <-release; return 0 })
				if took := time.Since(begin); code != exitFailed || took > 10*time.Second {
					t.Errorf("code %d after %v, want 1 within 10 s", code, took)
				}
				close(release)
				stderr.Close()
				reader.Close()
				reading.Wait()
				if read && (!strings.HasPrefix(text.String(), "mapgossip: something hangs") || !overdue.Is(code, text.String()) || !strings.Contains(text.String(), "TestInterruptibleThatHangs")) {
					t.Errorf("last words %q", text.String())
				}
			})
		})
	}
}

// TestInterruptibleWaitsForTheNode: the program outwaits the 9 s that a Node may take to stop, so the
// Node's result decides the exit code.
func TestInterruptibleWaitsForTheNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		signals := make(chan os.Signal, 2)
		signals <- syscall.SIGTERM
		var stderr strings.Builder
		code := interruptible(signals, &stderr, func(ctx context.Context) int {
			<-ctx.Done()
			time.Sleep(9 * time.Second)
			return exitOK
		})
		if code != exitOK || stderr.Len() > 0 {
			t.Errorf("code %d with %q, want 0 and silence", code, &stderr)
		}
	})
}

func TestExitCodes(t *testing.T) {
	wrap := func(err error) error { return fmt.Errorf("run agent: %w", err) }
	for _, test := range []struct {
		err  error
		code int
	}{
		{nil, 0},
		{errors.New("disk on fire"), 1},
		{node.ErrStopped, 1},
		{mapwatch.ErrGone, 1},
		{mapwatch.ErrBusy, 1},
		{mapwatch.ErrInUse, 1}, // the agent before this one still captures
		{gossip.ErrAddressInUse, 1},
		{syscall.EADDRNOTAVAIL, 1}, // the address is not up yet
		{syscall.ENOSPC, 1},
		{syscall.ENOMEM, 1},
		{config.Usage(errors.New("flag")), 2},
		{node.ErrConfig, 2},
		{mapwatch.ErrNotFound, 2},
		{mapwatch.ErrNotMap, 2},
		{mapwatch.ErrType, 2},
		{mapwatch.ErrTarget, 2},
		{gossip.ErrDuplicateNode, 2},
		{mapwatch.ErrPermission, 3},
		{mapwatch.ErrUnsupported, 3},
		{syscall.EACCES, 3}, // a port below 1024, for instance
		{errors.Join(mapwatch.ErrPermission, mapwatch.ErrNotFound), 2},
		{errors.Join(errors.New("other"), mapwatch.ErrPermission), 3},
	} {
		err := test.err
		if err != nil {
			err = wrap(wrap(err))
		}
		if code := exitCode(err); code != test.code {
			t.Errorf("exit code of %v is %d, want %d", err, code, test.code)
		}
	}
	if config.Usage(nil) != nil {
		t.Error("usage(nil) is an error")
	}
}

func TestReportOneLineAFault(t *testing.T) {
	var stderr strings.Builder
	err := config.Usage(errors.Join(errors.New("one"), errors.Join(errors.New("two"), errors.New("three"))))
	if code := report(&stderr, err); code != exitUsage {
		t.Errorf("code %d, want 2", code)
	}
	if want := "mapgossip: one\nmapgossip: two\nmapgossip: three\n"; stderr.String() != want {
		t.Errorf("stderr %q, want %q", stderr.String(), want)
	}
}

func TestUnknownCommand(t *testing.T) {
	const all = "there are agent, status, members, maps, get, dump, watch, diff, rehearse, put, delete, load, undo, scan, sync, handover, takeover, standby, remove, merge, leave, keys, report, suggest, profiles, keygen, completion, version; 'mapgossip help' says what they do\n"
	for _, test := range []struct{ word, stderr string }{
		{"agnet", "mapgossip: unknown command \"agnet\": did you mean agent?\n"},
		{"memebrs", "mapgossip: unknown command \"memebrs\": did you mean members?\n"},
		{"stats", "mapgossip: unknown command \"stats\": did you mean status?\n"},
		{"map", "mapgossip: unknown command \"map\": did you mean maps?\n"},
		{"reload", "mapgossip: there is no command reload: run 'systemctl reload mapgossip', or send SIGHUP to the agent\n"},
		{"stop", "mapgossip: there is no command stop: run 'systemctl stop mapgossip'; without systemd, 'mapgossip agent' runs until SIGTERM\n"},
		{"frobnicate", "mapgossip: unknown command \"frobnicate\": " + all},
		{"x", "mapgossip: unknown command \"x\": " + all},
		{"--map", "mapgossip: flag --map comes before any command: write mapgossip COMMAND [flags]; 'mapgossip help' lists the commands\n"},
	} {
		wantResult(t, invoke(t, nil, test.word), result{2, "", test.stderr})
	}
	wantResult(t, invoke(t, nil, "help", "agnet"), result{2, "", "mapgossip: unknown command \"agnet\": did you mean agent?\n"})
	wantResult(t, invoke(t, nil), result{2, "", helpPage("")})
}
