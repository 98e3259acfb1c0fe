package agenttest

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/test/overdue"
	"github.com/mapgossip/mapgossip/test/poll"
)

// Patience is the default limit of a wait. It allows for a busy machine and the race detector, so
// only a fault reaches it.
const Patience = 5 * time.Minute

// stacksLimit limits the wait for an agent that prints its goroutines and ends.
const stacksLimit = time.Minute

// Config describes one run of an agent.
type Config struct {
	Name     string // in the test's messages
	Command  Command
	HTTP     string        // the agent's setting http, for queries: HOST:PORT or unix:PATH
	Patience time.Duration // limits each wait; default: Patience
}

// Agent is an agent that a test has started.
type Agent struct {
	*Process
	Name string

	http     string
	patience time.Duration
	timeout  time.Time // of the test binary, if it has one
}

// Start starts an agent, and kills it when t ends. If t has failed by then, Start shows the agent's
// log with the stacks of its goroutines.
func Start(t testing.TB, c Config) *Agent {
	t.Helper()
	p, err := Launch(c.Command)
	if err != nil {
		t.Fatalf("start agent %s: %v", c.Name, err)
	}
	a := &Agent{Process: p, Name: c.Name, http: c.HTTP, patience: cmp.Or(c.Patience, Patience)}
	if t, is := t.(*testing.T); is {
		a.timeout, _ = t.Deadline()
	}
	t.Cleanup(func() {
		if t.Failed() && !a.Ended() && a.Signal(syscall.SIGQUIT) == nil {
			a.endsWithin(stacksLimit)
		}
		a.Close()
		WantHooks(t, a.Log.String())
		if t.Failed() {
			t.Logf("log of agent %s, PID %d:\n%s", a.Name, a.PID, a.Log)
		}
	})
	return a
}

// limit returns the limit of a wait that begins now. The wait ends before the test binary's timeout,
// which would end the process without the agents' logs.
func (a *Agent) limit() time.Duration {
	if a.timeout.IsZero() {
		return a.patience
	}
	return min(a.patience, time.Until(a.timeout)/2)
}

// Send sends a signal to the agent, which must still run.
func (a *Agent) Send(t testing.TB, s syscall.Signal) {
	t.Helper()
	if err := a.Signal(s); err != nil {
		t.Fatalf("signal agent %s: %v", a.Name, err)
	}
}

// Kill ends the agent like a crash, and waits for its end.
func (a *Agent) Kill(t testing.TB) {
	t.Helper()
	a.Send(t, syscall.SIGKILL)
	a.WaitExit(t)
}

// Stop ends the agent as a service manager does. See [Agent.WantStopped].
func (a *Agent) Stop(t testing.TB) {
	t.Helper()
	a.Send(t, syscall.SIGTERM)
	a.WantStopped(t)
}

// WaitExit waits for the end of the agent, and returns its [ExitCode].
func (a *Agent) WaitExit(t testing.TB) int {
	t.Helper()
	if limit := a.limit(); !a.endsWithin(limit) {
		t.Fatalf("agent %s still runs after %v", a.Name, limit)
	}
	return ExitCode(a.Wait())
}

// WantExit waits for the end of the agent, and demands that exit code.
func (a *Agent) WantExit(t testing.TB, code int) {
	t.Helper()
	if got := a.WaitExit(t); got != code {
		t.Errorf("agent %s: exit code %d (%v), want %d", a.Name, got, a.Wait(), code)
	}
}

// WantStopped waits for the end of an agent that is stopping, and demands exit code 0. It returns
// false for an agent that ran out of time on a starved machine, which package overdue excuses.
func (a *Agent) WantStopped(t testing.TB) (inTime bool) {
	t.Helper()
	if overdue.Excused(a.WaitExit(t), a.Log.String()) {
		t.Logf("agent %s ran out of time while it stopped:\n%s", a.Name, a.Log)
		return false
	}
	a.WantExit(t, 0)
	return true
}

// WantRunning ends the test if the agent has ended.
func (a *Agent) WantRunning(t testing.TB) {
	t.Helper()
	if a.Ended() {
		t.Fatalf("agent %s has ended with code %d", a.Name, ExitCode(a.Wait()))
	}
}

// WaitLog waits until the agent's log contains text.
func (a *Agent) WaitLog(t testing.TB, text string) {
	t.Helper()
	poll.Eventually(t, a.limit(), fmt.Sprintf("agent %s logs %q", a.Name, text), func() error {
		if a.Ended() && !strings.Contains(a.Log.String(), text) {
			t.Fatalf("agent %s has ended with code %d, and has not logged %q", a.Name, ExitCode(a.Wait()), text)
		}
		return poll.Want(strings.Contains(a.Log.String(), text), "its log lacks the text")
	})
}

// WaitReady waits until /readyz answers 200.
func (a *Agent) WaitReady(t testing.TB) {
	t.Helper()
	poll.Eventually(t, a.limit(), "agent "+a.Name+" is ready", func() error {
		a.WantRunning(t)
		return a.Get("/readyz", new(struct{}))
	})
}

// Get decodes the agent's JSON answer for a path. Any status but 200 is an error.
func (a *Agent) Get(path string, answer any) error {
	status, body, err := a.Request(path)
	if err != nil {
		return err
	}
	if status != http.StatusOK {
		return fmt.Errorf("agent %s answers %s with status %d: %s", a.Name, path, status, body)
	}
	return json.Unmarshal(body, answer)
}

// Request returns the agent's answer to a GET request from the agent's own host.
func (a *Agent) Request(path string) (status int, body []byte, err error) {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		if socket, is := strings.CutPrefix(a.http, "unix:"); is {
			return a.command.dial(ctx, "unix", socket)
		}
		return a.command.dial(ctx, "tcp", a.http)
	}
	client := http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}, Timeout: a.limit()}
	response, err := client.Get("http://localhost" + path)
	if err != nil {
		return 0, nil, fmt.Errorf("query agent %s: %w", a.Name, err)
	}
	defer response.Body.Close()
	body, err = io.ReadAll(response.Body)
	return response.StatusCode, body, err
}

// FreeAddress returns a loopback address whose port is free for TCP and UDP. The IP address is a
// random one of 127.0.0.0/8, so that nothing else takes the port before the agent does.
func FreeAddress(t testing.TB) string {
	t.Helper()
	ip := netip.AddrFrom4([4]byte{127, byte(1 + rand.N(254)), byte(rand.N(256)), byte(1 + rand.N(254))})
	for range 20 {
		tcp, err := net.Listen("tcp", netip.AddrPortFrom(ip, 0).String())
		if err != nil {
			t.Fatal(err)
		}
		udp, err := net.ListenPacket("udp", tcp.Addr().String())
		tcp.Close()
		if err == nil {
			udp.Close()
			return tcp.Addr().String()
		}
	}
	t.Fatal("no port is free for both TCP and UDP")
	return ""
}

// Keyring returns the path of a new keyring. All such files have the same key.
func Keyring(t testing.TB) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "keyring")
	if err := os.WriteFile(path, []byte(KeyLine), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// KeyLine is the content of a test's keyring.
const KeyLine = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=\n"
