package sim

import (
	"bytes"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/state"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestMergeKeepsEntries rebuilds the seeds with their old names and empty disks, and isolates them
// for longer than tombstones are kept. They must not treat their predecessors' entries as deleted.
func TestMergeKeepsEntries(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		start := func(i int) *nodetest.Member {
			c, kernel, m := r.Prepare(i, mapwatch.Shape{})
			c.Join = []string{"10.0.0.1:7946", "10.0.0.2:7946"}
			c.TombstoneMinAge, c.ForgetAfter = 5*time.Second, time.Hour
			nodetest.Forgets(&c)
			return r.Start(c, kernel, m)
		}
		for i := range 3 {
			n := start(i)
			nodetest.Pass(time.Second)
			n.Write(t, i, i)
		}
		nodetest.Pass(20 * time.Second)
		r.Converge(t, time.Minute)
		r.Net.Partition(r.Addrs(0, 1), r.Addrs(2))
		for _, n := range r.Members[:2] {
			n.Stop()
			if err := <-n.Ended; err != nil {
				t.Fatal(err)
			}
			n.Kernel.Close()
			r.Net.Kill(n.Addr)
		}
		r.Members = r.Members[2:]
		a, b := start(0), start(1)
		nodetest.Pass(time.Second)
		a.Write(t, 10, 10)
		b.Write(t, 11, 11)
		nodetest.Pass(30 * time.Second)
		if s := a.MapStatus(t); s.Entries != 2 || s.Floor.IsZero() {
			t.Fatalf("the second cluster has %d entries, and the floor %v", s.Entries, s.Floor)
		}
		r.Net.Heal()
		r.Converge(t, time.Minute)
		nodetest.Pass(20 * time.Second)
		r.Converge(t, time.Minute)
		if got := len(a.Map.Content()); got != 5 {
			t.Errorf("%d entries, want 3 of one cluster and 2 of the other", got)
		}
	})
}

// TestReturnAfterUpgrade upgrades one host from a release without cluster IDs, and keeps it away
// while the other host is upgraded, so the absent host has the older ID. The hosts still share one
// history, and keys deleted meanwhile must stay deleted.
func TestReturnAfterUpgrade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, h := newFleet(t, 2)
		stays, away := h[0], h[1]
		stays.Write(t, 1, 1)
		stays.Write(t, 2, 2)
		nodetest.Pass(20 * time.Second)
		away.Down(false)
		away.list(false)
		stays.Down(false)
		dir, saved, err := state.Open(stays.Disk.Mount(), state.Identity{Node: stays.Config.Node, Cluster: stays.Config.Cluster}, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		dir.Meta(bytes.Replace(saved.Meta, []byte(`"cluster":`), []byte(`"unknown":`), 1))
		if err := dir.Close(); err != nil {
			t.Fatal(err)
		}
		stays.up()
		nodetest.Pass(5 * time.Second)
		stays.RemoveKeys(t, 1, 2)
		nodetest.Pass(3 * time.Minute)
		if s := stays.MapStatus(t); s.Entries != 1 || s.Tombstones != 0 {
			t.Fatalf("%d entries and %d tombstones, want 1 and 0", s.Entries, s.Tombstones)
		}
		away.list(true)
		away.up()
		nodetest.Pass(30 * time.Second)
		for _, h := range h {
			if content := h.Map.Content(); len(content) != 1 || content[string(nodetest.Number(2))] == "" {
				t.Errorf("%s has %x, want key 2 alone", h.Config.Node, content)
			}
		}
	})
}
