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

	"github.com/mapgossip/mapgossip/internal/stall"
	"github.com/mapgossip/mapgossip/node"
)

const (
	notifyInterval = 2 * time.Second        // between checks of the node, at most
	notifyAtStart  = 100 * time.Millisecond // until the node answers for the first time
	lookLimit      = 10 * time.Second       // for the node to answer, without a watchdog
)

// supervisor reports to a service manager how the agent is, in the protocol of
// sd_notify(3). Without a manager (NOTIFY_SOCKET) it does nothing.
type supervisor struct {
	send     func(state string) error
	watchdog time.Duration // the manager kills an agent that is silent for so long; 0: never
	log      *slog.Logger

	// rest is Node.UntilBeat; nil: checks of the node come at moments of their own.
	rest func(time.Duration) time.Duration

	// mu keeps other messages out between RELOADING and its end.
	mu     sync.Mutex
	ready  bool
	last   string // status sent last
	broken bool   // the last message failed, and the log says why
}

// notifySocket sends each Write to the service manager. It blocks while the manager's queue is full.
type notifySocket struct{}

func (notifySocket) Write(state []byte) (int, error) {
	_, err := daemon.SdNotify(false, string(state))
	return len(state), err
}

// systemdSupervisor reports to the service manager that started the process. A stalled manager gets
// its messages later. Call flush before the process exits.
func systemdSupervisor(log *slog.Logger) (s *supervisor, flush func()) {
	socket := stall.NewWriter(notifySocket{})
	s = &supervisor{log: log, send: func(state string) error {
		_, err := socket.Write([]byte(state))
		return err
	}}
	var err error
	if s.watchdog, err = daemon.SdWatchdogEnabled(false); err != nil {
		log.Warn("cannot feed the service manager's watchdog", "error", err)
	}
	return s, socket.Flush
}

// watch reports how the node is, and its stop when ctx ends, until the returned function
// is called. READY means that the node answers, not that its maps hold what the cluster
// knows: a member without its seeds works, and the manager must not kill it. watch feeds
// the watchdog only while the node answers.
func (s *supervisor) watch(ctx context.Context, look func(context.Context) (node.Status, error)) (end func()) {
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	every, patience := notifyInterval, lookLimit
	if s.watchdog > 0 { // leave half of its time for an answer
		every, patience = min(every, s.watchdog/4), min(patience, s.watchdog/2)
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
			limited, cancel := context.WithTimeout(running, patience)
			status, err := look(limited)
			cancel()
			wait := every
			if err == nil {
				s.alive(stopping != nil, statusLine(status))
			} else if !s.isReady() {
				wait = min(every, notifyAtStart)
			}
			if s.rest != nil {
				wait = s.rest(wait)
			}
			again.Reset(wait)
		}
	})
	return func() { stop(); watching.Wait() }
}

// alive reports an answer of the node. stays is false once the agent is stopping.
func (s *supervisor) alive(stays bool, line string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var states []string
	if stays {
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

func (s *supervisor) isReady() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ready
}

func (s *supervisor) stopping() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sendLocked(daemon.SdNotifyStopping, "STATUS=leaving the cluster")
}

// reloading calls reload between the two messages that Type=notify-reload expects.
func (s *supervisor) reloading(reload func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.ready { // the end of a reload is READY, which would be too early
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

func (s *supervisor) sendLocked(states ...string) {
	err := s.send(strings.Join(states, "\n"))
	if err != nil && !s.broken {
		s.log.Warn("cannot report to the service manager", "error", err)
	}
	s.broken = err != nil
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
	if !s.Healthy {
		text += "; needs a human: " + strings.Join(s.Unhealthy, "; ")
	}
	return strings.Join(strings.Fields(text), " ") // on one line: a line end begins another message
}
