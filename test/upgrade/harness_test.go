package upgrade

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/poll"
	"github.com/mapgossip/mapgossip/test/seed"
)

const (
	patience = agenttest.Patience
	ownKeys  = 500     // of each map, that one host's program writes
	common   = 1 << 20 // the first key that several hosts write
)

// counts is the map whose values are counters.
const counts = "counts"

// cluster is some hosts, and what their maps have to hold in the end.
type cluster struct {
	t       *testing.T
	bpf     string
	maps    []string
	options map[string]string // by map: its options in YAML, with commas between them
	hosts   []*host
	want    map[string]map[uint32]uint64 // by map: the keys from common on, and the counter
}

// newCluster returns a cluster whose hosts will have these maps.
func newCluster(t *testing.T, maps ...string) *cluster {
	t.Helper()
	c := &cluster{t: t, bpf: need.BPFFS(t), maps: maps, want: make(map[string]map[uint32]uint64),
		options: map[string]string{counts: `fields: {"value[0:8]": count}`}}
	for _, name := range maps {
		c.want[name] = make(map[uint32]uint64)
	}
	return c
}

// plainMaps returns the maps without counters.
func (c *cluster) plainMaps() []string {
	return slices.DeleteFunc(slices.Clone(c.maps), func(name string) bool { return name == counts })
}

func (c *cluster) put(h *host, name string, key uint32, value uint64) {
	c.t.Helper()
	if err := h.kernel[name].Put(key, value); err != nil {
		c.t.Fatal(err)
	}
	c.want[name][key] = value
}

// count adds to the counter. No other host may do so until all have the sum.
func (c *cluster) count(h *host, n uint64) {
	c.t.Helper()
	var has uint64
	if err := h.kernel[counts].Lookup(uint32(common), &has); err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
		c.t.Fatal(err)
	}
	if err := h.kernel[counts].Put(uint32(common), has+n); err != nil {
		c.t.Fatal(err)
	}
	c.want[counts][common] += n
}

// exchange waits until all agents are ready and see each other, and until each host has what the
// others write, and the sum of the counter.
func (c *cluster) exchange() {
	c.t.Helper()
	began := time.Now()
	for _, h := range c.hosts {
		h.wantMembers(len(c.hosts))
	}
	met := time.Since(began)
	defer func() {
		c.t.Logf("%d members met after %v, and exchanged entries after %v", len(c.hosts), met, time.Since(began))
	}()
	for _, from := range c.hosts {
		from.greeting++
		for _, name := range c.plainMaps() {
			if err := from.kernel[name].Put(from.first, from.greeting); err != nil {
				c.t.Fatal(err)
			}
		}
	}
	for _, to := range c.hosts {
		for _, from := range c.hosts {
			for _, name := range c.plainMaps() {
				to.wants(name, from.first, from.greeting, "a write on "+from.name)
			}
		}
		for _, name := range c.maps {
			for key, value := range c.want[name] {
				to.wants(name, key, value, "the last write")
			}
		}
	}
}

// host is some kernel maps, the program that writes them and the agent that replicates them.
type host struct {
	*cluster
	name     string
	first    uint32 // of the keys that only this host writes; its value is greeting
	greeting uint64
	address  string
	dir      string // state and socket of the agent
	kernel   map[string]*ebpf.Map
	content  map[string]map[uint32]uint64 // the last writes of the program
	agent    *agenttest.Agent
}

func (c *cluster) add(name string) *host {
	c.t.Helper()
	h := &host{cluster: c, name: name, first: uint32(len(c.hosts) * 2 * ownKeys), address: agenttest.FreeAddress(c.t), dir: c.t.TempDir(),
		kernel: make(map[string]*ebpf.Map), content: make(map[string]map[uint32]uint64)}
	for _, m := range c.maps {
		kernel, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: 4, ValueSize: 8, MaxEntries: 8192})
		if err != nil {
			c.t.Fatal(err)
		}
		c.t.Cleanup(func() { _ = kernel.Close() })
		if err := kernel.Pin(h.pin(m)); err != nil {
			c.t.Fatal(err)
		}
		h.kernel[m], h.content[m] = kernel, make(map[uint32]uint64)
	}
	c.hosts = append(c.hosts, h)
	return h
}

func (h *host) pin(mapName string) string { return filepath.Join(h.bpf, h.name+"-"+mapName) }

func (h *host) start(program string, seed *host) {
	h.t.Helper()
	text := "maps:\n"
	for _, m := range h.maps {
		text += fmt.Sprintf("  - {name: %s, target: %q, %s}\n", m, h.pin(m), h.options[m])
	}
	file := filepath.Join(h.dir, "config.yaml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		h.t.Fatal(err)
	}
	command := exec.Command(program, "agent", "--config", file, "--bind", h.address, "--join", seed.address,
		"--state-dir", filepath.Join(h.dir, "state"), "--scan-interval", "200ms", "--sync-interval", "1s")
	h.agent = startAgent(h.t, h.name, "unix:"+h.socket(), command)
}

// startAgent completes an agent's command with its name, its key, its HTTP endpoint and the capture
// mode of this run, and starts it.
func startAgent(t *testing.T, name, http string, command *exec.Cmd) *agenttest.Agent {
	t.Helper()
	command.Args = append(command.Args, "--node", name, "--keyring", agenttest.Keyring(t), "--http", http, "--capture", agenttest.Capture())
	command.Env = []string{}
	return agenttest.Start(t, agenttest.Config{Name: name, Command: agenttest.Local(command), HTTP: http})
}

// stop ends the host's agent. On a busy machine, an agent can miss its limit of 9 s to stop.
// It then ends as if it was killed, which must lose nothing either.
func (h *host) stop(signal syscall.Signal) {
	h.t.Helper()
	if signal == syscall.SIGKILL {
		h.agent.Kill(h.t)
	} else {
		h.agent.Stop(h.t)
	}
}

func (h *host) socket() string { return filepath.Join(h.dir, "http") }

// wantMembers waits until the agent is ready and sees so many living members.
func (h *host) wantMembers(n int) {
	h.t.Helper()
	poll.Eventually(h.t, patience, "the agent on "+h.name+" is ready", func() error {
		h.agent.WantRunning(h.t)
		var answer struct {
			Members []struct{ Node, State string }
		}
		if err := errors.Join(h.agent.Get("/readyz", new(struct{})), h.agent.Get("/v1/members", &answer)); err != nil {
			return err
		}
		alive := 0
		for _, m := range answer.Members {
			if m.State == "alive" {
				alive++
			}
		}
		if alive != n {
			return fmt.Errorf("%d members are alive: %v", alive, answer.Members)
		}
		return nil
	})
}

// write changes the keys of this host until ctx ends.
func (h *host) write(ctx context.Context) {
	pause := time.NewTicker(5 * time.Millisecond)
	defer pause.Stop()
	keys := rand.New(rand.NewPCG(seed.Base(), uint64(h.first)))
	for n := uint64(1); ctx.Err() == nil; n++ {
		name := h.maps[n%2]
		kernel, content := h.kernel[name], h.content[name]
		key := h.first + 1 + keys.Uint32N(ownKeys)
		var err error
		if _, ok := content[key]; ok && n%10 < 2 {
			err = kernel.Delete(key)
			delete(content, key)
		} else {
			err = kernel.Put(key, n)
			content[key] = n
		}
		if err != nil {
			h.t.Errorf("write to %s on %s: %v", name, h.name, err)
			return
		}
		<-pause.C
	}
}

func (h *host) wants(mapName string, key uint32, value uint64, what string) {
	h.t.Helper()
	poll.Eventually(h.t, patience, fmt.Sprintf("%s to key %d of map %s reaches %s", what, key, mapName, h.name), func() error {
		var got uint64
		if err := h.kernel[mapName].Lookup(key, &got); err != nil || got != value {
			return fmt.Errorf("%d (%v), want %d", got, err, value)
		}
		return nil
	})
}

// holds compares what a map holds, but for greetings, with want.
func (h *host) holds(mapName string, want map[uint32]uint64) error {
	var key uint32
	var value uint64
	found := 0
	entries := h.kernel[mapName].Iterate()
	for entries.Next(&key, &value) {
		if key < common && key%(2*ownKeys) == 0 {
			continue
		}
		found++
		if w, ok := want[key]; !ok || w != value {
			return fmt.Errorf("key %d holds %d, want %d (%v)", key, value, w, ok)
		}
	}
	if err := entries.Err(); err != nil {
		return err
	}
	if found != len(want) {
		return fmt.Errorf("%d keys, want %d", found, len(want))
	}
	return nil
}

func TestMain(m *testing.M) { agenttest.Main(m) }
