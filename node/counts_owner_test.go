package node_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/nodetest"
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

func deleteMovedConnection(t *testing.T, mode mapwatch.Mode, mapType string, staysInUse bool) {
	r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
	var hosts quotaHosts
	for i := range 2 {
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
	packet := func(l *nodetest.Host) {
		count(t, l, client)
		nodetest.Pass(time.Second)
	}
	old, owner := hosts[0], hosts[1]
	nodetest.Pass(5 * time.Second)
	value := slices.Repeat(counted(0, 0, 1), max(old.Map.Shape().CPUs, 1))
	if err := old.Map.Write(countedKey(client), value, 0); err != nil {
		t.Fatal(err)
	}
	for range 10 {
		packet(old)
	}
	for range 12 {
		packet(owner)
	}
	nodetest.Pass(4 * time.Second)

	deleteQuota(t, owner)
	for range 20 {
		if staysInUse {
			packet(old)
		} else {
			nodetest.Pass(time.Second)
		}
	}
	nodetest.Pass(5 * time.Second)
	for _, l := range hosts {
		if _, there := l.Map.Get(countedKey(client)); there != staysInUse {
			t.Errorf("%s has the connection: %t, want %t", l.Config.Node, there, staysInUse)
		}
	}
	if staysInUse && !slices.Equal(readCounted(old, client)[:8], readCounted(owner, client)[:8]) {
		t.Errorf("the hosts have the values %x and %x, whose counters differ", readCounted(old, client), readCounted(owner, client))
	}
}
