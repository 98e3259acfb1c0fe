package agent

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/internal/sched/stall"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
)

const (
	notifyInterval  = 2 * time.Second        // notifyInterval is the usual pause between two polls of the node's status.
	startupInterval = 100 * time.Millisecond // startupInterval is the pause between polls until the node first answers.
	pollTimeout     = 10 * time.Second       // pollTimeout limits the wait for the node's status. A watchdog may shorten it.
)

// notifier reports the agent's state to the service manager by sd_notify(3). It does nothing if
// NOTIFY_SOCKET is not set.
type notifier struct {
	send     func(state string) error
	watchdog time.Duration // watchdog is how long the manager tolerates silence before it kills the agent, or 0.
	log      *slog.Logger
	board    *finding.Board

	// align, if not nil, adjusts a pause to end at the node's next periodic wakeup, so that an idle process
	// wakes less often.
	align func(time.Duration) time.Duration

	// relaxed, if not nil, reports whether the status may be polled less often in a large cluster. That is so unless an
	// --on-event program depends on the polls.
	relaxed func() bool

	// mu guards the fields below. It is held during a reload, so that no message comes between RELOADING and
	// READY.
	mu    sync.Mutex
	ready bool
	last  string // last is the most recently sent status line.
}

// notifySocket sends each Write to the service manager. It blocks while the manager's queue is full.
type notifySocket struct{}

func (notifySocket) Write(state []byte) (int, error) {
	_, err := daemon.SdNotify(false, string(state))
	return len(state), err
}

// newNotifier returns a notifier for the service manager that started the process. Messages are queued
// while the manager stalls. Call flush before the process exits.
func newNotifier(log *slog.Logger, board *finding.Board) (s *notifier, flush func()) {
	socket := stall.NewWriter(notifySocket{})
	s = &notifier{log: log, board: board, send: func(state string) error {
		_, err := socket.Write([]byte(state))
		return err
	}}
	var err error
	if s.watchdog, err = daemon.SdWatchdogEnabled(false); err != nil {
		f := status.Finding{Code: status.CodeWatchdog, Evidence: "cannot feed the service manager's watchdog", Remedy: "correct WATCHDOG_USEC and WATCHDOG_PID, and restart the agent"}
		board.Set(f, "error", err)
	}
	return s, socket.Flush
}

// watch polls the node's status and reports it, until end is called. It feeds the watchdog only while the
// node answers, and sends STOPPING when ctx ends. READY means that the node answers, not that it is in
// sync: the manager must not kill a member whose seeds are down.
func (s *notifier) watch(ctx context.Context, poll func(context.Context) (node.Status, error)) (end func()) {
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	every, timeout := notifyInterval, pollTimeout
	if s.watchdog > 0 { // A pause and a poll together must be shorter than the watchdog's period.
		every, timeout = min(every, s.watchdog/4), min(timeout, s.watchdog/2)
	}
	var watching sync.WaitGroup
	watching.Go(func() {
		again := time.NewTimer(0)
		defer again.Stop()
		stopping := ctx.Done()
		for {
			select {
			case <-again.C:
			case <-stopping:
				stopping = nil
				s.stopping()
				continue
			case <-running.Done():
				if stopping != nil && ctx.Err() != nil {
					s.stopping()
				}
				return
			}
			limited, cancel := context.WithTimeout(running, timeout)
			status, err := poll(limited)
			cancel()
			wait := every
			if err == nil {
				s.alive(stopping != nil, statusLine(status))
				wait = s.stretch(every, len(status.Members))
			} else if !s.isReady() {
				wait = min(every, startupInterval)
			}
			if s.align != nil {
				wait = s.align(wait)
			}
			again.Reset(wait)
		}
	})
	return func() { stop(); watching.Wait() }
}

// stretch lengthens the pause between two polls in a large cluster, because the cost of a status grows with the members.
func (s *notifier) stretch(pause time.Duration, members int) time.Duration {
	const smallCluster, membersPerPause = 32, 16
	if members <= smallCluster || s.relaxed == nil || !s.relaxed() {
		return pause
	}
	pause *= time.Duration(members / membersPerPause)
	if s.watchdog > 0 {
		return min(pause, s.watchdog/4)
	}
	return pause
}

// alive feeds the watchdog after a successful poll. While running is true, it also sends the first READY
// and each new status line.
func (s *notifier) alive(running bool, line string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var states []string
	if running {
		if !s.ready {
			s.ready = true
			states = append(states, daemon.SdNotifyReady)
		}
		if line != s.last {
			s.last = line
			states = append(states, "STATUS="+line)
		}
	}
	if s.watchdog > 0 {
		states = append(states, daemon.SdNotifyWatchdog)
	}
	if len(states) > 0 {
		s.sendLocked(states...)
	}
}

func (s *notifier) isReady() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ready
}

func (s *notifier) stopping() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sendLocked(daemon.SdNotifyStopping, "STATUS=leaving the cluster")
}

// reloading calls reload between the two messages that Type=notify-reload expects.
func (s *notifier) reloading(reload func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.ready { // A reload ends with READY, which must not be sent before the node has answered.
		reload()
		return
	}
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		s.log.Warn("cannot read the monotonic clock", "error", err)
	}
	s.sendLocked(daemon.SdNotifyReloading, fmt.Sprintf("MONOTONIC_USEC=%d", now.Nano()/1000))
	reload()
	s.sendLocked(daemon.SdNotifyReady)
}

func (s *notifier) sendLocked(states ...string) {
	err := s.send(strings.Join(states, "\n"))
	if err == nil {
		s.board.Clear(status.CodeServiceManager, "")
		return
	}
	f := status.Finding{Code: status.CodeServiceManager, Evidence: "cannot report to the service manager", Remedy: "check that the agent can write to the socket in NOTIFY_SOCKET"}
	s.board.Set(f, "error", err)
}

// statusLine returns the line that 'systemctl status' shows.
func statusLine(s node.Status) string {
	alive := 0
	for _, m := range s.Members {
		if !m.Self && m.State == "alive" {
			alive++
		}
	}
	members := fmt.Sprintf("%d other members", alive)
	switch alive {
	case 0:
		members = "no other member running"
	case 1:
		members = "1 other member"
	}
	text := "in sync, with " + members
	switch {
	case !s.Ready:
		text = "not ready: " + strings.Join(s.NotReady, "; ")
	case !s.InSync:
		text = "not in sync, " + members + ": 'mapgossip status' says with whom not"
	}
	if fit, reasons := finding.DemandFor(nil).MetBy(s); s.InSync && !fit { // The other texts already report a fault.
		text += "; not fit: " + strings.Join(reasons, "; ")
	}
	if !s.Healthy {
		text += "; needs a human: " + strings.Join(s.Unhealthy, "; ")
	}
	return strings.Join(strings.Fields(text), " ") // A line break would start another sd_notify message.
}
