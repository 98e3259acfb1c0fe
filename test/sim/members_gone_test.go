package sim

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// fleet is a set of hosts with one configuration. Their seed is a DNS name that lists them.
type fleet struct {
	*nodetest.Rig
	made int

	mu     sync.Mutex
	listed []netip.Addr
	broken bool // lookups fail
}

// fleetHost is a host of a fleet.
type fleetHost struct {
	*nodetest.Host
	fleet *fleet
}

type fleetTransport struct {
	*simnet.Transport
	fleet *fleet
}

func (t fleetTransport) LookupHost(context.Context, string) ([]netip.Addr, error) {
	t.fleet.mu.Lock()
	defer t.fleet.mu.Unlock()
	if t.fleet.broken {
		return nil, errors.New("server misbehaving")
	}
	return slices.Clone(t.fleet.listed), nil
}

// newFleet returns a fleet of the given number of hosts, which are in sync.
func newFleet(t *testing.T, hosts int) (*fleet, []*fleetHost) {
	p := &fleet{Rig: nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})}
	return p, p.grow(hosts)
}

// grow starts hosts that are new, and waits until they miss nothing.
func (p *fleet) grow(hosts int) (started []*fleetHost) {
	for range hosts {
		h := &fleetHost{p.PrepareHost(p.made), p}
		h.Config.Join, h.Config.SyncInterval = []string{"fleet.example"}, 5*time.Second
		nodetest.Forgets(&h.Config)
		p.made++
		h.list(true)
		h.up()
		started = append(started, h)
	}
	for _, h := range started {
		nodetest.Until(p.T, h.Config.Node+" is ready", func() bool { return h.report().Ready })
	}
	nodetest.Pass(time.Second)
	return started
}

func (h *fleetHost) up() {
	if h.Node != nil {
		transport, err := h.Rig.Net.Listen(h.Addr)
		if err != nil {
			h.Rig.T.Fatal(err)
		}
		h.Config.Transport = transport
	}
	h.Config.Transport, h.Config.StateFS = fleetTransport{h.Config.Transport.(*simnet.Transport), h.fleet}, nil
	if h.Config.StateDir == "" {
		h.Config.StateFS = h.Disk.Mount()
	}
	h.Member = h.Rig.Start(h.Config, h.Kernel, h.Map)
}

// list sets whether the name lists the host.
func (h *fleetHost) list(listed bool) {
	p, addr := h.fleet, h.Config.Bind.Addr()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.listed = slices.DeleteFunc(p.listed, func(a netip.Addr) bool { return a == addr }); listed {
		p.listed = append(p.listed, addr)
	}
}

func (p *fleet) breakLookups(broken bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.broken = broken
}

// end takes hosts away for good, all at once.
func (p *fleet) end(kill bool, hosts ...*fleetHost) {
	for _, h := range hosts {
		if h.list(false); !kill {
			h.Stop()
		}
	}
	for _, h := range hosts {
		h.Down(kill)
		h.Kernel.Close()
	}
}

func (h *fleetHost) report() node.Status {
	s, err := h.Status(h.Rig.T.Context())
	if err != nil {
		h.Rig.T.Fatal(err)
	}
	return s
}

// wantGone checks that each host lists exactly the given absent members, such as "n2 dead", and
// misses them.
func wantGone(t *testing.T, when, want string, hosts ...*fleetHost) {
	t.Helper()
	for _, h := range hosts {
		s := h.report()
		var gone []string
		for _, m := range s.Members {
			if m.State != "alive" {
				gone = append(gone, m.Node+" "+m.State)
			}
		}
		if got := strings.Join(gone, ", "); got != want || s.InSync != (want == "") {
			t.Errorf("%s: %s lists %q and is in sync: %v; want %q", when, s.Node, got, s.InSync, want)
		}
	}
}

// TestDeadCountsUntilUnlisted checks that a dead member is missed while the seed name lists it or
// does not resolve, also by members that restarted or never met it. Once the name drops it, no
// member misses it.
func TestDeadCountsUntilUnlisted(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		p, h := newFleet(t, 3)
		h[2].list(false) // as a pod that is not ready
		nodetest.Pass(20 * time.Second)
		wantGone(t, "alive and not listed", "", h[:2]...)
		h[2].list(true)
		nodetest.Pass(20 * time.Second)
		h[2].Down(true)
		nodetest.Pass(30 * time.Second)
		wantGone(t, "dead and listed", "n2 dead", h[:2]...)

		p.breakLookups(true)
		h[2].list(false)
		for _, h := range h[:2] {
			h.Down(false)
			h.up()
			nodetest.Pass(15 * time.Second)
		}
		wantGone(t, "after restarts, while lookups fail", "n2 dead", h[:2]...)

		p.breakLookups(false)
		h[2] = p.grow(1)[0]
		nodetest.Pass(20 * time.Second)
		wantGone(t, "dead and not listed", "", h...)
		before := h[0].report().Network.JoinFailures
		nodetest.Pass(time.Minute)
		if tried := h[0].report().Network.JoinFailures - before; tried > 0 {
			t.Errorf("its address was dialled %d times", tried)
		}
		for _, h := range h {
			if err := h.Remove(t.Context(), "n2"); err != nil {
				t.Errorf("%s removes a member that no longer counts: %v", h.Config.Node, err)
			}
		}
	})
}

// TestSampleProvesNoDeparture checks that a seed name that omits a different host in each answer
// dismisses no dead member, even after a restart.
func TestSampleProvesNoDeparture(t *testing.T) {
	need.Long(t)
	for dead, want := range map[int]string{1: "n3 dead", 2: "n2 dead, n3 dead"} {
		synctest.Test(t, func(t *testing.T) {
			_, h := newFleet(t, 4)
			rotate := func() {
				for _, omitted := range h {
					for _, o := range h {
						o.list(o != omitted)
					}
					nodetest.Pass(12 * time.Second)
				}
			}
			rotate()
			for _, o := range h[4-dead:] {
				o.Down(true)
			}
			nodetest.Pass(30 * time.Second)
			h[0].Down(false)
			h[0].up()
			nodetest.Pass(10 * time.Second)
			rotate()
			wantGone(t, "after all samples", want, h[:2]...)
		})
	}
}

// TestFirstSampleProvesNoDeparture covers two hosts that start together, behind a name server that
// answers with a sample. Every answer that lists the older host omits the younger one, so the name
// must not count as a complete list.
func TestFirstSampleProvesNoDeparture(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, h := newFleet(t, 2)
		start := func(index int) *fleetHost {
			o := &fleetHost{p.PrepareHost(index), p}
			o.Config.Join = h[0].Config.Join
			o.up()
			nodetest.Pass(time.Second)
			return o
		}
		older, younger := start(p.made), start(p.made+1)
		older.list(true)
		nodetest.Pass(12 * time.Second)
		older.list(false)
		younger.list(true)
		older.Down(true)
		nodetest.Pass(40 * time.Second)
		wantGone(t, "after two samples", "n2 dead", h...)
	})
}

// TestChangingPoolProvesDepartures checks that a seed name still counts as complete if it lists a
// new host late, and drops hosts before they die.
func TestChangingPoolProvesDepartures(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		p, h := newFleet(t, 4)
		nodetest.Pass(time.Minute) // An answer that omits one of the first hosts looks like a sample.
		late := &fleetHost{p.PrepareHost(p.made), p}
		late.Config.Join = h[0].Config.Join
		late.up()
		for _, o := range h[2:] {
			nodetest.Pass(12 * time.Second)
			o.list(false)
		}
		p.end(true, h[2:]...)
		nodetest.Pass(40 * time.Second)
		wantGone(t, "after the pool has shrunk", "", h[:2]...)
	})
}

// TestShortRunCountsAsListed checks that a host that is scaled down is not missed, even if it runs
// once more after the seed name has dropped it, as the pod of a DaemonSet does.
func TestShortRunCountsAsListed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, h := newFleet(t, 3)
		h[2].Down(false)
		h[2].list(false)
		nodetest.Pass(15 * time.Second)
		h[2].up()
		nodetest.Pass(3 * time.Second)
		h[2].Down(true)
		nodetest.Pass(30 * time.Second)
		wantGone(t, "after its second run", "", h[:2]...)
	})
}

// TestDeadCountsUntilForgetAfter checks that all members stop missing a dead member together after
// ForgetAfter, if the seed's DNS name has not dropped that member.
func TestDeadCountsUntilForgetAfter(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		p, h := newFleet(t, 3)
		h[2].Down(true)
		nodetest.Pass(h[0].Config.ForgetAfter - time.Minute)
		h[2] = p.grow(1)[0]
		nodetest.Pass(20 * time.Second)
		wantGone(t, "before", "n2 dead", h...)
		if err := h[0].Remove(t.Context(), "m2"); err == nil || err.Error() != "no member is named m2: did you mean n2?" {
			t.Errorf("remove a misspelled name: %v", err)
		}
		nodetest.Pass(time.Minute)
		wantGone(t, "after", "", h...)
	})
}

// TestLastMemberMissesOne checks that the only remaining member misses the member that went last,
// however it went. That lasts over a restart and beyond ForgetAfter, until there is a partner again
// or an operator ends it.
func TestLastMemberMissesOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, h := newFleet(t, 4)
		p.end(false, h[3])
		p.end(true, h[2])
		nodetest.Pass(30 * time.Second)
		wantGone(t, "a pair", "", h[:2]...)
		p.end(false, h[1])
		nodetest.Pass(h[0].Config.ForgetAfter + time.Minute)
		h[0].Down(false)
		h[0].up()
		nodetest.Pass(10 * time.Second)
		wantGone(t, "alone", "n1 left", h[0])

		h[1] = p.grow(1)[0]
		nodetest.Pass(10 * time.Second)
		wantGone(t, "a pair again", "", h[:2]...)
		p.end(true, h[1])
		nodetest.Pass(30 * time.Second)
		wantGone(t, "alone again", "n4 dead", h[0])
		if err := h[0].Remove(t.Context(), "n4"); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(30 * time.Second)
		wantGone(t, "removed", "", h[0])
	})
}

// TestReturnAmongStrangers lets a host return with its state after all other hosts were replaced.
// It must keep its own write, revive no deleted entry, and make no member miss its former peers.
func TestReturnAmongStrangers(t *testing.T) {
	need.Long(t)
	for _, kill := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			p, old := newFleet(t, 3)
			back := old[2]
			old[0].Write(t, 1, 1)
			nodetest.Pass(20 * time.Second)
			back.Write(t, 2, 2) // in the last moment: no report covers it
			p.Converge(t, time.Second)
			nodetest.Pass(2 * time.Second)
			back.Down(kill)
			back.list(false)
			back.Write(t, 3, 3)
			nodetest.Pass(30 * time.Second)
			wantGone(t, "while it is away", "", old[:2]...)
			old[1].RemoveKeys(t, 1, 3)

			h := p.grow(2)
			p.end(false, old[:2]...) // and the name still lists them
			old[0].list(true)
			old[1].list(true)
			nodetest.Pass(150 * time.Second)
			next := p.grow(2) // these have met none of the three
			p.end(false, h...)
			next[0].Down(false)
			next[0].up()
			nodetest.Pass(time.Minute)
			if s := next[0].MapStatus(t); (s.HeldBackBy == back.Config.Node) != kill || (s.Tombstones > 0) != kill {
				t.Errorf("kill %v: %d tombstones, held back by %q", kill, s.Tombstones, s.HeldBackBy)
			}

			back.list(true)
			back.up()
			nodetest.Pass(30 * time.Second)
			p.Converge(t, time.Second)
			if content := next[0].Map.Content(); len(content) != 1 || content[string(nodetest.Number(3))] == "" {
				t.Errorf("kill %v: the map has %x, want key 3 alone", kill, content)
			}
			wantGone(t, "when it is back", "", append(next, back)...)
		})
	}
}

// cost is what a pair of idle members costs.
type cost struct{ members, status, traffic, memory float64 }

// costAfter returns the cost of a pair after other hosts have joined, written and gone. The parameter
// past is the number of those hosts, and entries is the number of entries in the pair's map.
func costAfter(t *testing.T, past, entries int, kill bool) (c cost) {
	heap := func() float64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC()
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc)
	}
	size := func(v any) float64 {
		text, err := json.MarshalIndent(v, "", " ")
		if err != nil {
			t.Fatal(err)
		}
		return float64(strings.Count(string(text), "\n"))
	}
	synctest.Test(t, func(t *testing.T) {
		p, pair := newFleet(t, 2)
		for _, h := range pair {
			h.Down(false)
			h.Config.ForgetAfter = node.DefaultForgetAfter // deletes still wait for all that were killed
			h.Config.StateDir = t.TempDir()                // a fake disk is on the heap
			h.up()
		}
		pair[0].Write(t, 1, 0)
		for p.made < 2+past {
			hosts := p.grow(5)
			for _, h := range hosts {
				h.Write(t, 1, p.made)
			}
			nodetest.Pass(2 * time.Second)
			p.end(kill, hosts...)
			nodetest.Pass(8 * time.Second)
		}
		for key := range entries {
			if pair[0].Write(t, key, key); key%1000 == 0 {
				nodetest.Pass(100 * time.Millisecond)
			}
		}
		nodetest.Pass(3 * time.Minute)
		wantGone(t, "in the end", "", pair...)
		s := pair[0].report()
		c.members, c.status = size(s.Members), size(s)

		sent := p.Net.Traffic(pair[0].Addr).BytesOut()
		nodetest.Pass(2 * time.Minute)
		c.traffic = float64(p.Net.Traffic(pair[0].Addr).BytesOut() - sent)

		// The agents' memory is the part of the heap that stopping them frees. The rest belongs to
		// the rig.
		c.memory = heap()
		for _, h := range pair {
			h.Down(true)
			h.Kernel.Close()
			h.Node = nil
		}
		nodetest.Pass(time.Minute)
		c.memory -= heap()
		runtime.KeepAlive(pair)
	})
	return c
}

// TestPastMembersCostNothing prints what a pair costs after many hosts came and went, against a
// fresh pair. It measures the heap, so it runs beside no other test. With MAPGOSSIP_EXHAUSTIVE=1
// the hosts are 1000.
//
// A past member does leave some hundred bytes. In the rig an agent is little more than its entries,
// without the megabytes of a process, so the map of both pairs has 50 entries for each past member.
func TestPastMembersCostNothing(t *testing.T) {
	need.Long(t)
	past := 10
	if nodetest.Exhaustive() {
		past = 1000
	}
	fresh := costAfter(t, 0, 50*past, false)
	for _, kill := range []bool{false, true} {
		c := costAfter(t, past, 50*past, kill)
		for _, row := range []struct {
			what       string
			got, fresh float64
		}{
			{"lines of the members", c.members, fresh.members}, {"lines of the status", c.status, fresh.status},
			{"bytes sent in two minutes", c.traffic, fresh.traffic}, {"bytes of heap", c.memory, fresh.memory},
		} {
			text := fmt.Sprintf("%d past members, kill %v: %.0f %s, %.2f times the %.0f of a fresh pair", past, kill, row.got, row.what, row.got/row.fresh, row.fresh)
			if t.Log(text); row.got > 1.5*row.fresh {
				t.Error("too many")
			}
		}
	}
}
