package gossip

import (
	"bytes"
	"context"
	"encoding/binary"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/test/raceproc"
	testseed "github.com/mapgossip/mapgossip/test/seed"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestMain lets more tests run at a time than there are CPUs, because many wait for real members.
func TestMain(m *testing.M) {
	flag.Parse()
	given := false
	flag.Visit(func(f *flag.Flag) { given = given || f.Name == "test.parallel" })
	if !given {
		_ = flag.Set("test.parallel", strconv.Itoa(16/raceproc.Slower)) // a number is right
	}
	m.Run()
}

// alone runs a test in a process of its own, beside the others, because it measures its process, or
// because real members would answer each other late among goroutines that never wait. It reports whether
// this is that process.
func alone(t *testing.T) bool {
	t.Helper()
	return aloneWith(t, nil)
}

// aloneWith is alone with attributes for the process.
func aloneWith(t *testing.T, attributes *syscall.SysProcAttr) bool {
	t.Helper()
	const env = "MAPGOSSIP_TEST_ALONE"
	if os.Getenv(env) == t.Name() {
		return true
	}
	t.Parallel()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	c := exec.CommandContext(t.Context(), self, "-test.v", "-test.run=^"+t.Name()+"$")
	c.Env = append(os.Environ(), env+"="+t.Name())
	c.SysProcAttr = attributes
	out, err := c.CombinedOutput()
	if t.Logf("%s", out); err != nil {
		t.Error(err)
	}
	return false
}

// agent is a running member of a cluster in a test.
type agent struct {
	*Cluster
	*replica
	addr   string
	stop   context.CancelFunc
	ran    chan error
	logged *logBuffer
}

// logBuffer keeps the records of a member.
type logBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(p)
}

func (l *logBuffer) count(part string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.buf.String(), part)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.String()
}

// world is members on a network in memory.
type world struct {
	t       *testing.T
	net     *simnet.Network
	members []*agent
	seed    uint64
	opened  atomic.Uint64 // members so far: each gets a random stream of its own
}

func newWorld(t *testing.T, link simnet.Link) *world {
	return newSeededWorld(t, 1, link)
}

// newSeededWorld returns a world whose network and members draw their random numbers from seed.
func newSeededWorld(t *testing.T, seed uint64, link simnet.Link) *world {
	return &world{t: t, net: simnet.New(seed, link), seed: seed}
}

// start opens a member and runs it.
func (w *world) start(node, addr string, change func(*Config)) *agent {
	w.t.Helper()
	m, err := w.open(node, addr, change)
	if err != nil {
		w.t.Fatal(err)
	}
	m.run()
	return m
}

func (w *world) open(node, addr string, change func(*Config)) (*agent, error) {
	w.t.Helper()
	tr, err := w.net.Listen(addr)
	if err != nil {
		w.t.Fatal(err)
	}
	m := &agent{addr: addr, ran: make(chan error, 1), logged: &logBuffer{}}
	cfg := DefaultConfig()
	cfg.Node, cfg.Version, cfg.Transport = node, "test", tr
	cfg.Bind = netip.MustParseAddrPort(addr)
	cfg.Maps = []Map{flows}
	cfg.Random = rand.NewPCG(w.seed, testseed.Base()+w.opened.Add(1))
	cfg.Logger = slog.New(slog.NewTextHandler(m.logged, &slog.HandlerOptions{Level: slog.LevelInfo}))
	if change != nil {
		change(&cfg)
	}
	m.replica = newReplica(node, cfg.Maps)
	m.Cluster, err = Open(cfg, m.replica)
	if err != nil {
		_ = tr.Shutdown()
		return nil, err
	}
	m.replica.cluster = m.Cluster
	w.members = append(w.members, m)
	return m, nil
}

func (m *agent) run() {
	var ctx context.Context
	ctx, m.stop = context.WithCancel(context.Background())
	go func() { m.ran <- m.Run(ctx) }()
}

// end closes all members; the bubble then shows what leaked.
func (w *world) end() {
	for _, m := range w.members {
		if m.stop != nil {
			m.stop()
		}
		if err := m.Close(); err != nil {
			w.t.Error(err)
		}
	}
	// memberlist does not wait for its last probes. After this, whatever is
	// still blocked fails the test: synctest looks.
	<-time.After(time.Minute)
}

func seeds(addrs ...string) func(*Config) {
	return func(c *Config) { c.Seeds = addrs }
}

// within waits in virtual time until the condition holds and says how long it took.
func within(t *testing.T, limit time.Duration, what string, ok func() bool) time.Duration {
	t.Helper()
	begin := time.Now()
	for step := time.Millisecond; !ok(); step = min(2*step, 100*time.Millisecond) {
		if time.Since(begin) > limit {
			t.Fatalf("not within %v: %s", limit, what)
		}
		<-time.After(step)
	}
	return time.Since(begin)
}

func (w *world) sees(n int) func() bool {
	return func() bool {
		for _, m := range w.members {
			if alive(m) != n {
				return false
			}
		}
		return true
	}
}

func alive(m *agent) (n int) {
	for _, o := range m.Members() {
		if o.State == StateAlive {
			n++
		}
	}
	return n
}

func stateOf(m *agent, node string) string {
	for _, o := range m.Members() {
		if o.Node == node {
			return o.State
		}
	}
	return ""
}

func same(name string, members ...*agent) func() bool {
	return func() bool {
		for _, m := range members[1:] {
			if m.replica.digest(name) != members[0].replica.digest(name) {
				return false
			}
		}
		return true
	}
}

func ready(members ...*agent) func() bool {
	return func() bool {
		for _, m := range members {
			if ok, _ := m.Ready(); !ok {
				return false
			}
		}
		return true
	}
}

func key(n int) []byte { return binary.BigEndian.AppendUint64(nil, uint64(n)) }

func value(n int) []byte { return fmt.Appendf(nil, "%016d", n) }

// virtual runs a test in virtual time.
func virtual(t *testing.T, link simnet.Link, fn func(t *testing.T, w *world)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, link)
		defer w.end()
		fn(t, w)
	})
}
