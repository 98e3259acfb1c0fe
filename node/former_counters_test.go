package node_test

import (
	"encoding/binary"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

const (
	bothCounters = quotaFields + "\nvalue[8:12]: count up"
	secondLocal  = quotaFields + "\nvalue[8:12]: local"
)

// startCounters starts three hosts with these fields, each of which has counted 300 in the first counter.
func startCounters(t *testing.T, mapType, fields string) quotaHosts {
	hosts := startLRUQuota(t, 1, mapType, func(c *node.Config) { c.Maps[0].Fields = fields })
	for _, h := range hosts {
		countIn(t, h, client, 300)
		nodetest.Pass(3 * time.Second)
	}
	return hosts
}

func addSecond(t *testing.T, h *nodetest.Host, n uint64) {
	t.Helper()
	if err := h.Map.Add(countedKey(client), 8, 4, n, 0); err != nil {
		t.Fatal(err)
	}
	nodetest.Pass(10 * time.Second)
}

func (hosts quotaHosts) wantBoth(t *testing.T, when string, first uint64, second uint32) {
	t.Helper()
	nodetest.Pass(30 * time.Second)
	for _, h := range hosts {
		value := readCounted(h, client)
		gotFirst, gotSecond := binary.NativeEndian.Uint64(value), binary.NativeEndian.Uint32(value[8:])
		if gotFirst != first || gotSecond != second {
			t.Fatalf("%s, %s counts %d and %d, want %d and %d", when, h.Name, gotFirst, gotSecond, first, second)
		}
	}
}

// The first counter stays exact under traffic while the second is added, removed and declared again.
func TestCounterChangesBesideAnother(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, mapType := range []string{mapwatch.TypeHash, mapwatch.TypeLRUHash, mapwatch.TypeArray, mapwatch.TypePerCPUHash} {
		for way, change := range ways {
			for _, without := range []string{quotaFields, secondLocal} {
				if mapType == mapwatch.TypePerCPUHash && without == quotaFields {
					continue // The agent copies a plain field to all CPUs, so that field has no sum.
				}
				t.Run(fmt.Sprint(mapType, " by ", way, ", local ", without == secondLocal), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						hosts := startCounters(t, mapType, without)
						sum := uint64(900)
						roll := func(hosts, all quotaHosts, fields string) {
							detour{withFields(fields)}.take(t, hosts, hosts[0].Config.Maps[0], change, func() {
								for _, h := range all {
									countIn(t, h, client, 1)
									sum++
								}
							})
						}
						for _, h := range hosts {
							addSecond(t, h, 10)
						}
						roll(hosts, hosts, bothCounters)
						hosts.wantBoth(t, "with a further counter", sum, 30)
						addSecond(t, hosts[1], 5)
						roll(hosts[:1], hosts, without)
						addSecond(t, hosts[1], 5)
						roll(hosts[:1], hosts, bothCounters)
						hosts.wantBoth(t, "after a rollback of one host", sum, 40)
						roll(hosts, hosts, without)
						addSecond(t, hosts[2], 7)
						roll(hosts, hosts, bothCounters)
						hosts.wantBoth(t, "with the counter declared again", sum, 47)
						for _, h := range hosts {
							addSecond(t, h, 1)
						}
						hosts.wantBoth(t, "three packets later", sum, 50)
					})
				})
			}
		}
	}
}

func TestOnlyCounterIsDeclaredAgain(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, c := range []struct{ mapType, with, without string }{
		{mapwatch.TypeHash, quotaFields, ""},
		{mapwatch.TypeHash, plainFields, ""},
		{mapwatch.TypeHash, quotaFields, "value[0:8]: local"},
		{mapwatch.TypeLRUHash, quotaFields, ""},
		{mapwatch.TypeArray, plainFields, ""},
	} {
		for way, change := range ways {
			for _, changed := range []int{1, 3} {
				t.Run(fmt.Sprint(c, " by ", way, " on ", changed), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						hosts := startCounters(t, c.mapType, c.with)
						first := hosts[0].Config.Maps[0]
						detour{withFields(c.without)}.take(t, hosts[:changed], first, change, func() {})
						countIn(t, hosts[0], client, 30)
						nodetest.Pass(30 * time.Second)
						detour{unchanged}.take(t, hosts[:changed], first, change, func() {})
						hosts.wantBoth(t, "as a counter again", 930, 0)
						hosts.add(t, 1)
						hosts.wantBoth(t, "three packets later", 933, 0)
					})
				})
			}
		}
	}
}

// The absent host returns with its old shares, which the plain number already includes.
func TestCounterIsDeclaredAgainWhileHostIsAway(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hosts := startCounters(t, mapwatch.TypeHash, quotaFields)
		writeQuota(t, hosts[0], 0)
		hosts.want(t, "after a reset", 0)
		hosts.add(t, 100)
		hosts.want(t, "in the next generation", 300)
		hosts[2].Down(false)
		detour{withFields(""), unchanged}.take(t, hosts[:2], hosts[0].Config.Maps[0], byReload, func() {})
		hosts[2].Up()
		hosts.want(t, "with all hosts", 300)
	})
}

func byLosingState(_ *testing.T, h *nodetest.Host, maps []node.MapConfig) {
	h.Down(false)
	h.Disk, h.Config.Maps = fakefs.New(), maps
	h.Up()
}

// Without state, only the kernel's notes say which counter is new.
func TestCounterIsAddedWithoutState(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hosts := startCounters(t, mapwatch.TypeHash, quotaFields)
		addSecond(t, hosts[0], 10)
		nodetest.Pass(30 * time.Second)
		detour{withFields(bothCounters)}.take(t, hosts, hosts[0].Config.Maps[0], byLosingState, func() { hosts.add(t, 1) })
		hosts.wantBoth(t, "with a further counter", 909, 10)
		for _, h := range hosts {
			addSecond(t, h, 1)
		}
		hosts.wantBoth(t, "three packets later", 909, 13)
		for _, h := range hosts[1:] { // The first host joins no other one, so it would start alone.
			h.Down(false)
			h.Disk = fakefs.New()
			addSecond(t, h, 1)
			addSecond(t, hosts[0], 1)
			h.Up()
			nodetest.Pass(10 * time.Second)
		}
		hosts.wantBoth(t, "after further restarts", 909, 17)
	})
}

func TestOnlyCounterIsDeclaredWithoutState(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, c := range []struct {
		name, first, last string
		together          bool // All agents stop before the first one has the counter.
	}{
		{"again", quotaFields, quotaFields, false},
		{"again, plain", plainFields, plainFields, false},
		{"again, together", quotaFields, quotaFields, true},
		{"for the first time", "", quotaFields, false},
		{"for the first time, plain", "", plainFields, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				hosts := startCounters(t, mapwatch.TypeHash, c.first)
				first := hosts[0].Config.Maps[0]
				detour{withFields("")}.take(t, hosts, first, byLosingState, func() {})
				writeQuota(t, hosts[0], 930)
				hosts.want(t, "as a plain field", 930)
				declare := byLosingState
				// Without state and without a seed, the first host could count before any member tells it of the other layout.
				if c.first == "" {
					hosts[0].Config.Join = []string{hosts[1].Config.Bind.String()}
				}
				if c.together {
					for _, h := range hosts {
						h.Down(false)
					}
					declare = func(_ *testing.T, h *nodetest.Host, maps []node.MapConfig) {
						h.Disk, h.Config.Maps = fakefs.New(), maps
						h.Up()
					}
				}
				detour{withFields(c.last)}.take(t, hosts, first, declare, func() {})
				hosts.want(t, "as a counter", 930)
				hosts.add(t, 1)
				hosts.want(t, "three packets later", 933)
			})
		})
	}
}

// The third host is away while the others remove the second counter and declare it again. It returns
// with shares that their plain number already includes, also with one of a replaced kernel map.
func TestSecondCounterReturnsWhileHostIsAway(t *testing.T) {
	need.Long(t)
	t.Parallel()
	const keys = 1000 // The counts of so many elements arrive in several frames.
	stop := func(hosts quotaHosts) { hosts[2].Down(false) }
	cutOff := func(hosts quotaHosts) { quotaHosts{hosts[2], hosts[0], hosts[1]}.cutOff() }
	heal := func(hosts quotaHosts) { hosts[0].Rig.Net.Heal() }
	start := func(hosts quotaHosts) { hosts[2].Up() }
	startEmpty := func(hosts quotaHosts) {
		hosts[2].Disk = fakefs.New()
		hosts[2].Up()
	}
	for _, c := range []struct {
		name          string
		leave, arrive func(quotaHosts)
		change        mapChange
		first, second uint64 // second is the least sum of the second counter. No sum may exceed 95.
	}{
		{"stopped, reloads", stop, start, byReload, 95, 95},
		{"stopped, restarts", stop, start, byRestart, 95, 95},
		{"stopped, its state is lost", stop, startEmpty, byReload, 95, 95},
		{"stopped, their state is lost", stop, start, byLosingState, 95, 95},
		{"stopped, all state is lost", stop, startEmpty, byLosingState, 75, 95}, // Only state has the replaced map's 20.
		{"cut off", cutOff, heal, byReload, 95, 90},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				hosts := startQuota(t, 1, bothCounters, func(*node.Config) {})
				replace := func(h *nodetest.Host) {
					shape := h.Map.Shape()
					shape.MaxEntries = keys
					h.Map = h.Kernel.AddMap(shape)
					nodetest.Pass(20 * time.Second)
				}
				countAll := func(h *nodetest.Host, n uint64) {
					for key := range keys {
						countIn(t, h, key, n)
						if err := h.Map.Add(countedKey(key), 8, 4, n, 0); err != nil {
							t.Fatal(err)
						}
					}
					nodetest.Pass(20 * time.Second)
				}
				want := func(when string, first, least, most uint64) {
					nodetest.Pass(time.Minute)
					for key := range keys {
						value := readCounted(hosts[0], key)
						second := uint64(binary.NativeEndian.Uint32(value[8:]))
						for _, h := range hosts {
							if got := readCounted(h, key); string(got) != string(counted(first, uint32(second), 0)) || second < least || second > most {
								t.Fatalf("%s, %s has %x at key %d, want %d and %d to %d", when, h.Name, got, key, first, least, most)
							}
						}
					}
				}
				for _, h := range hosts {
					replace(h)
				}
				countAll(hosts[2], 20)
				replace(hosts[2])
				for i, n := range []uint64{30, 30, 10} {
					countAll(hosts[i], n)
				}
				c.leave(hosts)
				detour{withFields(quotaFields), unchanged}.take(t, hosts[:2], hosts[0].Config.Maps[0], c.change, func() { nodetest.Pass(time.Minute) })
				countAll(hosts[2], 5)
				c.arrive(hosts)
				want("with all hosts", c.first, c.second, 95)
				for _, h := range hosts {
					countAll(h, 1)
				}
				want("three packets later", c.first+3, c.second+3, 98)
			})
		})
	}
}

// The plain number is zero, so no seed clears the old shares that the third host brings back.
func TestZeroedCounterReturnsWhileHostIsAway(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hosts := startCounters(t, mapwatch.TypeHash, bothCounters)
		for _, h := range hosts {
			addSecond(t, h, 10)
		}
		hosts[2].Down(false)
		first := hosts[0].Config.Maps[0]
		detour{withFields(quotaFields)}.take(t, hosts[:2], first, byReload, func() {})
		writeQuota(t, hosts[0], 900)
		hosts[:2].wantBoth(t, "as a plain field", 900, 0)
		detour{unchanged}.take(t, hosts[:2], first, byReload, func() { nodetest.Pass(time.Minute) })
		addQuota(t, hosts[2], 5)
		hosts[2].Up()
		hosts.wantBoth(t, "with all hosts", 905, 10)
	})
}

// The program counts in both counters of its new map before the agent has read that map.
func TestNewCounterOfConvertedMapEndsNoShares(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hosts := startConverting(t, 1, 2, func(c *node.Config) { c.Maps[0].Fields = "value.hits: count up" })
		hosts[1].hit(client, 500)
		nodetest.Pass(noticed)
		for i, h := range hosts {
			h.Down(false)
			h.Config.Maps[0].Fields = "value.hits: count up\nvalue.port: count up"
			h.pin(grownStruct)
			h.write(client, map[string]uint64{"port": 1})
			h.Up()
			nodetest.Pass(20 * time.Second)
			if i == 0 {
				hosts[1].hit(client, 5)
				nodetest.Pass(noticed)
			}
		}
		wantColumn(t, "hits", map[int]uint64{client: 505}, hosts...)
		wantColumn(t, "port", map[int]uint64{client: 1}, hosts...)
	})
}
