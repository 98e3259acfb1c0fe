package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// TestMergeKeepsEntries: the seeds are rebuilt with their names and empty disks, and are a cluster of their own
// for longer than deletes are remembered. They must not take the entries of their predecessors for deleted.
func TestMergeKeepsEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		start := func(i int) *rigNode {
			c, kernel, m := r.prepare(i, mapwatch.Shape{})
			c.Join = []string{"10.0.0.1:7946", "10.0.0.2:7946"}
			c.TombstoneMinAge, c.ForgetAfter = 5*time.Second, time.Hour
			return r.start(c, kernel, m)
		}
		for i := range 3 {
			n := start(i)
			pass(time.Second)
			n.write(t, i, i)
		}
		pass(20 * time.Second)
		r.converge(t, time.Minute)
		r.net.Partition(r.addrs(0, 1), r.addrs(2))
		for _, n := range r.nodes[:2] {
			n.stop()
			if err := <-n.ended; err != nil {
				t.Fatal(err)
			}
			n.kernel.Close()
			r.net.Kill(n.addr)
		}
		r.nodes = r.nodes[2:]
		a, b := start(0), start(1)
		pass(time.Second)
		a.write(t, 10, 10)
		b.write(t, 11, 11)
		pass(30 * time.Second)
		if s := a.state(t); s.Entries != 2 || s.Floor.IsZero() {
			t.Fatalf("the second cluster has %d entries, and the floor %v", s.Entries, s.Floor)
		}
		r.net.Heal()
		r.converge(t, time.Minute)
		pass(20 * time.Second)
		r.converge(t, time.Minute)
		if got := len(a.m.Content()); got != 5 {
			t.Errorf("%d entries, want 3 of one cluster and 2 of the other", got)
		}
	})
}
