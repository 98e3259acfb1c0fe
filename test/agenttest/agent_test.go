package agenttest

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
)

// recorder is a test whose failure and end the real test controls.
type recorder struct {
	testing.TB
	failed  bool
	output  strings.Builder
	cleanup func()
}

func (r *recorder) Failed() bool                    { return r.failed }
func (r *recorder) Cleanup(f func())                { r.cleanup = f }
func (r *recorder) Logf(format string, args ...any) { fmt.Fprintf(&r.output, format, args...) }

func (r *recorder) Errorf(format string, args ...any) {
	r.failed = true
	r.Logf(format, args...)
}

// startScript starts a stand-in for an agent, and waits until it has logged a line.
func startScript(t *testing.T, line string, stopCode int) (*recorder, *Agent) {
	const script = `trap 'exit $1' TERM; trap 'echo goroutines >&2; exit 2' QUIT; echo "$0" >&2; while sleep 0.05; do :; done`
	r := &recorder{TB: t}
	a := Start(r, Config{Name: "a", Command: Local(exec.Command("sh", "-c", script, line, fmt.Sprint(stopCode)))})
	t.Cleanup(a.Close)
	a.WaitLog(t, line)
	return r, a
}

func TestFailureShowsLogAndStacks(t *testing.T) {
	for _, failed := range []bool{false, true} {
		r, a := startScript(t, "started", 0)
		r.failed = failed
		r.cleanup()
		if shown := strings.Contains(r.output.String(), "started\ngoroutines\n"); shown != failed || !a.Ended() {
			t.Errorf("failed %t: the agent has ended: %t; the test shows %q", failed, a.Ended(), &r.output)
		}
	}
}

func TestStopWantsSuccess(t *testing.T) {
	for code := range 2 {
		r, a := startScript(t, "started", code)
		if a.Stop(r); r.failed != (code != 0) {
			t.Errorf("exit code %d: the test has failed: %t", code, r.failed)
		}
	}
}

func TestFallbackFailsRunWithHooks(t *testing.T) {
	const fallback = `msg="capture by scan" why="not permitted"`
	for _, test := range []struct {
		hooks, line string
		fails       bool
	}{
		{"1", fallback, true},
		{"1", `msg="capture by scan" why="capture mode scan was asked for"`, false},
		{"1", `msg="capture by fexit"`, false},
		{"", fallback, false},
	} {
		t.Setenv(HooksVariable, test.hooks)
		r, _ := startScript(t, test.line, 0)
		if r.cleanup(); r.failed != test.fails {
			t.Errorf("%+v: the test has failed: %t", test, r.failed)
		}
	}
}
