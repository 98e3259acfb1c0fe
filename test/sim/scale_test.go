package sim

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// simulatedLink is a network that clusters are measured on.
type simulatedLink struct {
	name string
	simnet.Link
}

var (
	cleanLink = simulatedLink{"clean", simnet.Link{}}
	lossyLink = simulatedLink{"20 % loss", simnet.Link{Loss: 0.2}}
	lateLink  = simulatedLink{"1 to 2 ms", simnet.Link{Delay: time.Millisecond, Jitter: time.Millisecond}}
)

// TestSimulation measures clusters of real Nodes in virtual time: 2000 keys are
// written on up to ten members within a second, one in ten twice, by another
// member. (300 keys where members pass changes on, but for the clean link in an
// exhaustive run.) It holds the goals of convergence, and prints for each cluster
//
//   - the time from the last write until all kernel maps and digests are equal,
//   - copies: the entries that members received, by rumors and anti-entropy
//     together, for each write and each other member,
//   - the bytes that a member sent in a second, meanwhile and at rest,
//   - how long the test took.
//
// MAPGOSSIP_SIMULATE=300 measures that many members instead, on the clean link and with loss, and
// 300/10 puts them into 10 zones. A thousand take half an hour for each of the two, and 16 GB of memory.
// MAPGOSSIP_EXHAUSTIVE=1 measures all links with all sizes.
func TestSimulation(t *testing.T) {
	need.Long(t)
	t.Parallel()
	type cluster struct {
		members, zones int
		link           simulatedLink
	}
	clusters := []cluster{{3, 1, lossyLink}, {10, 1, lateLink}, {40, 1, cleanLink}, {40, 4, lossyLink}}
	if nodetest.Exhaustive() {
		clusters = nil
		for _, size := range []int{3, 10, 30, 100} {
			for _, link := range []simulatedLink{cleanLink, lossyLink, lateLink} {
				clusters = append(clusters, cluster{size, 1, link})
			}
		}
	}
	if members, zones := wanted(t); members > 0 {
		clusters = []cluster{{members, zones, cleanLink}, {members, zones, lossyLink}}
	}
	for _, c := range clusters {
		began := time.Now()
		var m measured
		synctest.Test(t, func(t *testing.T) { m = measure(t, c.members, c.zones, c.link.Link) })
		size := fmt.Sprint(c.members, " members")
		if c.zones > 1 {
			size += fmt.Sprintf(" in %d zones", c.zones)
		}
		t.Logf("%s, %-9s: equal after %6v, %.2f copies, %6.1f kB/s a member, %5.2f kB/s at rest, formed in %v; %.1f s real",
			size, c.link.name, m.took, m.copies, m.loaded/1e3, m.resting/1e3, m.formed, time.Since(began).Seconds())
		goal := 3 * time.Second
		if c.link.Loss > 0 {
			goal = 10 * time.Second
		}
		if m.took > goal {
			t.Errorf("%s, %s: equal after %v, want at most %v", size, c.link.name, m.took, goal)
		}
		if c.link.Loss == 0 && m.copies > 4 {
			t.Errorf("%s, %s: %.2f copies an entry, want at most 4", size, c.link.name, m.copies)
		}
	}
}

// measured is one line of what TestSimulation prints.
type measured struct {
	formed, took    time.Duration
	copies          float64
	loaded, resting float64 // bytes a member a second
}

func measure(t *testing.T, members, zones int, link simnet.Link) (m measured) {
	s := simulate(t, members, link, 64, inZones(zones))
	nodetest.Pass(20 * time.Second) // the membership updates have spread
	resting := s.totals()
	nodetest.Pass(10 * time.Second)
	begin := s.totals()
	keys := 2000
	if members > 32 && (!nodetest.Exhaustive() || link != cleanLink.Link) {
		keys = 300 // each is passed on by every member
	}
	writes := s.load(t, s.Members[:min(members, 10)], 0, keys, time.Second)
	m.formed, m.took = s.took, s.Converge(t, time.Minute)
	end := s.totals()
	m.copies = float64(end.entries-begin.entries) / float64(writes) / float64(members-1)
	m.loaded, m.resting = s.rate(begin, end), s.rate(resting, begin)
	for _, n := range s.Members { // if a thousand leave in order, that takes longer than all else
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	}
	return m
}

// TestSimulationCounts measures the traffic for counters to which the programs of all members add each second. It prints the
// bytes that a member sends each second, in total and for each counter and member. MAPGOSSIP_SIMULATE=100 measures that many
// members instead of 10.
func TestSimulationCounts(t *testing.T) {
	need.Long(t)
	t.Parallel()
	members, _ := wanted(t)
	members = cmp.Or(members, 10)
	synctest.Test(t, func(t *testing.T) {
		const counters, seconds = 10, 20
		s := simulate(t, members, simnet.Link{}, 8, func(_ int, c *node.Config) { c.Maps[0].Fields = "value[0:8]: count" })
		var keys [][]byte
		for i := range counters {
			s.put(t, s.Members[0], i, 0)
			keys = append(keys, append(nodetest.Number(i), make([]byte, s.shape.KeyBytes-8)...))
		}
		nodetest.Pass(20 * time.Second)
		begin := s.totals()
		for range seconds {
			for _, n := range s.Members {
				for _, key := range keys {
					if err := n.Map.Add(key, 0, 8, 1, 0); err != nil {
						t.Fatal(err)
					}
				}
			}
			nodetest.Pass(time.Second)
		}
		rate := s.rate(begin, s.totals())
		nodetest.Pass(10 * time.Second)
		for _, n := range s.Members {
			for _, key := range keys {
				value, _ := n.Map.Get(key)
				if binary.NativeEndian.Uint64(value) != uint64(seconds*members) {
					t.Errorf("%s has counted %x, want %d", n.Name, value, seconds*members)
				}
			}
		}
		t.Logf("%d members: %.1f kB/s a member, %.0f B/s for each counter and member", members, rate/1e3, rate/counters/float64(members))
	})
}
