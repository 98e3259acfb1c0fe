//go:build linux && realtime

package gossip

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/poll"
	"github.com/mapgossip/mapgossip/test/raceproc"
)

// A host is a process with a network of its own, in which members run on real sockets. The
// process is this test binary: TestHostProcess takes its commands.
type host struct {
	t     *testing.T
	name  string
	pid   int
	mu    sync.Mutex
	write *json.Encoder
	read  *bufio.Reader
}

const hostEnv = "MAPGOSSIP_TEST_HOST"

// hosts starts hosts and connects each eth0 of them to one switch, each eth1 to another one.
func hosts(t *testing.T, names ...string) []*host {
	t.Helper()
	need.Root(t)
	need.Programs(t, "ip")
	between := startHost(t, "switch")
	between.sh("ip link add br0 type bridge; ip link set br0 up; ip link add br1 type bridge; ip link set br1 up")
	var all []*host
	for _, name := range names {
		h := startHost(t, name)
		for port := range 2 {
			between.sh(fmt.Sprintf("ip link add %s%d type veth peer name eth%d netns %d; ip link set %s%d master br%d up", name, port, port, h.pid, name, port, port))
			h.sh(fmt.Sprintf("ip link set eth%d up", port))
		}
		all = append(all, h)
	}
	return all
}

func startHost(t *testing.T, name string) *host {
	t.Helper()
	c := exec.Command("/proc/self/exe", "-test.run=^TestHostProcess$", "-test.timeout=10m")
	c.Env = append(os.Environ(), hostEnv+"="+name)
	c.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	c.Stderr = os.Stderr
	in, err := c.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := c.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := need.Start(t, c); err != nil {
		t.Fatal(err)
	}
	h := &host{t: t, name: name, pid: c.Process.Pid, write: json.NewEncoder(in), read: bufio.NewReader(out)}
	t.Cleanup(func() {
		if t.Failed() && name != "switch" {
			t.Logf("log of %s:\n%s", name, h.ask(order{Do: "log"}).Text)
		}
		in.Close()                       // the process ends, and its network with it
		if err := c.Wait(); err != nil { // such as a data race
			t.Errorf("%s: %v", name, err)
		}
	})
	h.sh("ip link set lo up")
	return h
}

// isolated is alone in a new network namespace, which has only loopback. No packet of the test reaches
// another program or host.
func isolated(t *testing.T) bool {
	t.Helper()
	need.Root(t)
	need.Programs(t, "ip")
	if !aloneWith(t, &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}) {
		return false
	}
	interfaces, err := net.Interfaces()
	if err != nil {
		t.Fatal(err)
	}
	for _, i := range interfaces {
		if i.Flags&net.FlagUp != 0 {
			t.Fatalf("%s is up: this network namespace is not new", i.Name)
		}
	}
	if out, err := exec.Command("ip", "link", "set", "lo", "up").CombinedOutput(); err != nil {
		t.Fatalf("ip link set lo up: %v: %s", err, out)
	}
	return true
}

// order is what a host is to do.
type order struct {
	Do    string // sh, start, stop, put, look or log
	Text  string // the commands of sh
	Seeds []string
	Known []string

	Advertise                         netip.AddrPort
	BindInterface, AdvertiseInterface string

	Key, More int // put: this key, and so many after it
}

// report is what a host answers.
type report struct {
	Error   string
	Text    string
	Address Address
	Ready   bool
	Why     []string
	Alive   string // node IDs with addresses
	Ways    []Way
	Entries int
	Digest  string
	Bad     []string
}

func (h *host) ask(o order) (r report) {
	h.t.Helper()
	h.mu.Lock()
	defer h.mu.Unlock()
	if err := h.write.Encode(o); err != nil {
		h.t.Fatalf("%s: %v", h.name, err)
	}
	line, err := h.read.ReadBytes('\n')
	if err == nil {
		err = json.Unmarshal(line, &r)
	}
	if err != nil {
		h.t.Fatalf("%s: %v: %s", h.name, err, line)
	}
	return r
}

// sh runs commands of a shell on the host.
func (h *host) sh(commands string) {
	h.t.Helper()
	if r := h.ask(order{Do: "sh", Text: "set -e; " + commands}); r.Error != "" {
		h.t.Fatalf("%s: %s: %s", h.name, commands, r.Error)
	}
}

// start runs a member as the README does: with seeds and nothing else.
func (h *host) start(seeds ...string) {
	h.t.Helper()
	h.startWith(order{Seeds: seeds})
}

// startWith runs a member with the settings of an order.
func (h *host) startWith(o order) {
	h.t.Helper()
	o.Do = "start"
	if r := h.ask(o); r.Error != "" {
		h.t.Fatalf("%s: start: %s", h.name, r.Error)
	}
}

func (h *host) look() report { h.t.Helper(); return h.ask(order{Do: "look"}) }
func (h *host) put(key int)  { h.t.Helper(); h.ask(order{Do: "put", Key: key}) }

// putMany puts n keys, this one first.
func (h *host) putMany(key, n int) { h.t.Helper(); h.ask(order{Do: "put", Key: key, More: n - 1}) }

// stories are subtests that run at the same time. t.Parallel would let only as many run as there are
// CPUs, but hosts mostly wait. The test has to Wait before it returns.
type stories struct {
	sync.WaitGroup
	t *testing.T
}

func (s *stories) tell(name string, fn func(t *testing.T)) {
	if raceproc.Slower > 1 { // so many members would answer each other too late
		s.t.Run(name, fn)
		return
	}
	s.Go(func() { s.t.Run(name, fn) })
}

// awaitHosts waits until ok holds. A failure shows what the hosts report.
func awaitHosts(t *testing.T, what string, ok func() bool, all ...*host) {
	t.Helper()
	poll.Eventually(t, time.Minute, what, func() error {
		if ok() {
			return nil
		}
		var views strings.Builder
		for _, h := range all {
			fmt.Fprintf(&views, "\n%s: %+v", h.name, h.look())
		}
		return errors.New(views.String())
	})
}

// TestHostProcess is the process of a host. By itself it tests nothing.
func TestHostProcess(t *testing.T) {
	name := os.Getenv(hostEnv)
	if name == "" {
		return
	}
	var m *agent
	logged := &logBuffer{}
	answers := json.NewEncoder(os.Stdout)
	for orders := json.NewDecoder(os.Stdin); ; {
		var o order
		if orders.Decode(&o) != nil { // the test has ended
			os.Exit(0)
		}
		var r report
		switch o.Do {
		case "sh":
			if out, err := exec.Command("sh", "-c", o.Text).CombinedOutput(); err != nil {
				r.Error = fmt.Sprintf("%v: %s", err, out)
			}
		case "start":
			m = &agent{ran: make(chan error, 1), logged: logged}
			cfg := DefaultConfig()
			cfg.Node, cfg.Version, cfg.Seeds, cfg.Known, cfg.Maps = name, "test", o.Seeds, o.Known, []Map{flows}
			cfg.SyncInterval, cfg.rejoin, cfg.Advertise = 3*time.Second, 500*time.Millisecond, o.Advertise
			cfg.BindInterface, cfg.AdvertiseInterface = o.BindInterface, o.AdvertiseInterface
			cfg.Logger = slog.New(slog.NewTextHandler(logged, &slog.HandlerOptions{Level: slog.LevelDebug}))
			m.replica = newReplica(name, cfg.Maps)
			var err error
			if m.Cluster, err = Open(cfg, m.replica); err != nil {
				r.Error = err.Error()
				break
			}
			m.replica.cluster = m.Cluster
			m.run()
		case "stop":
			m.stop()
			_ = m.Close()
		case "serve": // HTTP at the port of members
			go func() { _ = http.ListenAndServe(":7946", nil) }() // it ends with the host
		case "put":
			for n := o.Key; n <= o.Key+o.More; n++ {
				m.put("flows", key(n), value(n))
			}
		case "log":
			r.Text = logged.String()
		case "look":
			r.Address, r.Bad, r.Ways = m.Address(), m.Conflicts(), m.Ways()
			r.Ready, r.Why = m.Ready()
			var living []string
			for _, o := range m.Members() {
				if o.State == StateAlive {
					living = append(living, o.Node+" "+netip.MustParseAddrPort(o.Addr).Addr().String())
				}
			}
			r.Alive = strings.Join(living, ", ")
			r.Entries, r.Digest = m.len("flows"), m.replica.digest("flows").String()
		}
		if err := answers.Encode(r); err != nil {
			os.Exit(1)
		}
	}
}
