package node_test

import (
	"bytes"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// TestLateRefreshLosesToLaterWrite checks a connection without a time field. Its refresh waits for
// the end of the interval, and must not beat a write that another host has made after the packet.
func TestLateRefreshLosesToLaterWrite(t *testing.T) {
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		r := nodetest.New(t, 1, nodetest.LAN)
		var hosts [2]*nodetest.Host
		for i := range hosts {
			h := r.HostOf(r.Prepare(i, mapwatch.Shape{Type: mapwatch.TypeHash, KeyBytes: 4, ValueBytes: 16, MaxEntries: 64}))
			mode(&h.Config)
			m := &h.Config.Maps[0]
			m.Fields, m.IdleTimeout, m.Refresh = "value[0:8]: local", 2*time.Hour, time.Minute
			h.Up()
			hosts[i] = h
		}
		first, second := hosts[0], hosts[1]
		key := countedKey(7)
		then := func(err error, wait time.Duration) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(wait)
		}
		nodetest.Pass(5 * time.Second)
		then(first.Map.Write(key, counted(0, 0, 1), 0), 5*time.Second)
		then(first.Map.Add(key, 0, 8, 1, 0), 40*time.Second)
		r.Net.Partition([]string{first.Config.Bind.String()}, []string{second.Config.Bind.String()})
		then(second.Map.Write(key, counted(0, 0, 2), 0), time.Minute)
		r.Net.Heal()
		nodetest.Pass(2 * time.Minute)
		for _, h := range hosts {
			got, _ := h.Map.Get(key)
			if !bytes.HasSuffix(got, counted(0, 0, 2)[8:]) {
				t.Errorf("%s has %x, want state 2", h.Config.Node, got)
			}
		}
	})
}

// TestOtherHostsCountsAreNoUse checks that the counts which the agent adds to an element do not make
// its host the owner, although that host has counted in the element before.
func TestOtherHostsCountsAreNoUse(t *testing.T) {
	need.Long(t)
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		r := nodetest.New(t, 1, nodetest.LAN)
		var hosts [2]*nodetest.Host
		for i := range hosts {
			h := prepareCounting(r, i, mapwatch.TypeHash)
			mode(&h.Config)
			m := &h.Config.Maps[0]
			m.Fields, m.IdleTimeout = "value[0:8]: count\nvalue[8:12]: local", 2*time.Hour
			h.Up()
			hosts[i] = h
		}
		nodetest.Pass(5 * time.Second)
		if err := hosts[0].Map.Write(countedKey(1), counted(1, 1500, 7), 0); err != nil {
			t.Fatal(err)
		}
		for turn := range 6 {
			h := hosts[turn%2]
			for range 10 + turn {
				count(t, h, 1)
				nodetest.Pass(time.Second)
			}
			nodetest.Pass(time.Minute)
			e, _ := h.Binding("flows").State.Store.Get(countedKey(1))
			if e.Version.Member != h.Config.Node {
				t.Fatalf("%s has had the last packets, but %s owns the connection", h.Config.Node, e.Version.Member)
			}
		}
	})
}
