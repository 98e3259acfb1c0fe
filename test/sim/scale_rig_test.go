package sim

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// simulation is a cluster of any size whose map has keys of 16 bytes.
type simulation struct {
	*nodetest.Rig
	shape  mapwatch.Shape
	change []func(member int, c *node.Config)
	dice   *rand.Rand
	took   time.Duration // until the cluster had formed
}

// simulate starts members, all of which join the first, and lets time pass
// until each knows all. Each has DefaultConfig with these changes. Must run inside a synctest
// bubble.
func simulate(t *testing.T, members int, link simnet.Link, valueBytes int, change ...func(member int, c *node.Config)) *simulation {
	s := &simulation{
		change: change,
		Rig:    nodetest.New(t, 1, link),
		shape:  mapwatch.Shape{KeyBytes: 16, ValueBytes: valueBytes, MaxEntries: 1 << 20},
		dice:   rand.New(rand.NewPCG(1, uint64(members))),
	}
	for range members {
		s.join()
		nodetest.Pass(time.Millisecond)
	}
	s.took = s.formed(t, members, 5*time.Minute)
	return s
}

// join starts one more member, with the intervals of DefaultConfig.
func (s *simulation) join() *nodetest.Member {
	c, kernel, m := s.Prepare(len(s.Members), s.shape)
	c.SyncInterval = node.DefaultSyncInterval
	for _, change := range s.change {
		change(len(s.Members), &c)
	}
	return s.Start(c, kernel, m)
}

// formed lets time pass until each member sees the given number of living members and has bound its map, and returns how long
// that took. Membership updates travel by random gossip, which sometimes misses a member. Only the next push/pull repairs that,
// and it comes every 90 s among 100 members.
func (s *simulation) formed(t *testing.T, living int, within time.Duration) (took time.Duration) {
	t.Helper()
	begin := time.Now()
	for at, ready := 0, 0; ready < len(s.Members); {
		n, states := s.Members[at], make(map[string]int)
		for _, m := range n.Members() {
			states[m.State]++
		}
		// If packets get lost, some members are always suspect.
		if states[gossip.StateAlive]+states[gossip.StateSuspect] == living && n.MapStatus(t).Bound {
			at, ready = (at+1)%len(s.Members), ready+1
			continue
		}
		if time.Since(begin) > within {
			t.Fatalf("after %v: %s sees %v, want %d living members", within, n.Name, states, living)
		}
		ready = 0
		nodetest.Pass(100 * time.Millisecond)
	}
	return time.Since(begin)
}

// put writes a key on a member: the value starts with number.
func (s *simulation) put(t *testing.T, n *nodetest.Member, key, value int) {
	t.Helper()
	k, v := make([]byte, s.shape.KeyBytes), make([]byte, s.shape.ValueBytes)
	copy(k, nodetest.Number(key))
	copy(v, nodetest.Number(value))
	if err := n.Map.Write(k, v, 0); err != nil {
		t.Fatal(err)
	}
}

// load writes keys [first, first+count) once each, spread over writers and
// over time, and each tenth key a second time by another writer. It returns
// how many writes that were.
func (s *simulation) load(t *testing.T, writers []*nodetest.Member, first, count int, over time.Duration) (writes int) {
	t.Helper()
	const tick = 50 * time.Millisecond
	ticks := max(1, int(over/tick))
	for i := range ticks {
		for key := first + count*i/ticks; key < first+count*(i+1)/ticks; key++ {
			writer := s.dice.IntN(len(writers))
			s.put(t, writers[writer], key, key)
			if writes++; key%10 == 0 && len(writers) > 1 {
				again := key - s.dice.IntN(min(100, key-first+1))
				s.put(t, writers[(writer+1)%len(writers)], again, -key)
				writes++
			}
		}
		if i < ticks-1 {
			nodetest.Pass(tick)
		}
	}
	return writes
}

// totals are the sums over all members.
type totals struct {
	entries uint64 // received, by rumors and by anti-entropy
	bytes   uint64 // sent, packets and streams
	at      time.Time
}

func (s *simulation) totals() (sum totals) {
	sum.at = time.Now()
	for _, n := range s.Members {
		sum.entries += n.Network(s.T).EntriesIn
		sum.bytes += s.Net.Traffic(n.Addr).BytesOut()
	}
	return sum
}

// rate returns the bytes that a member sent each second between two totals.
func (s *simulation) rate(before, after totals) float64 {
	return float64(after.bytes-before.bytes) / float64(len(s.Members)) / after.at.Sub(before.at).Seconds()
}

// wanted returns the cluster size that MAPGOSSIP_SIMULATE asks for, as MEMBERS or MEMBERS/ZONES. It returns 0 if the variable is
// unset.
func wanted(t *testing.T) (members, zones int) {
	t.Helper()
	text := os.Getenv("MAPGOSSIP_SIMULATE")
	if text == "" {
		return 0, 1
	}
	size, parts, zoned := strings.Cut(text, "/")
	members, err := strconv.Atoi(size)
	if zones = 1; zoned && err == nil {
		zones, err = strconv.Atoi(parts)
	}
	if err != nil || members < 2 || zones < 1 {
		t.Fatalf("MAPGOSSIP_SIMULATE=%q: want a number of members, 2 or more, such as 300, or 300/10 for 10 zones", text)
	}
	return members, zones
}

// inZones assigns the members to the zones round-robin.
func inZones(zones int) func(member int, c *node.Config) {
	return func(member int, c *node.Config) { c.Zone = fmt.Sprint("zone-", member%zones) }
}
