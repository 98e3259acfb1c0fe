package reachability

import (
	"fmt"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/transport"
	_ "github.com/mapgossip/mapgossip/test/raceproc"
)

// A round checks only a few paths, even if nearly all paths are suspect, and every path is checked
// eventually.
func TestDuePaths(t *testing.T) {
	const members, healthy = 60, 10
	c := New(t.Context(), Config{Node: "self"})
	var all []Member
	for i := range members {
		m := Member{Name: fmt.Sprint(i), Alive: true}
		c.pathLocked(m.Name).packets.update(i < healthy, outage{since: time.Unix(1, 0)})
		all = append(all, m)
	}
	checked := make(map[string]bool)
	for round := range members / checksPerRound {
		due := c.dueLocked(all)
		if len(due) != 2*checksPerRound {
			t.Fatalf("round %d checks %d paths", round, len(due))
		}
		for _, m := range due {
			c.pathLocked(m.Name).began, checked[m.Name] = time.Unix(int64(round), 0), true
		}
	}
	if len(checked) != members {
		t.Errorf("%d of %d paths were checked", len(checked), members)
	}
}

// cutNetwork reaches every address but one.
type cutNetwork struct{ cut atomic.Value }

func (n *cutNetwork) Ping(_, addr string) error {
	if addr == n.cut.Load() {
		return ErrPingLost
	}
	return nil
}

func (n *cutNetwork) Path(addr string) transport.Path {
	if addr == n.cut.Load() {
		return transport.Path{Streams: transport.Silent}
	}
	return transport.Path{Streams: transport.Pass}
}

func (*cutNetwork) CheckStream(string)        {}
func (*cutNetwork) Callers() []netip.Addr     { return nil }
func (*cutNetwork) Refusal(netip.Addr) string { return "" }

func TestOutageAndRecovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		members := []Member{{Name: "b-1", Node: "b", Addr: "10.0.0.2:1", Expected: true}, {Name: "c-1", Node: "c", Addr: "10.0.0.3:1", Expected: true, Alive: true}}
		network := new(cutNetwork)
		c := New(t.Context(), Config{Node: "a", Network: network, Round: 10 * time.Second, Members: func() []Member { return slices.Clone(members) },
			Boot: func() int64 { return time.Now().UnixNano() }, Launch: func(fn func()) bool { go fn(); return true }})
		expect := func(when string, want ...Fault) {
			t.Helper()
			time.Sleep(time.Second)
			if got := c.Faults(); !slices.EqualFunc(got, want, func(d Diagnosis, f Fault) bool { return d.Node == "b" && d.Fault == f }) {
				t.Errorf("%s: %+v, want %q", when, got, want)
			}
		}
		network.cut.Store(members[0].Addr)
		expect("before a check")
		c.CheckRound()
		expect("after a check", NoReply)
		c.HandleReport("c-1", nil)
		expect("while c reaches b", CutOff)
		time.Sleep(c.reportLifetime(1))
		expect("after c's report has expired", NoReply)
		network.cut.Store("")
		c.CheckRound()
		expect("after the repair")
	})
}
