//go:build e2e

package combinations

import (
	"context"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
)

var otherAgent = flag.String("agent", "", "the `path` of a mapgossip to test in place of this source tree's")

// These are the hosts. Host c joins late.
const (
	a = iota
	b
	c
	hostCount
)

// names is the number of interfaces, and of rows, that each host numbers in its own way.
const names = 3

// host has its own uptime, network namespace, BPF file system and disk.
type host struct {
	t                         *testing.T
	id                        int
	program, disk, pins, path string // The path leads to the network namespace.
	agent                     *agenttest.Agent
	client                    http.Client

	mu     sync.Mutex
	status status.Status // All cells share one answer, because it describes all maps.
	readAt time.Time
}

// newHosts returns hosts on one bridge, whose agents do not run yet.
func newHosts(t *testing.T) (hosts [hostCount]*host) {
	need.Root(t)
	need.Programs(t, "ip", "nsenter", "unshare")
	program := *otherAgent
	if program == "" {
		program = agenttest.Program(t)
	}
	for id := range hosts {
		disk, err := os.MkdirTemp("", "mapgossip-cells-") // t.TempDir is too long for the path of a socket.
		must(t, err)
		t.Cleanup(func() { os.RemoveAll(disk) })
		h := &host{t: t, id: id, program: program, disk: disk, pins: need.BPFFS(t), path: newNetwork(t)}
		h.client.Transport = &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", disk+"/http")
		}, MaxConnsPerHost: 8, MaxIdleConnsPerHost: 8}
		hosts[id] = h
		if id == a {
			h.ip("link add lan type bridge")
		} else {
			hosts[a].ip("link add to%[1]d type veth peer name lan netns %[2]s\nlink set to%[1]d master lan up", id, h.path)
		}
		h.ip("address add 10.0.0.%d/24 dev lan\nlink set lan up\nlink set lo up", id+1)
		h.addNames()
	}
	return hosts
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newNetwork returns the path of a new network namespace.
func newNetwork(t *testing.T) string {
	var file *os.File
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // The thread ends with the goroutine.
		err := unix.Unshare(unix.CLONE_NEWNET)
		if err == nil {
			file, err = os.Open("/proc/thread-self/ns/net")
		}
		done <- err
	}()
	must(t, <-done)
	t.Cleanup(func() { file.Close() })
	return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), file.Fd())
}

func (h *host) ip(format string, args ...any) {
	command := exec.Command("nsenter", "--net="+h.path, "ip", "-batch", "-")
	command.Stdin = strings.NewReader(fmt.Sprintf(format+"\n", args...))
	if out, err := command.CombinedOutput(); err != nil {
		h.t.Fatalf("ip %s: %v\n%s", format, err, out)
	}
}

// number returns this host's index of an interface, which is also its number of a row.
func (h *host) number(name uint64) uint64 { return 100 + 10*uint64(h.id) + name%names }

// hardwareAddress returns the bytes of an interface's address, with the first as the lowest.
func (h *host) hardwareAddress(name uint64) uint64 { return 2 | h.number(name)<<40 }

func (h *host) uptime() time.Duration { return []time.Duration{3, 400, 30}[h.id] * time.Hour }

func (h *host) name() string { return string(rune('a' + h.id)) }

// addNames creates the interfaces, and the table of the number fields.
func (h *host) addNames() {
	type row struct{ Name, Number, Used uint32 }
	byKey, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: 4, ValueSize: 4, MaxEntries: names})
	must(h.t, err)
	defer byKey.Close()
	byValue, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Array, KeySize: 4, ValueSize: 12, MaxEntries: names})
	must(h.t, err)
	defer byValue.Close()
	for name := range uint64(names) {
		number := uint32(h.number(name))
		h.ip("link add if%d index %d address 02:00:00:00:00:%02[2]x type bridge", name, number)
		must(h.t, byKey.Put(number, uint32(name+1)))
		must(h.t, byValue.Put(uint32(name), row{uint32(name + 1), number, 1}))
	}
	must(h.t, byKey.Pin(h.pins+"/rows_value"))
	must(h.t, byValue.Pin(h.pins+"/rows_key"))
}

// command returns the agent's command for the maps of some runs.
func (h *host) command(runs []*run, flags ...string) *exec.Cmd {
	text := fmt.Sprintf("node: %s\nbind: 10.0.0.%d\njoin: [10.0.0.1]\nstate-dir: %[3]s/state\nhttp: unix:%[3]s/http\ncapture: %s\n",
		h.name(), h.id+1, h.disk, agenttest.Capture())
	if agenttest.Hooks() { // By default, each write in place would take 30 s.
		text += "scan-interval: 2s\n"
	}
	text += "maps:\n"
	for _, r := range runs {
		text += r.items(h)
	}
	file := filepath.Join(h.disk, "agent.yaml")
	must(h.t, os.WriteFile(file, []byte(text), 0o600))
	return exec.Command("unshare", append([]string{"--time", fmt.Sprintf("--monotonic=%.0f", h.uptime().Seconds()),
		"nsenter", "--time=/proc/self/ns/time_for_children", "--net=" + h.path, h.program, "agent", "--config", file, "--keyring", agenttest.Keyring(h.t)}, flags...)...)
}

func (h *host) start(runs []*run) {
	h.agent = agenttest.Start(h.t, agenttest.Config{Name: h.name(), Command: agenttest.Local(h.command(runs)), HTTP: "unix:" + h.disk + "/http"})
}

func (h *host) runs() bool { return h.agent != nil && !h.agent.Ended() }

// scan returns when the agent has read a map.
func (h *host) scan(name string) error {
	response, err := h.client.Post("http://localhost/v1/maps/"+name+"/scan", "application/json", nil)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("scan on %s: %s", h.name(), response.Status)
	}
	return nil
}

// recentStatus returns a status that the agent has given within the last second.
func (h *host) recentStatus() (status.Status, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Since(h.readAt) > time.Second {
		var s status.Status
		if err := h.agent.Get("/v1/status", &s); err != nil {
			return s, err
		}
		h.status, h.readAt = s, time.Now()
	}
	return h.status, nil
}

func (h *host) takeOver(name string) error {
	out, err := exec.Command(h.program, "takeover", name, "--http", "unix:"+h.disk+"/http").CombinedOutput()
	if err != nil {
		return fmt.Errorf("takeover on %s: %w: %s", h.name(), err, out)
	}
	return nil
}
