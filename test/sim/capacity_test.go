package sim

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestRoom checks that members may differ in max_entries. Every member knows which maps are too
// small, and an entry that does not fit waits until there is space.
func TestRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.Add()
		c, kernel, m := r.Prepare(1, mapwatch.Shape{MaxEntries: 50})
		b := r.Start(c, kernel, m)
		for i := range 80 {
			a.Write(t, i, i)
		}
		nodetest.Pass(10 * time.Second)
		if s := b.MapStatus(t); b.Map.Len() != 50 || s.Entries != 80 || s.PendingApply != 30 || !strings.Contains(s.Error, "full") {
			t.Errorf("%d elements, %d entries, %d pending: %q", b.Map.Len(), s.Entries, s.PendingApply, s.Error)
		}
		for _, n := range r.Members {
			for _, o := range n.Members() {
				want := node.Room{Map: "flows", MaxEntries: 65536}
				if o.Node == "n1" {
					want = node.Room{Map: "flows", MaxEntries: 50, Waiting: 30}
				}
				if !o.Self && (len(o.Room) != 1 || o.Room[0] != want) {
					t.Errorf("%s knows of %s: %+v, want %+v", n.Name, o.Node, o.Room, want)
				}
			}
		}
		for i := range 40 {
			if err := a.Map.Remove(nodetest.Number(i), 0); err != nil {
				t.Fatal(err)
			}
		}
		r.Converge(t, 10*time.Second)
		nodetest.Pass(5 * time.Second)
		for _, o := range a.Members() {
			if !o.Self && o.Room[0].Waiting != 0 {
				t.Errorf("%d entries are said to wait", o.Room[0].Waiting)
			}
		}
	})
}
