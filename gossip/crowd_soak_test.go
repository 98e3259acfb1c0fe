//go:build e2e

package gossip

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/vishvananda/netlink"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
)

const crowdHTTP = "127.0.0.1:7947"

// A real agent with a kernel map stays in sync among 5,000 members that all write. The test logs
// what that costs the agent. MAPGOSSIP_SIMULATE=MEMBERS/MAPS sets other sizes.
func TestAgentAmongFiveThousand(t *testing.T) {
	need.Root(t)
	if !aloneWith(t, &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}) {
		return
	}
	const writeEvery, settle, watch = 10 * time.Second, 30 * time.Second, time.Minute
	var size, mapCount int
	if _, err := fmt.Sscanf(cmp.Or(os.Getenv("MAPGOSSIP_SIMULATE"), "5000/1"), "%d/%d", &size, &mapCount); err != nil {
		t.Fatalf("MAPGOSSIP_SIMULATE is not MEMBERS/MAPS: %v", err)
	}
	if err := netlink.LinkSetUp(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Name: "lo"}}); err != nil {
		t.Fatal(err)
	}
	nodes, specs := make([]string, size), make([]Map, mapCount)
	for i := range nodes {
		nodes[i] = fmt.Sprintf("host-%04d", i)
	}
	for i := range specs {
		specs[i] = flows
		specs[i].Name += strings.TrimSuffix(fmt.Sprint("-", i), "-0")
	}
	program := agenttest.Program(t)

	c := newCrowd(t, nodes, specs)
	c.live(crowdAddr(0, realPort), writeEvery)
	agent, kernelMap := startAgent(t, program, nodes[0], c.real[0].addr, specs)
	began := time.Now()
	c.announce(nodes[0])
	for s := agentStatus(agent); !s.InSync || len(s.Members) != size; s = agentStatus(agent) {
		if time.Since(began) > 5*time.Minute {
			t.Fatalf("the agent is not in sync: %s", s)
		}
		time.Sleep(3 * time.Second)
	}
	cpu, _ := processUsage(t, agent.PID)
	t.Logf("among %d members with %d maps, the agent is in sync after %.0f s and %.1f CPU seconds", size, mapCount, time.Since(began).Seconds(), cpu.Seconds())

	time.Sleep(settle)
	before := agentStatus(agent)
	cpuBefore, _ := processUsage(t, agent.PID)
	time.Sleep(watch)
	cpu, resident := processUsage(t, agent.PID)
	after := agentStatus(agent)
	t.Logf("with %.0f changes a second, it takes %.1f %% of a core and %d MiB, and sends %.0f kB of frames a second",
		float64(len(c.extras))/writeEvery.Seconds(), 100*(cpu-cpuBefore).Seconds()/watch.Seconds(), resident>>20, (after.sent()-before.sent())/1e3/watch.Seconds())

	logPageCost(t, nodes)

	var earlier, later [16]byte
	if err := kernelMap.Lookup(key(0), &earlier); err != nil {
		t.Fatal(err)
	}
	for began := time.Now(); time.Since(began) < 3*writeEvery; time.Sleep(3 * time.Second) {
		for _, s := range []crowdStatus{before, after, agentStatus(agent)} {
			if !s.InSync {
				t.Fatalf("the agent has not stayed in sync: %s", s)
			}
		}
	}
	if err := kernelMap.Lookup(key(0), &later); err != nil || later == earlier {
		t.Errorf("changes do not reach the kernel map: it still has %q (%v)", earlier, err)
	}
}

// logPageCost logs what the requests of the web page cost, beside those that have every member.
func logPageCost(t *testing.T, nodes []string) {
	matrix := url.Values{"member": nodes[:4], "rows": {"0"}}.Encode()
	for _, path := range []string{"/v1/overview", "/v1/status", "/metrics?members=few", "/metrics", "/v1/convergence?" + matrix} {
		began := time.Now()
		response, err := http.Get("http://" + crowdHTTP + path)
		if err != nil {
			t.Fatal(err)
		}
		bytes, err := io.Copy(io.Discard, response.Body)
		if err = errors.Join(err, response.Body.Close()); err != nil || response.StatusCode != http.StatusOK {
			t.Fatalf("%s answers %s: %v", path, response.Status, err)
		}
		t.Logf("%s has %.0f kB, and takes %d ms", path, float64(bytes)/1e3, time.Since(began).Milliseconds())
	}
}

// startAgent creates a kernel map for each spec, and starts the agent program on them. It returns
// the agent and the first map.
func startAgent(t *testing.T, program, node, seed string, specs []Map) (_ *agenttest.Agent, first *ebpf.Map) {
	agent := exec.Command(program, "agent", "--node", node, "--bind", crowdAddr(0, realPort).String(), "--http", crowdHTTP, "--join", seed,
		"--insecure", "--state-dir", t.TempDir(), "--log-level", "warn")
	for _, spec := range specs {
		m, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: uint32(spec.KeyBytes), ValueSize: uint32(spec.ValueBytes), MaxEntries: 10_000})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = m.Close() })
		info, err := m.Info()
		if err != nil {
			t.Fatal(err)
		}
		id, _ := info.ID()
		first, agent.Args = cmp.Or(first, m), append(agent.Args, "--map", fmt.Sprintf("%s=id:%d", spec.Name, id))
	}
	return agenttest.Start(t, agenttest.Config{Name: node, Command: agenttest.Local(agent), HTTP: crowdHTTP}), first
}

// crowdStatus is the part of the agent's status that the test reads.
type crowdStatus struct {
	InSync  bool `json:"in_sync"`
	Members []struct {
		Node, State string
		InSync      bool `json:"in_sync"`
		Differ      []string
	}
	Network struct {
		Packets float64 `json:"packet_bytes_out"`
		Streams float64 `json:"stream_bytes_out"`
	}
	err error
}

func agentStatus(agent *agenttest.Agent) (s crowdStatus) {
	s.err = agent.Get("/v1/status", &s)
	return s
}

func (s crowdStatus) sent() float64 { return s.Network.Packets + s.Network.Streams }

func (s crowdStatus) String() string {
	behind, example := 0, ""
	for _, m := range s.Members {
		if !m.InSync {
			behind, example = behind+1, fmt.Sprintf(", such as %+v", m)
		}
	}
	return fmt.Sprintf("%d members, %d not in sync%s (error: %v)", len(s.Members), behind, example, s.err)
}

// processUsage returns the CPU time and the resident bytes of a process.
func processUsage(t *testing.T, pid int) (cpu time.Duration, resident int) {
	const userTicks, systemTicks, residentPages = 13, 14, 23 // See proc_pid_stat(5).
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		t.Fatal(err)
	}
	field := func(i int) int {
		n, err := strconv.Atoi(strings.Fields(string(text))[i])
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	return time.Duration(field(userTicks)+field(systemTicks)) * 10 * time.Millisecond, field(residentPages) * os.Getpagesize()
}
