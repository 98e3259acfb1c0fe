package node

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

// wide is the layout of the next release.
var wide = mapwatch.Shape{ValueBytes: 16}

func wideNumber(n int) []byte { return append(number(n), number(n)...) }

func (n *rigNode) writeWide(t *testing.T, key, value int) {
	t.Helper()
	if err := n.m.Write(number(key), wideNumber(value), 0); err != nil {
		t.Fatal(err)
	}
}

func (n *rigNode) has(key int, value []byte) bool {
	got, _ := n.m.Get(number(key))
	return bytes.Equal(got, value)
}

// TestLayoutRollout: the next release of a program has a larger value, and comes to one host
// after the other, while programs write on all of them. Hosts of one layout lose nothing that was
// written in it, no entry crosses, status says which member has which layout, and in the end all have the new
// one. That holds with and without saved state, and if agents are killed meanwhile.
func TestLayoutRollout(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, kill := range []bool{false, true} {
		t.Run(fmt.Sprintf("kill %t", kill), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { layoutRollout(t, kill) })
		})
	}
}

func layoutRollout(t *testing.T, kill bool) {
	r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
	nodes := []*lasting{r.startLasting(0), r.startLasting(1), r.startLasting(2)}
	pass(5 * time.Second)
	keys, wideKeys := 0, 0
	rolled := 0 // nodes before have the new layout
	write := func() {
		for range 200 {
			for i, n := range nodes {
				if i < rolled {
					n.writeWide(t, wideKeys, wideKeys)
					wideKeys++
				} else {
					n.write(t, keys, keys)
					keys++
				}
			}
			pass(time.Millisecond)
		}
	}
	equal := func(nodes []*lasting, want int, value func(int) []byte) func() bool {
		return func() bool {
			for _, n := range nodes {
				if n.m.Len() != want {
					return false
				}
				for i := range want {
					if !n.has(i, value(i)) {
						return false
					}
				}
			}
			return true
		}
	}
	write()
	for i, n := range nodes {
		write()
		if kill {
			pass(2 * time.Second) // what the agent has not seen yet goes with the old map
			n.down(true)
		}
		n.rigNode.replace(wide)
		if kill {
			n.up()
		}
		rolled = i + 1
		write() // also before the agent has noticed
		until(t, "the new ones are equal", equal(nodes[:rolled], wideKeys, wideNumber))
		until(t, "the old ones are equal", equal(nodes[rolled:], keys, number))
		if rolled == len(nodes) {
			break
		}
		for _, n := range nodes {
			want := fmt.Sprintf("%d host", rolled)
			until(t, "status tells", func() bool {
				said := n.state(t).Layouts
				return strings.HasPrefix(said, want) && strings.Contains(said, "the new layout (hash, key 8 bytes, value 16 bytes") &&
					strings.Contains(said, fmt.Sprintf("%d the old (hash, key 8 bytes, value 8 bytes", len(nodes)-rolled))
			})
			until(t, "ready and healthy, not in sync", func() bool {
				s, err := n.Status(t.Context())
				return err == nil && !s.InSync && s.Ready && s.Healthy
			})
		}
	}
	r.converge(t, 20*time.Second)
	r.wantNoDeletes(t)
	for _, n := range nodes {
		until(t, "in sync", func() bool {
			s, err := n.Status(t.Context())
			return err == nil && s.InSync && s.Maps[0].Layouts == ""
		})
	}
	for _, n := range nodes { // nothing of the old layout is in the saved state
		n.down(true)
		n.up()
		r.converge(t, 20*time.Second)
	}
	if n := nodes[0].m.Len(); n != wideKeys {
		t.Errorf("%d keys, want %d", n, wideKeys)
	}
}

// TestLayoutBack: a release is rolled back. The old layout's entries come from the host that
// still has them, and none from what this host's disk had of it.
func TestLayoutBack(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.startLasting(0), r.startLasting(1)
		for i := range 10 {
			a.write(t, i, i)
		}
		r.converge(t, 10*time.Second)
		b.rigNode.replace(wide)
		b.writeWide(t, 1, 1)
		until(t, "bound", func() bool { return b.state(t).ValueBytes == 16 && b.state(t).Bound })
		a.remove(t, 0, 5)
		pass(30 * time.Minute) // a does not wait for b to forget them
		if s := a.state(t); s.Tombstones != 0 {
			t.Errorf("%d tombstones wait for %q", s.Tombstones, s.HeldBackBy)
		}
		b.rigNode.replace(mapwatch.Shape{})
		r.converge(t, 10*time.Second)
		b.down(true)
		b.up()
		r.converge(t, 10*time.Second)
		if a.m.Len() != 5 {
			t.Errorf("%d keys, want 5", a.m.Len())
		}
	})
}

// TestLayoutAlone: a member whose layout nobody else has goes on by itself, whatever its clock says.
func TestLayoutAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.add(), r.add()
		pass(time.Minute)
		c, kernel, m := r.prepare(2, wide)
		c.Now = func() time.Time { return time.Now().Add(-time.Hour) }
		alone := r.start(c, kernel, m)
		pass(time.Minute)
		a.write(t, 2, 2)
		alone.writeWide(t, 3, 3)
		pass(10 * time.Second)
		if !b.has(2, number(2)) || b.m.Len() != 1 || alone.m.Len() != 1 || a.state(t).Error != "" {
			t.Errorf("b has %d keys, the other %d; a says %q", b.m.Len(), alone.m.Len(), a.state(t).Error)
		}
		if said := a.state(t).Layouts; !strings.HasPrefix(said, "2 hosts have the layout (") && !strings.HasPrefix(said, "1 host has the layout (") {
			t.Errorf("a says %q", said)
		}
	})
}
