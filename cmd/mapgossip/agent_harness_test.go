package main

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/poll"
)

const patience = agenttest.Patience

// process is an agent in a process of its own.
type process struct {
	*agenttest.Agent
	bind    string
	http    api.Endpoint
	command *exec.Cmd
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
	p := &process{bind: freePort(t), http: api.Endpoint{Network: "unix", Address: filepath.Join(t.TempDir(), "s")}}
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	p.command = exec.Command(program, append([]string{"agent", "--node", name, "--bind", p.bind, "--http", p.http.String(),
		"--scan-interval", "50ms", "--sync-interval", "300ms"}, args...)...)
	p.command.Env = programEnv(env...)
	if stderr != nil {
		p.command.Stderr = stderr
	}
	p.Agent = agenttest.Start(t, agenttest.Config{Name: name, Command: agenttest.Local(p.command), HTTP: p.http.String()})
	return p
}

// ask returns a client of the agent.
func (p *process) ask() api.Client { return api.Client{At: []api.Endpoint{p.http}} }

// status asks the agent; an agent that has ended fails the test.
func (p *process) status(t *testing.T) (s node.Status, err error) {
	t.Helper()
	p.WantRunning(t)
	a, err := p.ask().Status(t.Context())
	return a.Value, err
}

// wantStatus waits until holds accepts the status of the agent.
func (p *process) wantStatus(t *testing.T, what string, holds func(node.Status) bool) {
	t.Helper()
	poll.Eventually(t, patience, p.Name+": "+what, func() error {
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

func freePort(t *testing.T) string { return agenttest.FreeAddress(t) }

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
	poll.Eventually(t, patience, what, func() error {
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
