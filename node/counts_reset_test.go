package node_test

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

const (
	quotaFields = "value[0:8]: count up"
	plainFields = "value[0:8]: count"
	client      = 1 // client is the key of the only element.
)

// quotaHosts are hosts whose program counts one client's packets in value[0:8].
type quotaHosts []*nodetest.Host

// startQuota starts three hosts with these fields, and waits until they know each other.
func startQuota(t *testing.T, seed uint64, fields string, change func(*node.Config)) (hosts quotaHosts) {
	r := nodetest.New(t, seed, simnet.Link{Delay: time.Millisecond})
	for i := range 3 {
		l := prepareCounting(r, i, mapwatch.TypeHash)
		l.Config.Maps[0].Fields = fields
		change(&l.Config)
		l.Up()
		hosts = append(hosts, l)
	}
	nodetest.Pass(5 * time.Second)
	return hosts
}

func quotaOf(l *nodetest.Host) uint64 {
	if value, there := l.Map.Get(countedKey(client)); there {
		return binary.NativeEndian.Uint64(value)
	}
	return 0
}

// addQuota is a program that creates the element if necessary, and adds through the pointer.
func addQuota(t *testing.T, l *nodetest.Host, n uint64) {
	t.Helper()
	if _, there := l.Map.Get(countedKey(client)); !there {
		writeQuota(t, l, 0)
	}
	if err := l.Map.Add(countedKey(client), 0, 8, n, 0); err != nil {
		t.Fatal(err)
	}
}

func writeQuota(t *testing.T, l *nodetest.Host, n uint64) {
	t.Helper()
	if err := l.Map.Write(countedKey(client), counted(n, 0, 0), 0); err != nil {
		t.Fatal(err)
	}
}

func deleteQuota(t *testing.T, l *nodetest.Host) {
	t.Helper()
	if _, there := l.Map.Get(countedKey(client)); !there {
		return
	}
	if err := l.Map.Remove(countedKey(client), 0); err != nil {
		t.Fatal(err)
	}
}

// reloadQuota is a loader that replaces the kernel map, and writes n unless that is 0.
func reloadQuota(t *testing.T, l *nodetest.Host, n uint64) {
	if l.Map = l.Kernel.AddMap(l.Map.Shape()); n != 0 {
		writeQuota(t, l, n)
	}
}

func (hosts quotaHosts) add(t *testing.T, n uint64) {
	for _, l := range hosts {
		addQuota(t, l, n)
	}
}

// settle lets enough time pass for a sum that is too high to show, and returns the hosts' sum.
func (hosts quotaHosts) settle(t *testing.T) uint64 {
	t.Helper()
	nodetest.Pass(30 * time.Second)
	for _, l := range hosts {
		if quotaOf(l) != quotaOf(hosts[0]) {
			t.Fatalf("%s counts %d, and %s counts %d", l.Config.Node, quotaOf(l), hosts[0].Config.Node, quotaOf(hosts[0]))
		}
	}
	return quotaOf(hosts[0])
}

func (hosts quotaHosts) want(t *testing.T, when string, sum uint64) {
	t.Helper()
	if got := hosts.settle(t); got != sum {
		t.Fatalf("%s, the hosts count %d, want %d", when, got, sum)
	}
}

// cutOff partitions the first host from the others.
func (hosts quotaHosts) cutOff() {
	hosts[0].Rig.Net.Partition([]string{hosts[0].Addr}, []string{hosts[1].Addr, hosts[2].Addr})
}

func TestResetTakesEffectOnce(t *testing.T) {
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		hosts := startQuota(t, 1, quotaFields, mode)
		hosts.add(t, 1000)
		hosts.want(t, "in the old month", 3000)
		hosts[2].Down(false)
		for _, l := range hosts {
			writeQuota(t, l, 0)
		}
		nodetest.Pass(3 * time.Second)
		hosts.add(t, 100)
		nodetest.Pass(time.Minute)
		hosts[2].Up()
		hosts.want(t, "in the new month", 300)
		if hosts[0].MapStatus(t).CounterFell {
			t.Error("the status warns of a reset of count up")
		}
	})
}

func TestDeletedCountsStayDeleted(t *testing.T) {
	need.Long(t)
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		hosts := startQuota(t, 1, plainFields, mode)
		hosts.add(t, 100)
		hosts.want(t, "at first", 300)
		hosts[2].Down(false)
		deleteQuota(t, hosts[0])
		nodetest.Pass(5 * time.Second)
		addQuota(t, hosts[0], 1)
		nodetest.Pass(5 * time.Second)
		hosts[2].Up()
		hosts.want(t, "one packet after the delete", 1)
		nodetest.Pass(3 * time.Minute) // The base of the delete is collected.
		hosts.add(t, 1)
		hosts.want(t, "three packets later", 4)
	})
}

// The state directory still has the tombstones that the store has collected.
func TestForgottenDeleteEndsNoCountsAtRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts := startWithPast(t)
		deleteQuota(t, hosts[0])
		nodetest.Pass(pastTombstones)
		addQuota(t, hosts[0], 5)
		hosts.want(t, "after the delete", 5)
		hosts[1].Down(false)
		hosts[1].Up()
		hosts.want(t, "after a restart", 5)
	})
}

// The element is back before a scan has seen its delete. Only another host's counts have made the
// agent look at it meanwhile.
func TestDeleteBetweenTwoScans(t *testing.T) {
	for _, fields := range []string{plainFields, quotaFields} {
		synctest.Test(t, func(t *testing.T) {
			hosts := startQuota(t, 1, fields, func(c *node.Config) { c.Capture = mapwatch.ModeScan })
			hosts.add(t, 1000)
			hosts.want(t, "at first", 3000)
			hosts[0].Down(false)
			hosts[0].Config.ScanInterval = time.Hour
			hosts[0].Up()
			hosts.want(t, "with rare scans", 3000)
			deleteQuota(t, hosts[0])
			addQuota(t, hosts[1], 5)
			for quotaOf(hosts[2]) == 3000 {
				nodetest.Pass(time.Millisecond)
			}
			nodetest.Pass(5 * time.Millisecond)
			addQuota(t, hosts[0], 1)
			if got := hosts.settle(t); got == 0 || got > 6 {
				t.Errorf("%s: the hosts count %d, after 6 packets since the delete", fields, got)
			}
		})
	}
}

// A host that is cut off expires a client who is busy elsewhere. That must not reset the quota.
func TestExpiryOnOneSideKeepsCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts := startQuota(t, 1, quotaFields, func(c *node.Config) { c.Maps[0].Expire, c.Maps[0].Refresh = time.Minute, 10*time.Second })
		for round := range 30 {
			if round == 2 {
				hosts.cutOff()
			} else if round == 22 {
				hosts[0].Rig.Net.Heal()
			}
			addQuota(t, hosts[1], 1)
			nodetest.Pass(5 * time.Second)
		}
		hosts.want(t, "after the partition", 30)
	})
}

// One host expires an element first. The others must not take the loss of its share for a use.
func TestIdleCounterExpiresOnce(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		const expire = 12 * time.Second
		var ahead time.Duration
		hosts := startQuota(t, 1, quotaFields, func(c *node.Config) {
			c.Capture, c.Maps[0].Expire, c.Maps[0].Refresh = mapwatch.ModeScan, expire, expire/4
			ahead += 330 * time.Millisecond // Each host scans at another moment.
			offset := ahead
			c.Now = func() time.Time { return time.Now().Add(offset) }
		})
		hosts[0].Rig.Net.SetLink(simnet.Link{Delay: time.Millisecond, Reorder: 0.5, Hold: 50 * time.Millisecond})
		for round := range 12 {
			for i := range hosts {
				addQuota(t, hosts[(round+i)%3], 5)
				nodetest.Pass(time.Duration(round) * 70 * time.Millisecond)
			}
			nodetest.Pass(expire / 2)
			for range 3 * expire / time.Second {
				nodetest.Pass(time.Second)
				for _, l := range hosts {
					if got := quotaOf(l); got != 15 && got != 0 {
						t.Fatalf("round %d: %s counts %d of 15", round, l.Config.Node, got)
					}
				}
			}
			hosts.want(t, "after the expiry", 0)
		}
	})
}

func TestCopiedCountsAreNoTraffic(t *testing.T) {
	need.Long(t)
	for _, c := range []struct {
		fields      string
		found, want uint64
	}{
		{plainFields, 900, 900},
		{plainFields, 905, 900},
		{plainFields, 5, 900},
		{quotaFields, 900, 900},
		{quotaFields, 5000, 5000},
		{quotaFields, 895, 900},
	} {
		for _, restarts := range []bool{false, true} {
			t.Run(fmt.Sprint(c, restarts), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					hosts := startQuota(t, 1, c.fields, func(*node.Config) {})
					hosts.add(t, 300)
					hosts.want(t, "at first", 900)
					if restarts {
						hosts[1].Down(false)
					}
					if reloadQuota(t, hosts[1], c.found); restarts {
						hosts[1].Up()
					}
					hosts.want(t, "in the new map", c.want)
					hosts.add(t, 1)
					hosts.want(t, "three packets later", c.want+3)
				})
			})
		}
	}
}

func TestBackupRestoredOnAllHosts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts := startQuota(t, 1, quotaFields, func(*node.Config) {})
		hosts.add(t, 300)
		hosts.want(t, "at first", 900)
		for _, l := range hosts {
			reloadQuota(t, l, 5000)
		}
		hosts.want(t, "in the new maps", 5000)
	})
}

// rollOut changes the map's configuration on one host after the other, by a reload and by a restart
// in turns. It calls between after each host.
func (hosts quotaHosts) rollOut(t *testing.T, restarts bool, change func(*node.MapConfig), between func()) {
	for _, l := range hosts {
		l.Config.Maps = []node.MapConfig{l.Config.Maps[0]}
		if change(&l.Config.Maps[0]); restarts {
			l.Down(false)
			l.Up()
		} else {
			l.Reconfigure(t, func(c *node.Config) { c.Maps = l.Config.Maps })
		}
		nodetest.Pass(5 * time.Second)
		between()
	}
}

func TestSumsOutliveOtherOptions(t *testing.T) {
	need.Long(t)
	for name, change := range map[string]func(*node.MapConfig){
		"field": func(c *node.MapConfig) { c.Fields += "\nvalue[12:16]: local" },
		"name":  func(c *node.MapConfig) { c.Name = "usage" },
		"up":    func(c *node.MapConfig) { c.Fields = quotaFields },
	} {
		for _, restarts := range []bool{false, true} {
			t.Run(fmt.Sprint(name, restarts), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					hosts := startQuota(t, 1, plainFields, func(*node.Config) {})
					hosts.add(t, 300)
					hosts.want(t, "at first", 900)
					for _, l := range hosts {
						reloadQuota(t, l, 0)
					}
					hosts.want(t, "in new maps", 900)
					hosts.rollOut(t, restarts, change, func() { hosts.add(t, 1) })
					hosts.want(t, "after the roll-out", 909)
				})
			})
		}
	}
}

func TestDeclaringACounter(t *testing.T) {
	need.Long(t)
	for before, want := range map[string]uint64{"": 500, "value[0:8]: local": 1500} {
		for _, restarts := range []bool{false, true} {
			t.Run(fmt.Sprint(before, restarts), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					hosts := startQuota(t, 1, before, func(*node.Config) {})
					hosts.add(t, 500)
					hosts.want(t, "before", 500)
					hosts.rollOut(t, restarts, func(c *node.MapConfig) { c.Fields = plainFields }, func() {})
					hosts.want(t, "as a counter", want)
					hosts.add(t, 1)
					hosts.want(t, "three packets later", want+3)
				})
			})
		}
	}
}

func TestFallingCounterIsNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts := startQuota(t, 1, plainFields, func(*node.Config) {})
		hosts.add(t, 10)
		hosts.want(t, "at first", 30)
		if hosts[0].MapStatus(t).CounterFell {
			t.Error("the status warns of a counter that has only risen")
		}
		writeQuota(t, hosts[0], 29)
		writeQuota(t, hosts[1], 28)
		hosts.want(t, "after two subtractions", 27)
		if !hosts[0].MapStatus(t).CounterFell || hosts[2].MapStatus(t).CounterFell {
			t.Error("the status must warn on the hosts that have subtracted, and only there")
		}
	})
}

// With direction=send, the agent writes no counter. Another host's reset must still end its counts.
func TestResetBesideSender(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		started := 0
		hosts := startQuota(t, 1, quotaFields, func(c *node.Config) {
			if started++; started == 3 {
				c.Maps[0].Direction = node.DirectionSend
			}
		})
		hosts.add(t, 100)
		hosts[:2].want(t, "at first", 300)
		writeQuota(t, hosts[0], 0)
		hosts[:2].want(t, "after the reset", 0)
		hosts.add(t, 1)
		hosts[:2].want(t, "three packets later", 3)
		hosts[2:].want(t, "on the sender", 101)
	})
}

// TestResetLawInCluster is reconcile's TestResetLaw for whole agents. Each addition is another bit.
// A round mixes operations and faults, and ends when the hosts agree.
func TestResetLawInCluster(t *testing.T) {
	need.Long(t)
	for s := range nodetest.Seeds(48) {
		t.Run(fmt.Sprint("seed ", s), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				random := rand.New(rand.NewPCG(s, 0))
				hosts := startQuota(t, s, quotaFields, func(c *node.Config) {
					if random.IntN(2) == 0 {
						c.Capture = mapwatch.ModeScan
					}
				})
				sum, bit := uint64(0), uint64(1)<<62
				for round := range 5 {
					exact := random.IntN(3) == 0
					added, seen, copied := hosts.playRound(t, random, exact, &bit)
					got := hosts.settle(t)
					if allowed := (sum|added)&^seen | copied; got&^allowed != 0 || exact && got != allowed {
						t.Fatalf("round %d: the hosts count %#x, and may count %#x; exact: %v", round, got, allowed, exact)
					}
					sum = got
				}
			})
		})
	}
}

// playRound returns the bits that programs have added, that resets have seen, and that loaders have
// restored. With exact, there are only additions, kills and partitions. bit is the next unused bit.
func (hosts quotaHosts) playRound(t *testing.T, random *rand.Rand, exact bool, bit *uint64) (added, seen, copied uint64) {
	down := make(map[*nodetest.Host]bool)
	for range 12 {
		l := hosts[random.IntN(len(hosts))]
		switch step := random.IntN(10); {
		case step == 0 && down[l]:
			l.Up()
			down[l] = false
		case step == 0:
			l.Down(true)
			down[l] = true
		case step == 1:
			hosts.cutOff()
		case step < 6 || exact:
			addQuota(t, l, *bit)
			added, *bit = added|*bit, *bit>>1
		case step == 6 && quotaOf(l) != 0, step == 7 && quotaOf(l) != 0:
			seen |= quotaOf(l)
			writeQuota(t, l, 0)
		case step == 8:
			seen |= quotaOf(l)
			deleteQuota(t, l)
		case step == 9 && !down[l]:
			nodetest.Pass(3 * time.Second) // A reset that the agent has not noticed is lost with its map.
			found := quotaOf(l) * random.Uint64N(2)
			if copied |= found; random.IntN(2) == 0 {
				l.Down(false)
				down[l] = true
			}
			reloadQuota(t, l, found)
			if down[l] {
				l.Up()
				down[l] = false
			}
			nodetest.Pass(3 * time.Second)
		}
		t.Logf("%s: %#x %#x %#x", l.Config.Node, quotaOf(hosts[0]), quotaOf(hosts[1]), quotaOf(hosts[2]))
		nodetest.Pass(time.Duration(random.Int64N(int64(1500 * time.Millisecond))))
	}
	for _, l := range hosts {
		if down[l] {
			l.Up()
		}
	}
	hosts[0].Rig.Net.Heal()
	return added, seen, copied
}

// TestLocalDeleteIsNoReset checks that a delete which events=update keeps local leaves the sum alone,
// also if the element is back before the agent has seen the delete.
func TestLocalDeleteIsNoReset(t *testing.T) {
	need.Long(t)
	for name, test := range map[string]struct {
		lower func(*testing.T, *nodetest.Host)
		pause time.Duration
		least uint64 // What a program adds before the agent has seen the fall may be lost.
	}{
		"a delete":               {deleteQuota, 30 * time.Second, 301},
		"a delete between reads": {deleteQuota, 0, 300},
		"a write of zero":        {func(t *testing.T, l *nodetest.Host) { writeQuota(t, l, 0) }, 30 * time.Second, 301},
	} {
		for _, capture := range []mapwatch.Mode{mapwatch.ModeAuto, mapwatch.ModeScan} {
			t.Run(name+" "+string(capture), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					hosts := startQuota(t, 1, quotaFields, func(c *node.Config) {
						c.Capture = capture
						c.Maps[0].Events = node.EventsUpdate
					})
					hosts.add(t, 100)
					hosts.want(t, "at first", 300)
					test.lower(t, hosts[0])
					if test.pause > 0 {
						nodetest.Pass(test.pause)
					}
					addQuota(t, hosts[0], 1)
					sum := hosts.settle(t)
					if sum < test.least || sum > 301 {
						t.Fatalf("the hosts count %d, want %d to 301", sum, test.least)
					}
					hosts.add(t, 10)
					hosts.want(t, "after further additions", sum+30)
				})
			})
		}
	}
}
