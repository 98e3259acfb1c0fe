package node_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestOwnerDeletesCountedConnection ends a connection soon after it has moved. The old host delays
// the delete to look for a use, and must not take the end of the other host's counts for one.
func TestOwnerDeletesCountedConnection(t *testing.T) {
	for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeScan} {
		for _, mapType := range []string{mapwatch.TypeHash, mapwatch.TypeLRUHash, mapwatch.TypePerCPUHash} {
			for _, staysInUse := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s/%s/used=%t", mode, mapType, staysInUse), func(t *testing.T) {
					t.Parallel()
					synctest.Test(t, func(t *testing.T) { deleteMovedConnection(t, mode, mapType, staysInUse) })
				})
			}
		}
	}
}

// startConnectionHosts starts hosts whose map has connections with a counter and a local field.
func startConnectionHosts(t *testing.T, number int, mode mapwatch.Mode, mapType string) (hosts quotaHosts) {
	r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
	for i := range number {
		l := prepareCounting(r, i, mapType)
		shape := l.Map.Shape()
		shape.EvictsFrom = shape.MaxEntries // Otherwise a scan takes the delete for an eviction.
		l.Map = l.Kernel.AddMap(shape)
		l.Config.Capture = mode
		l.Config.ScanInterval = 0
		l.Config.Maps[0].Fields = "value[0:8]: count up\nvalue[8:12]: local"
		l.Config.Maps[0].IdleTimeout = time.Minute
		l.Up()
		hosts = append(hosts, l)
	}
	nodetest.Pass(5 * time.Second)
	return hosts
}

// movedConnection starts hosts that have had the packets of one connection in turn. The last one
// owns it.
func movedConnection(t *testing.T, number int, mode mapwatch.Mode, mapType string) quotaHosts {
	hosts := startConnectionHosts(t, number, mode, mapType)
	value := slices.Repeat(counted(0, 0, 1), max(hosts[0].Map.Shape().CPUs, 1))
	if err := hosts[0].Map.Write(countedKey(client), value, 0); err != nil {
		t.Fatal(err)
	}
	for _, l := range hosts {
		countEachSecond(t, l, 12)
	}
	nodetest.Pass(4 * time.Second)
	return hosts
}

func countEachSecond(t *testing.T, l *nodetest.Host, seconds int) {
	for range seconds {
		count(t, l, client)
		nodetest.Pass(time.Second)
	}
}

func (hosts quotaHosts) wantConnection(t *testing.T, want bool) {
	t.Helper()
	nodetest.Pass(25 * time.Second)
	for _, l := range hosts {
		if _, there := l.Map.Get(countedKey(client)); there != want {
			t.Fatalf("%s has the connection: %t, want %t", l.Config.Node, there, want)
		}
	}
}

func deleteMovedConnection(t *testing.T, mode mapwatch.Mode, mapType string, staysInUse bool) {
	hosts := movedConnection(t, 2, mode, mapType)
	old, owner := hosts[0], hosts[1]
	deleteQuota(t, owner)
	if staysInUse {
		countEachSecond(t, old, 20)
	}
	hosts.wantConnection(t, staysInUse)
	if staysInUse && !slices.Equal(readCounted(old, client)[:8], readCounted(owner, client)[:8]) {
		t.Errorf("the hosts have the values %x and %x, whose counters differ", readCounted(old, client), readCounted(owner, client))
	}
}

// TestEndOfShareOvertakesNoDelete lets the owner's delete reach one former owner before the other.
// That other host would take a falling counter for a packet.
func TestEndOfShareOvertakesNoDelete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts := movedConnection(t, 3, mapwatch.ModeFexit, mapwatch.TypeHash)
		far, owner := hosts[0], hosts[2]
		before := quotaOf(far)
		owner.Rig.Net.Cut(owner.Addr, far.Addr)
		deleteQuota(t, owner)
		nodetest.Pass(100 * time.Millisecond)
		if got, there := far.Map.Get(countedKey(client)); there && quotaOf(far) != before {
			t.Errorf("before the delete has arrived, the counter has fallen from %d: %x", before, got)
		}
	})
}

// TestCleanupEndsMovedConnections deletes connections on a network that reorders packets. If the end
// of the owner's share could arrive before the delete, the former owner would revive the connection.
func TestCleanupEndsMovedConnections(t *testing.T) { synctest.Test(t, cleanUpMovedConnections) }

func cleanUpMovedConnections(t *testing.T) {
	const connections = 32
	hosts := startConnectionHosts(t, 2, mapwatch.ModeFexit, mapwatch.TypeHash)
	old, owner := hosts[0], hosts[1]
	for key := range connections {
		if err := old.Map.Write(countedKey(key), counted(0, 0, 1), 0); err != nil {
			t.Fatal(err)
		}
	}
	for _, l := range hosts {
		for range 12 {
			for key := range connections {
				count(t, l, key)
			}
			nodetest.Pass(time.Second)
		}
	}
	nodetest.Pass(4 * time.Second)

	owner.Rig.Net.SetLink(simnet.Link{Delay: time.Millisecond, Jitter: 5 * time.Millisecond})
	for key := range connections {
		if err := owner.Map.Remove(countedKey(key), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(2 * time.Millisecond)
	}
	nodetest.Pass(25 * time.Second)
	for _, l := range hosts {
		if left := l.Map.Len(); left != 0 {
			t.Errorf("%s has %d of the %d deleted connections", l.Config.Node, left, connections)
		}
	}
}
