package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/poll"
)

// told removes all queued events, and returns a line for each.
func (e *eventRunner) told() (lines []string) {
	for {
		select {
		case what := <-e.queue:
			lines = append(lines, strings.Join(append([]string{what.Event}, what.names()...), " "))
		default:
			return lines
		}
	}
}

func TestEvents(t *testing.T) {
	e := newEventRunner("/bin/true", slog.New(slog.DiscardHandler), nil)
	is := func(fit bool, members ...string) node.Status { // Each member is written as NODE:STATE.
		s := fake.Well()
		s.Ready, s.Members = fit, s.Members[:1]
		for _, text := range members {
			name, state, _ := strings.Cut(text, ":")
			s.Members = append(s.Members, node.Member{Node: name, Name: text, State: state})
		}
		return s
	}
	for i, step := range []struct {
		s    node.Status
		told []string
	}{
		{is(false, "c:dead", "b:alive"), []string{"joined b"}},
		{is(true, "c:alive", "b:alive", "d:alive"), []string{"joined d", "back c", "fit"}},
		{is(true, "c:suspect", "b:alive", "d:alive"), nil},
		{is(true, "c:dead", "b:dead", "d:left"), []string{"lost b c", "left d"}},
		{is(false, "c:dead", "b:dead", "b:alive", "d:left"), []string{"back b", "unfit"}}, // b has restarted, and is listed twice.
		{is(false, "d:alive"), []string{"left b", "joined d"}},                            // b and c were removed from the cluster.
		{is(false, "c:alive", "d:alive"), []string{"joined c"}},
	} {
		e.observe(step.s)
		if got := e.told(); !slices.Equal(got, step.told) {
			t.Errorf("step %d: %q, want %q", i+1, got, step.told)
		}
	}

	// A full queue loses no state: the next event reports the difference from the last queued state.
	for i := range 3 * maxEvents {
		e.observe(is(i%2 == 0, "d:alive"))
	}
	if got := e.told(); len(got) != maxEvents {
		t.Errorf("%d events wait, want %d", len(got), maxEvents)
	}
	fit := e.fit
	e.observe(is(!fit, "d:dead"))
	if got := e.told(); len(got) != 2 || got[0] != "lost d" {
		t.Errorf("after a full queue: %q", got)
	}

	var many []string
	for i := range maxEventMembers + 1 {
		many = append(many, fmt.Sprintf("n%03d:alive", i))
	}
	if e.observe(is(!fit, many...)); len(e.told()) != 2 {
		t.Error("the members do not fit on two command lines")
	}
}

func TestFailingEventProgramIsFinding(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	board := finding.NewBoard(log)
	e := newEventRunner("", log, board)
	defer e.start()()
	for _, step := range []struct {
		exit     string
		findings int
	}{{"1", 1}, {"0", 0}} {
		e.setProgram(writeFile(t, "#!/bin/sh\nexit "+step.exit, 0o700))
		e.queue <- event{Event: "fit"}
		poll.Eventually(t, patience, "the board follows exit code "+step.exit, func() error {
			if list := board.List(); len(list) != step.findings {
				return fmt.Errorf("the board has %q", list.Lines())
			}
			return nil
		})
	}
}

// manualDeadline is a context whose deadline passes when the test closes passed.
type manualDeadline struct {
	context.Context
	passed chan struct{}
}

func (d manualDeadline) Done() <-chan struct{} { return d.passed }

func (d manualDeadline) Err() error {
	select {
	case <-d.passed:
		return context.DeadlineExceeded
	default:
		return nil
	}
}

// The --on-event program gets the event as arguments and as JSON. The agent sets no variable such as
// MAPGOSSIP_MEMBERS, which the program's own mapgossip commands would read as a flag. A program that
// fails or hangs is reported with its output, and leaves no process behind.
func TestRunEvent(t *testing.T) {
	need.Programs(t, "cat", "sleep", "mv")
	t.Setenv("NOTIFY_SOCKET", "/run/none")
	what := event{Event: "lost", Node: "a", Members: []node.Member{{Node: "b"}, {Node: "c"}}}
	script := func(text string) string { return writeFile(t, "#!/bin/sh\n"+text, 0o700) }

	output, err := runEvent(t.Context(), script(`echo "$@ / $MAPGOSSIP_MEMBERS / $NOTIFY_SOCKET"; cat`), what, patience)
	head, body, _ := strings.Cut(output, "\n")
	var read event
	if fault := json.Unmarshal([]byte(body), &read); err != nil || fault != nil || head != "lost b c /  / " || read.Node != "a" || len(read.Members) != 2 {
		t.Errorf("%q, %v, %v", output, err, fault)
	}
	if output, err = runEvent(t.Context(), script("echo no such host >&2; exit 7"), what, patience); output != "no such host\n" || err == nil || err.Error() != "exit status 7" {
		t.Errorf("%q, %v", output, err)
	}
	if _, err = runEvent(t.Context(), "/nonexistent", what, patience); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("no program: %v", err)
	}
	// The timeout may expire before the program starts, or while it runs.
	if _, err = runEvent(t.Context(), script("exec sleep 1000"), what, 50*time.Millisecond); err == nil || err.Error() != "killed after 50ms" && !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a program that hangs: %v", err)
	}
	for _, wait := range []string{"wait", "exit 0"} { // With "exit 0", the script ends before its child.
		pid := filepath.Join(t.TempDir(), "pid")
		program := script("sleep 1000 & echo waiting; echo $! >" + pid + ".new; mv " + pid + ".new " + pid + "; " + wait)
		limit, ended := manualDeadline{context.Background(), make(chan struct{})}, make(chan struct{})
		go func() {
			defer close(ended)
			output, err = runEvent(limit, program, what, time.Hour)
		}()
		poll.Eventually(t, patience, "the program has started its child", func() error { _, err := os.Stat(pid); return err })
		close(limit.passed)
		<-ended
		if output != "waiting\n" || err == nil || err.Error() != "killed after 1h" {
			t.Errorf("%s: %q, %v", wait, output, err)
		}
		text, _ := os.ReadFile(pid)
		poll.Eventually(t, patience, "its child has ended", func() error {
			state, err := os.ReadFile("/proc/" + strings.TrimSpace(string(text)) + "/stat")
			if err == nil && !strings.Contains(string(state), ") Z ") {
				return fmt.Errorf("it runs: %s", state)
			}
			return nil
		})
	}
}
