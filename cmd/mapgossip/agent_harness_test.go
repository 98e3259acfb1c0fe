package main

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/overdue"
)

// patience limits each wait. What a test waits for takes a second or two, but the machine
// may be busy, and the race detector is slow.
const patience = 5 * time.Minute

// stacksWait limits the wait for an agent that prints its goroutines and ends.
const stacksWait = time.Minute

// eventually polls until holds returns nil. After patience it fails the test with the
// last error.
func eventually(t *testing.T, what string, holds func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	again := time.NewTicker(20 * time.Millisecond)
	defer again.Stop()
	for {
		err := holds()
		if err == nil {
			return
		}
		select {
		case <-again.C:
		case <-ctx.Done():
			t.Fatalf("%s: still not after %s: %v", what, patience, err)
		}
	}
}

// transcript collects what a process writes. It can be read while the process runs.
type transcript struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (tr *transcript) Write(p []byte) (int, error) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return tr.text.Write(p)
}

func (tr *transcript) String() string {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return tr.text.String()
}

// process is an agent in a process of its own.
type process struct {
	name    string
	bind    string
	http    api.Endpoint
	command *exec.Cmd
	log     transcript
	ended   chan struct{}
}

// startAgent starts an agent with that node ID on a free loopback port and short
// intervals. The end of the test kills it, if it still runs.
func startAgent(t *testing.T, name string, args ...string) *process {
	t.Helper()
	return startAgentIn(t, nil, name, args...)
}

// startAgentIn is startAgent with more environment variables.
func startAgentIn(t *testing.T, env []string, name string, args ...string) *process {
	t.Helper()
	return startAgentLogging(t, nil, env, name, args...)
}

// startAgentLogging is startAgentIn with a log that goes to stderr, unless that is nil.
func startAgentLogging(t *testing.T, stderr *os.File, env []string, name string, args ...string) *process {
	t.Helper()
	p := &process{name: name, bind: freePort(t), http: api.Endpoint{Network: "unix", Address: filepath.Join(t.TempDir(), "s")}, ended: make(chan struct{})}
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	p.command = exec.Command(program, append([]string{"agent", "--node", name, "--bind", p.bind, "--http", p.http.String(),
		"--scan-interval", "50ms", "--sync-interval", "300ms"}, args...)...)
	p.command.Env = append([]string{asProgram + "=1"}, env...)
	p.command.Stderr = &p.log
	if stderr != nil {
		p.command.Stderr = stderr
	}
	if err := need.Start(t, p.command); err != nil {
		t.Fatal(err)
	}
	go func() {
		defer close(p.ended)
		_ = p.command.Wait() // exitCode reads what it says
	}()
	t.Cleanup(func() {
		if t.Failed() {
			_ = p.command.Process.Signal(syscall.SIGQUIT) // prints its goroutines and ends
			select {
			case <-p.ended:
			case <-time.After(stacksWait):
			}
		}
		_ = p.command.Process.Kill()
		<-p.ended
		if t.Failed() {
			t.Logf("log of %s:\n%s", name, p.log.String())
		}
	})
	return p
}

// signal sends a signal to a running agent.
func (p *process) signal(t *testing.T, s syscall.Signal) {
	t.Helper()
	if err := p.command.Process.Signal(s); err != nil {
		t.Fatalf("signal %s: %v", p.name, err)
	}
}

// wantLog waits until the log of the agent contains text.
func (p *process) wantLog(t *testing.T, text string) {
	t.Helper()
	eventually(t, p.name, func() error {
		if !strings.Contains(p.log.String(), text) {
			return fmt.Errorf("its log does not say %q", text)
		}
		return nil
	})
}

// exitCode waits for the end of the agent.
func (p *process) exitCode(t *testing.T) int {
	t.Helper()
	select {
	case <-p.ended:
	case <-time.After(patience):
		t.Fatalf("%s still runs after %s", p.name, patience)
	}
	return p.command.ProcessState.ExitCode()
}

// wantExit waits for the end of the agent with that code.
func (p *process) wantExit(t *testing.T, code int) {
	t.Helper()
	if got := p.exitCode(t); got != code {
		t.Errorf("%s: exit code %d, want %d; last words:\n%s", p.name, got, code, lastLine(p.log.String()))
	}
}

// wantStopped waits for the end of an agent that was told to stop. It reports whether the agent had
// the time to stop in order: on a starved machine, it may not.
func (p *process) wantStopped(t *testing.T) (inTime bool) {
	t.Helper()
	if overdue.Excused(p.exitCode(t), p.log.String()) {
		t.Logf("%s ran out of time while it stopped:\n%s", p.name, p.log.String())
		return false
	}
	p.wantExit(t, exitOK)
	return true
}

// ask returns a client of the agent.
func (p *process) ask() api.Client { return api.Client{At: []api.Endpoint{p.http}} }

// status asks the agent; an agent that has ended fails the test.
func (p *process) status(t *testing.T) (s node.Status, err error) {
	t.Helper()
	select {
	case <-p.ended:
		t.Fatalf("%s has ended with code %d", p.name, p.command.ProcessState.ExitCode())
	default:
	}
	a, err := p.ask().Status(t.Context())
	return a.Value.Status, err
}

// wantStatus waits until holds accepts the status of the agent.
func (p *process) wantStatus(t *testing.T, what string, holds func(node.Status) bool) {
	t.Helper()
	eventually(t, p.name+": "+what, func() error {
		s, err := p.status(t)
		if err == nil && !holds(s) {
			err = fmt.Errorf("status is %+v", s)
		}
		return err
	})
}

// states returns the state of each member by node ID.
func states(s node.Status) map[string]string {
	found := make(map[string]string)
	for _, m := range s.Members {
		found[m.Node] = m.State
	}
	return found
}

// freePort returns a loopback address whose port is free for TCP and UDP. All of
// 127.0.0.0/8 belongs to this host: with an address of its own, nothing else takes the
// port before the agent does.
func freePort(t *testing.T) string {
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

// pinMap creates a hash map of 4-byte keys and pins it.
func pinMap(t *testing.T, path string, valueBytes uint32) *ebpf.Map {
	t.Helper()
	return pinSpec(t, path, &ebpf.MapSpec{Type: ebpf.Hash, KeySize: 4, ValueSize: valueBytes, MaxEntries: 1024})
}

func pinSpec(t *testing.T, path string, spec *ebpf.MapSpec) *ebpf.Map {
	t.Helper()
	m, err := ebpf.NewMap(spec)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.Close() })
	if err := m.Pin(path); err != nil {
		t.Fatal(err)
	}
	return m
}

// wantContent waits until the kernel map holds exactly that.
func wantContent(t *testing.T, what string, m *ebpf.Map, want map[uint32]uint64) {
	t.Helper()
	eventually(t, what, func() error {
		var key uint32
		var value uint64
		got := make(map[uint32]uint64)
		entries := m.Iterate()
		for entries.Next(&key, &value) {
			got[key] = value
		}
		if err := entries.Err(); err != nil {
			return err
		}
		for k, v := range want {
			if g, ok := got[k]; !ok || g != v {
				return fmt.Errorf("key %d holds %d (%v), want %d; %d keys", k, g, ok, v, len(got))
			}
		}
		if len(got) != len(want) {
			return fmt.Errorf("%d keys, want %d", len(got), len(want))
		}
		return nil
	})
}

func lastLine(text string) string {
	lines := bytes.Split(bytes.TrimSpace([]byte(text)), []byte("\n"))
	return string(lines[len(lines)-1])
}
