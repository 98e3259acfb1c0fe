package agent

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/stall"
	"github.com/mapgossip/mapgossip/node"
)

const (
	// After eventLimit the program of --on-event is killed, with its process group.
	eventLimit = 30 * time.Second
	// While maxEvents wait for the program, no further one is made. The next one says what has
	// changed since the last.
	maxEvents = 64
	// An event has at most maxEventMembers members, so that their names fit on a command line.
	maxEventMembers = 100
	// The log has the last maxEventOutput bytes of what a program wrote that failed.
	maxEventOutput = 2 << 10
)

// event is what the program of --on-event reads. The JSON names are a contract.
type event struct {
	Event   string        `json:"event"` // joined, left, lost or back: members; fit or unfit: this host
	Time    time.Time     `json:"time"`
	Node    string        `json:"node"` // this member
	Cluster string        `json:"cluster"`
	Members []node.Member `json:"members"` // to which it happened; none for fit and unfit
	Reasons []string      `json:"reasons"` // why this host is unfit
}

func (e event) names() (names []string) {
	for _, m := range e.Members {
		names = append(names, m.Node)
	}
	return names
}

// events compares the node's states, and runs a program for what has changed: one at a time, in
// order.
type events struct {
	log   *slog.Logger
	queue chan event
	disk  stall.Gate // of the program

	mu      sync.Mutex
	program string            // empty: none
	state   map[string]string // alive, dead or left, by node ID: what the events so far say
	fit     bool
}

func newEvents(program string, log *slog.Logger) *events {
	return &events{program: program, log: log, queue: make(chan event, maxEvents), state: make(map[string]string)}
}

// use changes the program.
func (e *events) use(program string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.program = program
}

// see makes events of what is different in s. It does not block.
func (e *events) see(s node.Status) {
	e.mu.Lock()
	defer e.mu.Unlock()
	now := make(map[string]node.Member) // the living run of an agent, where a node ID has several
	for _, m := range s.Members {
		if known, twice := now[m.Node]; !m.Self && (!twice || known.State != "alive") {
			now[m.Node] = m
		}
	}
	happened := make(map[string][]node.Member)
	for name, m := range now {
		if what := transition(e.state[name], m.State); what != "" {
			happened[what] = append(happened[what], m)
		}
	}
	for name, state := range e.state {
		if _, known := now[name]; !known && state == "alive" {
			happened["left"] = append(happened["left"], node.Member{Node: name, State: "left"})
		} else if !known {
			delete(e.state, name)
		}
	}
	for name, m := range now {
		if e.state[name] == "" && (m.State == "dead" || m.State == "left") {
			e.state[name] = m.State // it was gone before this agent started
		}
	}
	for _, what := range []string{"lost", "left", "joined", "back"} {
		slices.SortFunc(happened[what], func(a, b node.Member) int { return strings.Compare(a.Node, b.Node) })
		for members := range slices.Chunk(happened[what], maxEventMembers) {
			if e.put(event{Event: what, Members: members, Reasons: []string{}}, s) {
				for _, m := range members {
					e.state[m.Node] = m.State
				}
			}
		}
	}
	if fit, reasons := api.Fit(s); fit != e.fit {
		what := "unfit"
		if fit {
			what = "fit"
		}
		if e.put(event{Event: what, Members: []node.Member{}, Reasons: reasons}, s) {
			e.fit = fit
		}
	}
}

// transition returns the event of a member that was in one state and is in another one, or "".
// A suspect one may still answer.
func transition(from, to string) string {
	switch {
	case to == "alive" && from == "dead":
		return "back"
	case to == "alive" && from != "alive":
		return "joined"
	case to == "dead" && from == "alive":
		return "lost"
	case to == "left" && from == "alive":
		return "left"
	}
	return ""
}

// put reports whether there was room for an event, or no program wants it.
func (e *events) put(what event, s node.Status) bool {
	if e.program == "" {
		return true
	}
	what.Time, what.Node, what.Cluster = time.Now().UTC(), s.Node, s.Cluster
	select {
	case e.queue <- what:
		return true
	default:
		return false
	}
}

// start runs the program for each event until end is called.
func (e *events) start() (end func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { e.run(ctx) })
	return func() { cancel(); running.Wait() }
}

// run runs the program for each event until ctx ends. Then it kills the program.
func (e *events) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case what := <-e.queue:
			e.mu.Lock()
			program := e.program
			e.mu.Unlock()
			if program == "" {
				continue
			}
			log := e.log.With("program", program, "event", what.Event, "members", strings.Join(what.names(), " "))
			if err := e.preload(ctx, program); err != nil {
				log.Warn("the program of --on-event failed", "error", err)
			} else if output, err := runEvent(ctx, program, what, eventLimit); err != nil {
				log.Warn("the program of --on-event failed", "error", err, "output", output)
			} else {
				log.Debug("event told")
			}
		}
	}
}

// preload reads the start of the program, and returns an error if its disk stalls. Go starts a program
// by vfork(2), which the garbage collector cannot interrupt: an execve(2) that waits for a disk would
// stop all goroutines, while a read stops only its own.
func (e *events) preload(ctx context.Context, program string) error {
	ctx, cancel := context.WithTimeoutCause(ctx, eventLimit, fmt.Errorf("the program was not read within %v: check its disk", eventLimit))
	defer cancel()
	return e.disk.Do(ctx, func() error {
		if file, err := os.Open(program); err == nil { // Starting the program reports the errors that matter.
			defer file.Close()
			_, _ = io.CopyN(io.Discard, file, int64(os.Getpagesize())+1)
		}
		return nil
	})
}

// runEvent runs a program and returns the end of its output. It waits until all processes that
// the program leaves behind have closed it, and kills them after limit.
func runEvent(ctx context.Context, program string, what event, limit time.Duration) (output string, err error) {
	text, err := json.Marshal(what)
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	c := exec.CommandContext(ctx, program, append([]string{what.Event}, what.names()...)...)
	c.Env = eventEnvironment(os.Environ())
	c.Stdin = bytes.NewReader(append(text, '\n'))
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	c.Cancel = func() error { return unix.Kill(-c.Process.Pid, unix.SIGKILL) }
	c.WaitDelay = time.Second
	reader, writer, err := os.Pipe()
	if err != nil {
		return "", err
	}
	defer reader.Close()
	c.Stdout, c.Stderr = writer, writer
	err = c.Start()
	writer.Close()
	if err != nil {
		return "", err
	}
	// One that has left the group can keep the pipe open.
	stop := context.AfterFunc(ctx, func() { _ = reader.SetReadDeadline(time.Now().Add(c.WaitDelay)) })
	defer stop()
	var end tail
	_, _ = io.Copy(&end, reader) // the program's exit code counts
	err = c.Wait()
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		err = fmt.Errorf("killed after %s", api.Rounded(limit))
	}
	return string(end), err
}

// eventEnvironment leaves out what a service manager told the agent alone.
func eventEnvironment(env []string) []string {
	return slices.DeleteFunc(slices.Clone(env), func(line string) bool {
		name, _, _ := strings.Cut(line, "=")
		return slices.Contains([]string{"NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"}, name)
	})
}

// tail keeps the last maxEventOutput bytes that are written to it.
type tail []byte

func (t *tail) Write(p []byte) (int, error) {
	*t = append(*t, p[max(0, len(p)-maxEventOutput):]...)
	*t = slices.Clone((*t)[max(0, len(*t)-maxEventOutput):])
	return len(p), nil
}
