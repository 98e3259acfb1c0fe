package node_test

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// TestWritersActAsDirection takes n1 out of the writers and puts it back, by reloads. After each
// step, the kernel maps are as after the same change of direction.
func TestWritersActAsDirection(t *testing.T) {
	story := func(set func(c *node.Config, receives bool)) (steps [][]int) {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, nodetest.LAN)
			a, b := r.Add(), r.Add()
			note := func() {
				nodetest.Pass(30 * time.Second)
				steps = append(steps, []int{a.At(1), a.At(2), a.At(3), b.At(1), b.At(2), b.At(3)})
			}
			reload := func(receives bool) {
				for _, n := range r.Members {
					n.Reconfigure(t, func(c *node.Config) { set(c, receives) })
				}
				note()
			}
			a.Write(t, 1, 10)
			b.Write(t, 2, 20)
			note()
			reload(true)
			b.Write(t, 1, 11)
			b.RemoveKeys(t, 2, 3)
			b.Write(t, 3, 30)
			note()
			if a.At(1) != 10 || b.At(1) != 10 || b.At(2) != 20 || a.At(3) == 30 {
				t.Errorf("the changes of a receiving host count: %v", steps)
			}
			reload(false)
			b.Write(t, 1, 12)
			note()
			if a.At(1) != 12 {
				t.Errorf("the changes of a writer do not count: %v", steps)
			}
		})
		return steps
	}
	want := story(func(c *node.Config, receives bool) {
		c.Maps[0].Direction = node.DirectionBoth
		if receives && c.Node == "n1" {
			c.Maps[0].Direction = node.DirectionReceive
		}
	})
	got := story(func(c *node.Config, receives bool) {
		c.Maps[0].Writers = "n*"
		if receives {
			c.Maps[0].Writers = "n0"
		}
	})
	if !reflect.DeepEqual(got, want) {
		t.Errorf("with writers %v, with direction %v", got, want)
	}
}

func TestWritersRefusePutElsewhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		set := func(c *node.Config) { c.Maps[0].Writers = "n0\nctl-*" }
		a, b := r.AddWith(set), r.AddWith(set)
		nodetest.Pass(10 * time.Second)
		if _, err := a.Put(t.Context(), "flows", hexNumber(1), hexNumber(1)); err != nil {
			t.Errorf("on a writer: %v", err)
		}
		if _, err := b.Put(t.Context(), "flows", hexNumber(1), hexNumber(2)); err == nil || !strings.Contains(err.Error(), "writers=n0,ctl-*") {
			t.Errorf("on another host: %v", err)
		}
	})
}

// TestWritersAndMembersAreCompared rolls both options out by reloads, which miss n1 at first.
func TestWritersAndMembersAreCompared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a, b := r.Add(), r.Add()
		want := func(text string) {
			t.Helper()
			nodetest.Pass(10 * time.Second)
			got := a.MapStatus(t).DifferingOptions
			if !strings.Contains(got, text) || (text == "") != (got == "") {
				t.Errorf("got %q, want %q", got, text)
			}
		}
		writers := func(n *nodetest.Member, text string) {
			n.Reconfigure(t, func(c *node.Config) { c.Maps[0].Writers = text })
		}
		writers(a, "n0\nctl-*")
		want("writers is [ctl-* n0] on n0, but not set on n1")
		writers(b, "*")
		want("writers is [*] on n1, but [ctl-* n0] on n0")
		writers(b, "ctl-*\nn0\nn0")
		want("")

		var long string // This list does not fit into a fact on the wire.
		for i := range 100 {
			long += fmt.Sprintf("control-%d\n", i)
		}
		writers(a, long+"n0")
		writers(b, long+"n1")
		want("writers is [control-0 ")
		writers(b, "n0\n"+strings.TrimSpace(long))
		want("")

		a.Reconfigure(t, func(c *node.Config) { c.Maps[0].Members = "n0" })
		want("the map is also replicated by n1, which this host's option members omits")
		a.Reconfigure(t, func(c *node.Config) { c.Maps[0].Members = "n?" })
		want("")
	})
}
