package node_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// startLRUQuota starts three hosts that count in LRU maps.
func startLRUQuota(t *testing.T, seed uint64, mapType string, change func(*node.Config)) (hosts quotaHosts) {
	r := nodetest.New(t, seed, simnet.Link{Delay: time.Millisecond})
	for i := range 3 {
		l := prepareCounting(r, i, mapType)
		l.Config.Maps[0].Fields = quotaFields
		change(&l.Config)
		l.Up()
		hosts = append(hosts, l)
	}
	nodetest.Pass(5 * time.Second)
	return hosts
}

// countIn is a program that creates an element if necessary, and adds to it.
func countIn(t *testing.T, l *nodetest.Host, key int, n uint64) {
	t.Helper()
	var err error
	if !l.Map.Use(countedKey(key)) {
		err = l.Map.Write(countedKey(key), counted(0, 0, 0), 0)
	}
	err = errors.Join(err, l.Map.Add(countedKey(key), 0, 8, n, 0))
	if err != nil {
		t.Fatal(err)
	}
}

// sumIn returns the counter of an element, summed over all CPUs, or 0 if the element is missing.
func sumIn(l *nodetest.Host, key int) uint64 {
	value := readCounted(l, key)
	if value == nil {
		return 0
	}
	return binary.NativeEndian.Uint64(value)
}

func evictQuota(t *testing.T, l *nodetest.Host) {
	t.Helper()
	err := l.Map.Evict(countedKey(client), 0)
	if err != nil && !errors.Is(err, mapwatch.ErrNotFound) {
		t.Fatal(err)
	}
}

// lruStory is a random history of one client, and the oracle for the law of sums in LRU maps.
type lruStory struct {
	*testing.T
	random *rand.Rand
	hosts  quotaHosts
	down   map[*nodetest.Host]bool
	total  uint64 // Programs have added this much for the client.
	keys   int    // Floods have used the keys up to this one.
}

// TestSumLawInLRUMaps checks that a sum is never too high, and is exact while no host evicts the
// element. Each story begins without evictions, and then loses the element in every way.
func TestSumLawInLRUMaps(t *testing.T) {
	need.Long(t)
	for s := range nodetest.Seeds(96) {
		t.Run(fmt.Sprint("seed ", s), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				random := rand.New(rand.NewPCG(s, 0))
				mapType := []string{mapwatch.TypeLRUHash, mapwatch.TypeLRUPerCPUHash}[s%2]
				hosts := startLRUQuota(t, s, mapType, func(c *node.Config) {
					if random.IntN(2) == 0 {
						c.Capture = mapwatch.ModeScan
					}
					switch m := &c.Maps[0]; s / 2 % 4 {
					case 1:
						m.Evict = node.EvictDelete
					case 2:
						m.Expire, m.Refresh = 2*time.Minute, 20*time.Second
					}
				})
				story := &lruStory{T: t, random: random, hosts: hosts, down: map[*nodetest.Host]bool{}, keys: client}
				for range 20 {
					story.play(random.IntN(harmlessEvents))
				}
				story.heal()
				story.wantSum("without evictions", story.total)

				for range 60 {
					story.play(random.IntN(allEvents))
				}
				story.heal()
				before := sumIn(hosts[0], client)
				story.wantSum("after the evictions", before)
				for _, l := range hosts {
					countIn(t, l, client, 1)
				}
				story.pass(10 * time.Second)
				story.wantSum("after three more additions", before+3)
			})
		})
	}
}

// The first events of lruStory.play leave the client's element in all maps.
const harmlessEvents, allEvents = 7, 16

func (s *lruStory) play(event int) {
	l := s.hosts[s.random.IntN(len(s.hosts))]
	switch event {
	case 0, 1, 2, 3:
		s.add(l)
	case 4:
		s.stop(l)
	case 5:
		s.start(l)
	case 6:
		s.hosts.cutOff()
	case 7:
		l.Rig.Net.Heal()
	case 8:
		evictQuota(s.T, l)
	case 9:
		evictQuota(s.T, l)
		s.add(l)
	case 10:
		deleteQuota(s.T, l)
		s.pass(time.Duration(s.random.IntN(2)) * time.Second)
		s.add(l)
	case 11: // A program lowers the counter.
		if l.Map.Shape().CPUs == 0 && sumIn(l, client) > 0 {
			writeQuota(s.T, l, sumIn(l, client)/2)
		}
	case 12, 13:
		s.flood(l)
	case 14: // A loader replaces the map, and copies the element or not.
		s.pass(3 * time.Second)
		copied := sumIn(l, client) * s.random.Uint64N(2)
		l.Map = l.Kernel.AddMap(l.Map.Shape())
		countIn(s.T, l, client, copied)
		s.start(l)
		s.pass(3 * time.Second)
	case 15: // A new host takes the place of this one.
		s.stop(l)
		l.Disk, l.Map = fakefs.New(), l.Kernel.AddMap(l.Map.Shape())
		s.start(l)
	}
	s.Logf("event %d on %s: %#x %#x %#x", event, l.Config.Node, sumIn(s.hosts[0], client), sumIn(s.hosts[1], client), sumIn(s.hosts[2], client))
	s.pass(time.Duration(s.random.Int64N(int64(1500 * time.Millisecond))))
}

// add adds 1, or more than all earlier additions together, so that no earlier loss can hide a double
// count of this one.
func (s *lruStory) add(l *nodetest.Host) {
	n := uint64(1)
	if s.random.IntN(2) == 0 && s.total < 1<<58 {
		n += 3 * s.total
	}
	countIn(s.T, l, client, n)
	s.total += n
}

func (s *lruStory) stop(l *nodetest.Host) {
	if !s.down[l] {
		l.Down(s.random.IntN(2) == 0)
	}
	s.down[l] = true
}

func (s *lruStory) start(l *nodetest.Host) {
	if s.down[l] {
		l.Up()
	}
	s.down[l] = false
}

// flood makes the stores drop the client's entry, while the program of one host keeps its element.
func (s *lruStory) flood(keeper *nodetest.Host) {
	for range 8 {
		l := s.hosts[s.random.IntN(len(s.hosts))]
		for range 20 {
			s.keys++
			countIn(s.T, l, s.keys, 1)
			keeper.Map.Use(countedKey(client))
		}
		s.pass(300 * time.Millisecond)
	}
}

// pass lets time pass, and fails if a host has more than all programs have added.
func (s *lruStory) pass(d time.Duration) {
	const tick = 250 * time.Millisecond
	for ; d > 0; d -= tick {
		nodetest.Pass(min(d, tick))
		for _, l := range s.hosts {
			if got := sumIn(l, client); got > s.total {
				s.Fatalf("%s counts %#x, and programs have added %#x", l.Config.Node, got, s.total)
			}
		}
	}
}

// heal ends all faults, and lets the client return to all hosts.
func (s *lruStory) heal() {
	s.hosts[0].Rig.Net.Heal()
	for _, l := range s.hosts {
		s.start(l)
	}
	for range 2 {
		s.pass(15 * time.Second)
		for _, l := range s.hosts {
			evictIfDropped(s.T, l)
			countIn(s.T, l, client, 1)
			s.total++
		}
	}
	s.pass(15 * time.Second)
}

// evictIfDropped evicts an element without an entry, which no agent shares until the kernel
// evicts it, or a further flood shows that it is in use.
func evictIfDropped(t *testing.T, l *nodetest.Host) {
	e, known := l.Binding("flows").State.Store.Get(countedKey(client))
	if known && e.Deleted {
		evictQuota(t, l)
		nodetest.Pass(3 * time.Second)
	}
}

func (s *lruStory) wantSum(when string, sum uint64) {
	for _, l := range s.hosts {
		if got := sumIn(l, client); got != sum {
			s.Fatalf("%s, %s counts %#x, want %#x", when, l.Config.Node, got, sum)
		}
	}
}

func TestEvictionsAndResetsInLRUMap(t *testing.T) {
	for _, capture := range []mapwatch.Mode{node.DefaultConfig().Capture, mapwatch.ModeScan} {
		synctest.Test(t, func(t *testing.T) {
			hosts := startLRUQuota(t, 1, mapwatch.TypeLRUHash, func(c *node.Config) { c.Capture = capture })
			hosts.add(t, 100)
			hosts.want(t, "at first", 300)

			evictQuota(t, hosts[0])
			nodetest.Pass(30 * time.Second)
			addQuota(t, hosts[0], 5)
			hosts.want(t, "after an eviction that the agent has seen", 305)

			hosts[1].Down(true)
			evictQuota(t, hosts[1])
			addQuota(t, hosts[1], 5)
			hosts[1].Up()
			hosts.want(t, "after an eviction that the agent has missed", 305)

			writeQuota(t, hosts[2], 200)
			hosts.want(t, "after a program has written a lower number", 305)

			_, err := hosts[0].PutCounters(t.Context(), "flows", fmt.Sprint(client), fmt.Sprintf("0x%x", counted(10, 0, 0)))
			if err != nil {
				t.Fatal(err)
			}
			hosts.want(t, "after an operator's reset", 10)

			_, err = hosts[0].Load(t.Context(), "flows", strings.NewReader(""), node.LoadOptions{Replace: true, Force: true})
			if err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(time.Second)
			hosts.add(t, 1)
			hosts.want(t, "after an operator's delete and three additions", 3)
		})
	}
}

// TestHooksKeepCountsOfRecreatedElement creates an element again before the agent has handled the
// record of its eviction, as happens during a flood.
func TestHooksKeepCountsOfRecreatedElement(t *testing.T) {
	for _, mapType := range []string{mapwatch.TypeLRUHash, mapwatch.TypeLRUPerCPUHash} {
		synctest.Test(t, func(t *testing.T) {
			hosts := startLRUQuota(t, 1, mapType, func(*node.Config) {})
			story := &lruStory{T: t, hosts: hosts, total: 350}
			for _, l := range hosts {
				countIn(t, l, client, 100)
			}
			story.pass(10 * time.Second)
			evictQuota(t, hosts[0])
			countIn(t, hosts[0], client, 50)
			story.pass(10 * time.Second)
			story.wantSum(mapType, story.total)
		})
	}
}

func TestCounterWrapsInLRUMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts := startLRUQuota(t, 1, mapwatch.TypeLRUHash, func(c *node.Config) { c.Maps[0].Fields = "value[0:4]: count up" })
		addQuota(t, hosts[0], math.MaxUint32-4)
		hosts.want(t, "just below the limit", math.MaxUint32-4)
		if err := hosts[1].Map.Add(countedKey(client), 0, 4, 15, 0); err != nil {
			t.Fatal(err)
		}
		hosts.want(t, "after the wrap", 10)
	})
}

// TestFloodLeavesNoCounts sends 40 times as many sources as the maps hold, while agents are killed.
func TestFloodLeavesNoCounts(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		hosts := startLRUQuota(t, 1, mapwatch.TypeLRUHash, func(*node.Config) {})
		capacity, key, sent := hosts[0].Map.Shape().MaxEntries, client, uint64(0)
		for round := range 40 * capacity / 6 {
			for _, l := range hosts {
				countIn(t, l, client, 1)
				countIn(t, l, key+1, 1)
				countIn(t, l, key+2, 1)
				key, sent = key+2, sent+1
			}
			if round%100 == 50 {
				hosts[round%3].Down(true)
				hosts[round%3].Up()
			}
			nodetest.Pass(200 * time.Millisecond)
		}
		hosts.want(t, "for the busy client", sent)
		nodetest.Pass(5 * time.Minute)
		for _, l := range hosts {
			shares, tombstones := l.CountsStore("flows").Len()
			if shares+tombstones > 2*capacity {
				t.Errorf("%s has %d shares and %d tombstones for a map of %d", l.Config.Node, shares, tombstones, capacity)
			}
		}
	})
}

// Each renewal is sent again and evicts another element, so keys that have counted once must get none.
func TestFloodWithCountsIsNotRenewed(t *testing.T) {
	need.Long(t)
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		hosts := startLRUQuota(t, 1, mapwatch.TypeLRUHash, mode)
		capacity := hosts[0].Map.Shape().MaxEntries
		keys := 6 * capacity
		for key := range keys {
			countIn(t, hosts[0], key, 1)
			// The real kernel takes the agent's exchange for a use, and so keeps some elements longer than newer ones.
			for _, l := range hosts {
				for earlier := max(key-2*capacity, 0); earlier < key; earlier++ {
					if earlier%4 == 0 {
						l.Map.Use(countedKey(earlier))
					}
				}
			}
			nodetest.Pass(250 * time.Millisecond)
		}
		nodetest.Pass(time.Minute)
		renewed := 0
		for _, l := range hosts {
			renewed += int(l.Binding("flows").State.Counters.Refreshed)
		}
		if renewed > keys/10 {
			t.Errorf("%d renewals for %d keys", renewed, keys)
		}
		hosts[0].Rig.WantSync(t, true, "", "")
	})
}

func TestPlainCountInLRUMapIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := prepareCounting(nodetest.New(t, 1, simnet.Link{}), 0, mapwatch.TypeLRUHash)
		l.Config.Maps[0].Fields = quotaFields + "\nvalue[8:12]: count"
		_, err := node.New(l.Config)
		if !errors.Is(err, mapwatch.ErrUnsupported) || !strings.Contains(err.Error(), "write 'count up'") {
			t.Fatal(err)
		}
	})
}

// TestSumsOutlastFloodOnOtherHost floods one host with new keys, while clients are busy on a second
// host. The other hosts evict them. There are too many clients for renewals, so their entries become
// the oldest ones.
func TestSumsOutlastFloodOnOtherHost(t *testing.T) {
	need.Long(t)
	for _, mapType := range []string{mapwatch.TypeLRUHash, mapwatch.TypeLRUPerCPUHash} {
		t.Run(mapType, func(t *testing.T) {
			nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
				hosts := startLRUQuota(t, 1, mapType, mode)
				flooded, busy := hosts[0], hosts[1]
				capacity := flooded.Map.Shape().MaxEntries
				clients := capacity * 3 / 4
				countAll := func(l *nodetest.Host, n uint64) {
					for key := range clients {
						countIn(t, l, key, n)
					}
				}
				countAll(flooded, 1000)
				nodetest.Pass(10 * time.Second)
				rounds := 3 * capacity
				for round := range rounds {
					countIn(t, flooded, clients+round, 1)
					countAll(busy, 1)
					for key := range clients {
						_ = flooded.Map.Evict(countedKey(key), 0) // The element may be missing already.
						_ = hosts[2].Map.Evict(countedKey(key), 0)
					}
					nodetest.Pass(250 * time.Millisecond)
				}
				nodetest.Pass(10 * time.Second)
				// The flood also makes the busy host evict clients. Only a last value saves their unread counts.
				total := uint64(1000 + rounds)
				least := uint64(1000)
				if mapType == mapwatch.TypeLRUHash && busy.Config.Capture != mapwatch.ModeScan {
					least = total
				}
				for key := range clients {
					if e, known := busy.Binding("flows").State.Store.Get(countedKey(key)); !known || e.Deleted {
						t.Fatalf("the entry of client %d was dropped", key)
					}
					if got := sumIn(busy, key); got < least || got > total {
						t.Fatalf("client %d has the sum %d, want %d to %d", key, got, least, total)
					}
				}
			})
		})
	}
}

// TestHooksKeepCountsOfEvictedElement evicts an element before a scan has read its latest counts.
func TestHooksKeepCountsOfEvictedElement(t *testing.T) {
	for name, returnsAfter := range map[string]time.Duration{"at once": 0, "later": 10 * time.Second} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				hosts := startLRUQuota(t, 1, mapwatch.TypeLRUHash, func(*node.Config) {})
				hosts.add(t, 100)
				hosts.want(t, "at first", 300)
				countIn(t, hosts[0], client, 20)
				evictQuota(t, hosts[0])
				countIn(t, hosts[0], client, 1000) // The agent never reads this element.
				evictQuota(t, hosts[0])
				if returnsAfter > 0 {
					nodetest.Pass(returnsAfter)
				}
				countIn(t, hosts[0], client, 5)
				hosts.want(t, "after the evictions", 1325)
			})
		})
	}
}
