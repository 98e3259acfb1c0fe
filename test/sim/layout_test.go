package sim

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// loadStruct replaces the kernel map by one whose value has these two members.
func loadStruct(l *nodetest.Host, first, second string) {
	l.Member.ReplaceMap(mapwatch.Shape{})
	word := layout.Layout{Kind: layout.Int, Bytes: 4}
	l.Map.SetLayouts(layout.Layout{}, layout.Layout{Kind: layout.Struct, Bytes: 8,
		Fields: []layout.Field{{Name: first, Layout: word}, {Name: second, Offset: 32, Layout: word}}})
}

// TestMovedMemberRollout lets a program gain BTF, rename a struct member, and then move it. Only
// the move may separate the hosts, whether or not the agent runs during the upgrade.
func TestMovedMemberRollout(t *testing.T) {
	need.Long(t)
	for _, stopped := range []bool{false, true} {
		t.Run(fmt.Sprintf("stopped %t", stopped), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				a, b := r.StartHost(0), r.StartHost(1)
				upgrade := func(n *nodetest.Host, first, second string) {
					if stopped {
						n.Down(false)
					}
					if loadStruct(n, first, second); stopped {
						n.Up()
					}
					nodetest.Pass(10 * time.Second)
				}
				wantInSync := func(want bool, onA, onB int) {
					t.Helper()
					nodetest.Pass(5 * time.Second)
					for n, keys := range map[*nodetest.Host]int{a: onA, b: onB} {
						s, err := n.Status(t.Context())
						if err != nil || s.InSync != want || !s.Ready || n.Map.Len() != keys || strings.Contains(s.Maps[0].Layouts, "value.port at byte") == want {
							t.Fatalf("%s has %d keys, want %d: %+v, %v", n.Config.Node, n.Map.Len(), keys, s, err)
						}
					}
				}
				wantObstacle := func() {
					t.Helper()
					if got := b.RehearseOne(t, "n0"); got.OK || !strings.Contains(fmt.Sprint(got.Obstacles), "value.port at byte 4 instead of byte 0") {
						t.Errorf("rehearsal: %+v", got)
					}
				}
				a.Write(t, 1, 1)
				r.Converge(t, 10*time.Second)
				upgrade(a, "deny", "port")
				upgrade(b, "deny", "port")
				upgrade(b, "drop", "port")
				b.Write(t, 2, 2)
				wantInSync(true, 2, 2)

				upgrade(b, "port", "drop")
				a.Write(t, 3, 3)
				b.Write(t, 4, 4)
				wantInSync(false, 3, 1)
				wantObstacle()
				a.Down(false)
				nodetest.Pass(time.Second)
				wantObstacle()
				a.Up()
				wantInSync(false, 3, 1)

				upgrade(a, "port", "drop")
				a.Write(t, 5, 5)
				wantInSync(true, 2, 2)
			})
		})
	}
}

// wide is the layout of the next release.
var wide = mapwatch.Shape{ValueBytes: 16}

func wideNumber(n int) []byte { return append(nodetest.Number(n), nodetest.Number(n)...) }

func writeWide(t *testing.T, n *nodetest.Member, key, value int) {
	t.Helper()
	if err := n.Map.Write(nodetest.Number(key), wideNumber(value), 0); err != nil {
		t.Fatal(err)
	}
}

// TestLayoutRollout rolls out a release with a larger value, host by host, while programs write on
// all hosts. Hosts of one layout must lose none of their writes, no entry may cross layouts, and
// the status must show each member's layout. In the end all hosts must be in sync. The test runs
// once with agents that stay up, and once with each agent killed during its upgrade.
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
	r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
	nodes := []*nodetest.Host{r.StartHost(0), r.StartHost(1), r.StartHost(2)}
	nodetest.Pass(5 * time.Second)
	keys, wideKeys := 0, 0
	rolled := 0 // the number of nodes with the new layout
	write := func() {
		for range 200 {
			for i, n := range nodes {
				if i < rolled {
					writeWide(t, n.Member, wideKeys, wideKeys)
					wideKeys++
				} else {
					n.Write(t, keys, keys)
					keys++
				}
			}
			nodetest.Pass(time.Millisecond)
		}
	}
	equal := func(nodes []*nodetest.Host, want int, value func(int) []byte) func() bool {
		return func() bool {
			for _, n := range nodes {
				if n.Map.Len() != want {
					return false
				}
				for i := range want {
					if !n.Has(i, value(i)) {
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
			nodetest.Pass(2 * time.Second) // what the agent has not seen yet goes with the old map
			n.Down(true)
		}
		n.Member.ReplaceMap(wide)
		if kill {
			n.Up()
		}
		rolled = i + 1
		write() // also before the agent has noticed
		nodetest.Until(t, "the new ones are equal", equal(nodes[:rolled], wideKeys, wideNumber))
		nodetest.Until(t, "the old ones are equal", equal(nodes[rolled:], keys, nodetest.Number))
		if rolled == len(nodes) {
			break
		}
		for _, n := range nodes {
			want := fmt.Sprintf("%d host", rolled)
			nodetest.Until(t, "status tells", func() bool {
				said := n.MapStatus(t).Layouts
				return strings.HasPrefix(said, want) && strings.Contains(said, "the new layout (hash, key 8 bytes, value 16 bytes") &&
					strings.Contains(said, fmt.Sprintf("%d the old (hash, key 8 bytes, value 8 bytes", len(nodes)-rolled))
			})
			nodetest.Until(t, "ready and healthy, not in sync", func() bool {
				s, err := n.Status(t.Context())
				return err == nil && !s.InSync && s.Ready && s.Healthy
			})
		}
	}
	r.Converge(t, 20*time.Second)
	r.WantNoDeletes(t)
	for _, n := range nodes {
		nodetest.Until(t, "in sync", func() bool {
			s, err := n.Status(t.Context())
			return err == nil && s.InSync && s.Maps[0].Layouts == ""
		})
	}
	for _, n := range nodes { // nothing of the old layout is in the saved state
		n.Down(true)
		n.Up()
		r.Converge(t, 20*time.Second)
	}
	if n := nodes[0].Map.Len(); n != wideKeys {
		t.Errorf("%d keys, want %d", n, wideKeys)
	}
}

// TestLayoutBack checks that a host that rolls a release back gets the old layout's entries from
// the host that still has them, and none from its own disk.
func TestLayoutBack(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.StartForgetfulHost(0), r.StartHost(1)
		for i := range 10 {
			a.Write(t, i, i)
		}
		r.Converge(t, 10*time.Second)
		b.Member.ReplaceMap(wide)
		writeWide(t, b.Member, 1, 1)
		nodetest.Until(t, "bound", func() bool { return b.MapStatus(t).ValueBytes == 16 && b.MapStatus(t).Bound })
		a.RemoveKeys(t, 0, 5)
		nodetest.Pass(30 * time.Minute) // a does not wait for b to forget them
		if s := a.MapStatus(t); s.Tombstones != 0 {
			t.Errorf("%d tombstones wait for %q", s.Tombstones, s.HeldBackBy)
		}
		b.Member.ReplaceMap(mapwatch.Shape{})
		r.Converge(t, 10*time.Second)
		b.Down(true)
		b.Up()
		r.Converge(t, 10*time.Second)
		if a.Map.Len() != 5 {
			t.Errorf("%d keys, want 5", a.Map.Len())
		}
	})
}

// TestLayoutAlone checks that a member with a unique layout keeps working alone, whatever its clock
// says.
func TestLayoutAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.Add(), r.Add()
		nodetest.Pass(time.Minute)
		c, kernel, m := r.Prepare(2, wide)
		c.Now = func() time.Time { return time.Now().Add(-time.Hour) }
		alone := r.Start(c, kernel, m)
		nodetest.Pass(time.Minute)
		a.Write(t, 2, 2)
		writeWide(t, alone, 3, 3)
		nodetest.Pass(10 * time.Second)
		if !b.Has(2, nodetest.Number(2)) || b.Map.Len() != 1 || alone.Map.Len() != 1 || a.MapStatus(t).Error != "" {
			t.Errorf("b has %d keys, the other %d; a says %q", b.Map.Len(), alone.Map.Len(), a.MapStatus(t).Error)
		}
		if said := a.MapStatus(t).Layouts; !strings.HasPrefix(said, "2 hosts have the layout (") && !strings.HasPrefix(said, "1 host has the layout (") {
			t.Errorf("a says %q", said)
		}
		other := a.Members()[2]
		if !other.HasOtherLayout("flows") || len(other.WhyNot) != 1 || !strings.HasPrefix(other.WhyNot[0], "has another layout of map flows (hash, ") {
			t.Errorf("a says that the other %q, with the layouts %q", other.WhyNot, other.OtherLayouts)
		}
	})
}
