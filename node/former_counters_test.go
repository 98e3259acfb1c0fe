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

// Without state, only the kernel's notes say which counter is new.
func TestCounterIsAddedWithoutState(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hosts := startCounters(t, mapwatch.TypeHash, quotaFields)
		addSecond(t, hosts[0], 10)
		nodetest.Pass(30 * time.Second)
		detour{withFields(bothCounters)}.take(t, hosts, hosts[0].Config.Maps[0], func(_ *testing.T, h *nodetest.Host, maps []node.MapConfig) {
			h.Down(false)
			h.Disk, h.Config.Maps = fakefs.New(), maps
			h.Up()
		}, func() {})
		hosts.wantBoth(t, "with a further counter", 900, 10)
	})
}
