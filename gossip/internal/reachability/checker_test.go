package reachability

import (
	"fmt"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/internal/transport"
	"github.com/mapgossip/mapgossip/internal/wire"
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

func (*cutNetwork) CheckStream(string)                  {}
func (*cutNetwork) Callers() (all, remote []netip.Addr) { return nil, nil }
func (*cutNetwork) Refusal(netip.Addr) string           { return "" }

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
		c.HandleReport("d-1", wire.Ways{{Node: "a", Packets: true}})
		if own, healthy, reported := c.StreamsFail("b-1"), c.StreamsFail("c-1"), c.StreamsFail("d-1"); !own || healthy || !reported {
			t.Errorf("TCP fails to b: %v, to c: %v, from d: %v", own, healthy, reported)
		}
		c.HandleReport("c-1", nil)
		expect("while c reaches b", CutOff)
		time.Sleep(c.reportLifetime(1))
		expect("after c's report has expired", NoReply)
		network.cut.Store("")
		c.CheckRound()
		expect("after the repair")
	})
}

// lateNetwork passes TCP, loses every ping to its timeout, and counts the checks of TCP.
type lateNetwork struct {
	cutNetwork
	streams atomic.Int32
}

func (*lateNetwork) Ping(_, _ string) error { return ErrPingLost }
func (n *lateNetwork) CheckStream(string)   { n.streams.Add(1) }

// A late member's answers prove that UDP passes. Rounds skip the member, and a failed exchange tests only TCP.
func TestLateMemberIsNoFault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		late := Member{Name: "b-1", Node: "b", Addr: "10.0.0.2:1", Expected: true, Alive: true, Late: true}
		network := new(lateNetwork)
		c := New(t.Context(), Config{Node: "a", Network: network, Round: 10 * time.Second, Members: func() []Member { return []Member{late} },
			Boot: func() int64 { return time.Now().UnixNano() }, Launch: func(fn func()) bool { go fn(); return true }})
		c.CheckRound()
		synctest.Wait()
		if n := network.streams.Load(); n != 0 {
			t.Errorf("a round checks TCP %d times", n)
		}
		c.Check(late.Name)
		synctest.Wait()
		if n, faults := network.streams.Load(), c.Faults(); n != 1 || len(faults) > 0 {
			t.Errorf("%d checks of TCP, faults %+v", n, faults)
		}
	})
}

// cableNetwork passes UDP while its cable is plugged in, and TCP too unless a firewall drops it. A
// lost ping takes a second, and a failed dial five.
type cableNetwork struct {
	cutNetwork
	plugged  func() bool
	dropsTCP bool
	streams  transport.Streams
}

func (n *cableNetwork) Ping(_, _ string) error {
	if n.plugged() {
		return nil
	}
	time.Sleep(time.Second)
	return ErrPingLost
}

func (n *cableNetwork) CheckStream(string) {
	time.Sleep(time.Millisecond) // A dial takes longer to leave than a ping.
	n.streams = transport.Pass
	if n.dropsTCP || !n.plugged() {
		time.Sleep(5 * time.Second)
		n.streams = transport.Silent
	}
}

func (n *cableNetwork) Path(string) transport.Path { return transport.Path{Streams: n.streams} }

// A cable that is pulled or plugged in during a check must not look like a firewall that drops TCP.
func TestPathChangesDuringCheck(t *testing.T) {
	for _, tc := range []struct {
		name     string
		plugged  func(elapsed time.Duration) bool
		dropsTCP bool
		want     Fault
	}{
		{name: "plugged in", plugged: func(d time.Duration) bool { return d >= time.Second }, want: NoFault},
		{name: "pulled", plugged: func(d time.Duration) bool { return d == 0 }, want: NoReply},
		{name: "firewall", plugged: func(time.Duration) bool { return true }, dropsTCP: true, want: NoStreams},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				member := Member{Name: "b-1", Node: "b", Addr: "10.0.0.2:1", Expected: true, Alive: true}
				c := New(t.Context(), Config{
					Node:    "a",
					Network: &cableNetwork{plugged: func() bool { return tc.plugged(time.Since(began)) }, dropsTCP: tc.dropsTCP},
					Round:   10 * time.Second,
					Members: func() []Member { return []Member{member} },
					Boot:    func() int64 { return time.Now().UnixNano() },
					Launch:  func(fn func()) bool { go fn(); return true },
				})
				c.CheckRound()
				time.Sleep(time.Minute)
				got := NoFault
				for _, d := range c.Faults() {
					got = d.Fault
				}
				if got != tc.want {
					t.Errorf("the fault is %q, want %q", got, tc.want)
				}
			})
		})
	}
}
