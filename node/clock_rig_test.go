package node_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// hostClock is the wall clock and the boot clock of one host. Its readings have
// no monotonic part, so that a step shows wherever two of them are subtracted.
type hostClock struct {
	mu     sync.Mutex
	ahead  time.Duration // of the true time
	asleep time.Time     // when the clock stopped; zero while it runs
}

func (c *hostClock) trueTime() time.Time {
	if !c.asleep.IsZero() {
		return c.asleep
	}
	return time.Now()
}

// Wall reads the wall clock.
func (c *hostClock) Wall() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Unix(0, c.trueTime().Add(c.ahead).UnixNano())
}

// Boot reads the boot clock, which steps do not affect.
func (c *hostClock) Boot() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.trueTime().UnixNano() - 946684800e9 + 1e9 // the bubble's first moment is 2000-01-01
}

// step sets the wall clock.
func (c *hostClock) step(by time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ahead += by
}

// mend makes the wall clock show the true time.
func (c *hostClock) mend() { c.step(-c.off()) }

func (c *hostClock) off() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ahead
}

// sleep stops both clocks, as a suspended host sees them. wake makes them jump forward by the time that has passed.
func (c *hostClock) sleep() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.asleep = time.Now()
}

func (c *hostClock) wake() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.asleep = time.Time{}
}

// clockRig is a rig whose hosts have clocks of their own.
type clockRig struct {
	*nodetest.Rig
	clocks   []*hostClock
	logs     []*clockLog
	versions []map[string]crdt.Version // by node, by key: the latest seen
}

// newClockRig starts one node for each offset, whose clock is ahead by it. Must
// run inside a synctest bubble.
func newClockRig(t *testing.T, seed uint64, link simnet.Link, ahead ...time.Duration) *clockRig {
	r := &clockRig{Rig: nodetest.New(t, seed, link)}
	for _, d := range ahead {
		r.join(d)
	}
	return r
}

func (r *clockRig) join(ahead time.Duration) *nodetest.Member {
	c, kernel, _ := r.Prepare(len(r.Members), mapwatch.Shape{})
	kernel.Close()
	clock, log := &hostClock{ahead: ahead}, &clockLog{}
	kernel = fake.NewKernel(clock.Boot)
	m := kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin})
	c.Kernel, c.Now, c.Logger = kernel, clock.Wall, slog.New(log)
	r.clocks, r.logs = append(r.clocks, clock), append(r.logs, log)
	r.versions = append(r.versions, map[string]crdt.Version{})
	return r.Start(c, kernel, m)
}

// live lets time pass, and checks meanwhile that no key's version goes back.
func (r *clockRig) live(t *testing.T, d time.Duration) {
	t.Helper()
	for step := min(d, 250*time.Millisecond); d > 0; d -= step {
		nodetest.Pass(min(d, step))
		r.check(t)
	}
}

// check fails if the version of some key is older than it was.
func (r *clockRig) check(t *testing.T) {
	t.Helper()
	for i, n := range r.Members {
		seen := r.versions[i]
		err := n.Read(t.Context(), "flows", func(s *crdt.Store) {
			for e := range s.All() {
				last := seen[string(e.Key)]
				if e.Version.Compare(last) < 0 {
					t.Errorf("%s: the version of key %x went back from %v to %v", n.Name, e.Key, last, e.Version)
				}
				seen[string(e.Key)] = e.Version
			}
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// want fails unless all nodes have the value at the key.
func (r *clockRig) want(t *testing.T, key, value int) {
	t.Helper()
	for _, n := range r.Members {
		if got := n.At(key); got != value {
			t.Errorf("%s has %d at key %d, want %d", n.Name, got, key, value)
		}
	}
}

// ahead returns how far the timestamp of a key's entry is ahead of the true time.
func ahead(t *testing.T, n *nodetest.Member, key int) time.Duration {
	t.Helper()
	return time.Duration(entryOf(t, n, key).Version.Time.Wall - time.Now().UnixNano())
}

// complaint returns what Healthy says about a node's own clock, or "".
func complaint(t *testing.T, n *nodetest.Member) string {
	t.Helper()
	healthy, reasons := n.Healthy(t.Context())
	if healthy != (len(reasons) == 0) {
		t.Errorf("healthy is %v for %q", healthy, reasons)
	}
	for _, reason := range reasons {
		if strings.HasPrefix(reason, "this host's clock") {
			return reason
		}
	}
	return ""
}

// offset returns the offset of a node's own clock, according to its status.
func offset(t *testing.T, n *nodetest.Member) time.Duration {
	t.Helper()
	s, err := n.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return time.Duration(s.ClockOffsetMS * float64(time.Millisecond)).Round(10 * time.Millisecond)
}

// clockLog collects the log lines about clocks, as level and message.
type clockLog struct {
	mu    sync.Mutex
	lines []string
}

func (l *clockLog) Enabled(context.Context, slog.Level) bool { return true }

func (l *clockLog) WithAttrs([]slog.Attr) slog.Handler { return l }

func (l *clockLog) WithGroup(string) slog.Handler { return l }

func (l *clockLog) Handle(_ context.Context, r slog.Record) error {
	if strings.HasPrefix(r.Message, "clock ") {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.lines = append(l.lines, fmt.Sprintf("%v %s", r.Level, r.Message))
	}
	return nil
}

func (l *clockLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Join(l.lines, "; ")
}

const (
	toldBad  = "ERROR clock disagrees with most other members"
	toldWell = "INFO clock agrees with the other members again"
)
