package node_test

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// endFlows removes the elements of some flows.
func endFlows(t *testing.T, l *nodetest.Host, keys ...int) {
	t.Helper()
	for _, key := range keys {
		if err := l.Map.Remove(nodetest.Number(key), 0); err != nil {
			t.Fatal(err)
		}
	}
}

// eachCapture runs a story in a bubble, with each way to capture changes.
func eachCapture(t *testing.T, story func(t *testing.T, mode func(*node.Config))) {
	for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeFentry, mapwatch.ModeScan} {
		t.Run(string(mode), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { story(t, func(c *node.Config) { c.Capture = mode }) })
		})
	}
}

// TestTakeover checks that the active host's entries wait in the standby's store, out of reach of the standby's collector, until
// the standby takes over from the dead host.
func TestTakeover(t *testing.T) {
	eachCapture(t, func(t *testing.T, mode func(*node.Config)) {
		p := nodetest.NewPair(t, mode)
		p.A.GiveRole(t, node.RoleActive)
		for i := range 10 {
			p.A.Write(t, i, i)
		}
		p.WaitInSync(t)
		p.B.WantContent(t, nil)
		if s := p.B.MapStatus(t); s.Held != 10 || s.PendingApply != 0 || s.Entries != 10 {
			t.Fatalf("%d held, %d pending, %d entries", s.Held, s.PendingApply, s.Entries)
		}
		endFlows(t, p.A, 9)
		p.WaitInSync(t)
		if s := p.B.MapStatus(t); s.Held != 9 {
			t.Fatalf("%d held", s.Held)
		}

		p.A.Down(true)
		if r := p.B.GiveRole(t, node.RoleActive); r.Written != 9 {
			t.Fatalf("%+v", r)
		}
		flows := map[int]int{0: 0, 1: 1, 2: 2, 3: 3, 4: 4, 5: 5, 6: 6, 7: 7, 8: 8}
		p.B.WantContent(t, flows)
		if r := p.B.GiveRole(t, node.RoleActive); r.Written != 0 {
			t.Fatalf("the second takeover wrote %d entries", r.Written)
		}
		nodetest.Pass(time.Minute)
		endFlows(t, p.B, 8) // now it is a delete
		p.B.Write(t, 7, 77)
		delete(flows, 8)
		flows[7] = 77
		nodetest.Pass(time.Minute)
		p.B.WantContent(t, flows)

		p.A.Up() // it believes that it is active until keepalived says otherwise
		nodetest.Pass(3 * time.Second)
		p.A.GiveRole(t, node.RoleStandby)
		p.WaitInSync(t)
		if s := p.A.MapStatus(t); s.Entries != len(flows) {
			t.Fatalf("%d entries, want %d", s.Entries, len(flows))
		}
	})
}

// TestPlannedMove checks that no flow ends when a NAT flushes its map as its address leaves.
func TestPlannedMove(t *testing.T) {
	need.Long(t)
	t.Parallel()
	eachCapture(t, func(t *testing.T, mode func(*node.Config)) {
		p := nodetest.NewPair(t, mode)
		p.A.GiveRole(t, node.RoleActive)
		flows := make(map[int]int)
		for i := range 10 {
			flows[i] = i
			p.A.Write(t, i, i)
		}
		p.WaitInSync(t)
		from, to := p.A, p.B
		for move := range 4 {
			flows[move] = 100 + move
			if err := from.Map.Poke(nodetest.Number(move), nodetest.Number(100+move)); err != nil { // in place, and no scan is due
				t.Fatal(err)
			}
			from.GiveRole(t, node.RoleStandby)
			for key := range flows {
				endFlows(t, from, key)
			}
			to.GiveRole(t, node.RoleActive) // at once
			nodetest.Pass(time.Minute)
			p.WaitInSync(t)
			to.WantContent(t, flows)
			from.WantContent(t, nil)
			if s := from.MapStatus(t); s.Held != len(flows) || s.Entries != len(flows) || s.Tombstones != 0 {
				t.Fatalf("move %d: %d held, %d entries, %d tombstones", move, s.Held, s.Entries, s.Tombstones)
			}
			from, to = to, from
		}
	})
}

// TestLastChangesAfterTakeover moves the traffic before the old host has noticed it. That host's last
// changes must not replace what packets have done on the new host since.
func TestLastChangesAfterTakeover(t *testing.T) {
	t.Parallel()
	eachCapture(t, func(t *testing.T, mode func(*node.Config)) {
		p := nodetest.NewPair(t, mode)
		p.A.GiveRole(t, node.RoleActive)
		p.A.Write(t, 1, 1)
		p.WaitInSync(t)
		packet := func(h *nodetest.Host, state int) {
			if err := h.Map.Poke(nodetest.Number(1), nodetest.Number(state)); err != nil {
				t.Fatal(err)
			}
		}
		packet(p.A, 2)
		p.B.GiveRole(t, node.RoleActive)
		nodetest.Pass(10 * time.Millisecond)
		packet(p.B, 3)
		p.A.GiveRole(t, node.RoleStandby)
		p.WaitInSync(t)
		p.B.WantContent(t, map[int]int{1: 3})
	})
}

// TestStandbyCollector checks that a takeover restores the flows that the standby's collector removed just before. The records of
// these deletes arrive after the takeover, or never.
func TestStandbyCollector(t *testing.T) {
	need.Long(t)
	eachCapture(t, func(t *testing.T, mode func(*node.Config)) {
		p := nodetest.NewPair(t, mode)
		p.B.GiveRole(t, node.RoleActive)
		flows := make(map[int]int)
		for i := range 10 {
			flows[i] = i
			p.B.Write(t, i, i)
		}
		p.WaitInSync(t)
		p.A.GiveRole(t, node.RoleActive) // both are, for a while
		p.WaitInSync(t)
		p.A.WantContent(t, flows)
		p.A.GiveRole(t, node.RoleStandby)
		nodetest.Pass(time.Minute)
		endFlows(t, p.A, 1, 2, 3)
		nodetest.Pass(time.Minute)
		p.WaitInSync(t)
		p.B.WantContent(t, flows)
		endFlows(t, p.A, 4, 5, 6)
		p.A.GiveRole(t, node.RoleActive)
		nodetest.Pass(time.Minute)
		p.WaitInSync(t)
		p.A.WantContent(t, flows)
		p.B.WantContent(t, flows)
	})
}

// TestStandbyLeftovers checks that the elements left from a host's time as the active one lose to the other host's later changes.
func TestStandbyLeftovers(t *testing.T) {
	need.Long(t)
	eachCapture(t, func(t *testing.T, mode func(*node.Config)) {
		p := nodetest.NewPair(t, mode)
		p.A.GiveRole(t, node.RoleActive)
		for i := range 3 {
			p.A.Write(t, i, i)
		}
		p.WaitInSync(t)
		p.A.GiveRole(t, node.RoleStandby)
		for i := range 3 { // packets that were still on their way
			if err := p.A.Map.Poke(nodetest.Number(i), nodetest.Number(50+i)); err != nil {
				t.Fatal(err)
			}
		}
		p.B.GiveRole(t, node.RoleActive)
		nodetest.Pass(3 * time.Second) // until a scan is over, only a record tells that a program deletes a key
		p.B.Write(t, 0, 100)
		endFlows(t, p.B, 1)
		nodetest.Pass(2 * time.Minute)
		p.WaitInSync(t)
		flows := map[int]int{0: 100, 2: 2}
		p.B.WantContent(t, flows)
		if _, there := p.A.Map.Get(nodetest.Number(1)); there {
			t.Error("a flow that has ended is still in the map on standby")
		}
		p.A.GiveRole(t, node.RoleActive)
		nodetest.Pass(time.Minute)
		p.A.WantContent(t, flows)
		p.B.WantContent(t, flows)
	})
}

// TestStandbyOwnFlows checks that a standby's own flows begin and end on all hosts, also after its agent restarts.
func TestStandbyOwnFlows(t *testing.T) {
	need.Long(t)
	eachCapture(t, func(t *testing.T, mode func(*node.Config)) {
		p := nodetest.NewPair(t, mode)
		p.A.GiveRole(t, node.RoleActive)
		p.B.GiveRole(t, node.RoleStandby)
		p.B.Write(t, 1, 1)
		p.B.Write(t, 2, 2)
		nodetest.Pass(time.Minute)
		p.A.WantContent(t, map[int]int{1: 1, 2: 2})
		endFlows(t, p.B, 1)
		nodetest.Pass(time.Minute)
		p.A.WantContent(t, map[int]int{2: 2})
		p.B.Down(false)
		p.B.Up()
		nodetest.Pass(time.Minute)
		endFlows(t, p.B, 2)
		nodetest.Pass(time.Minute)
		p.WaitInSync(t)
		p.A.WantContent(t, nil)
		if s := p.B.MapStatus(t); s.Entries != 0 || s.Held != 0 {
			t.Fatalf("%d entries, %d held", s.Entries, s.Held)
		}
	})
}

// TestRoleLasts checks that a role survives every stop or kill of the agent, but not a reboot.
func TestRoleLasts(t *testing.T) {
	need.Long(t)
	for _, kill := range []bool{false, true} {
		t.Run(fmt.Sprint("kill=", kill), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := nodetest.NewPair(t, nil)
				p.A.GiveRole(t, node.RoleActive)
				flows := make(map[int]int)
				for i := range 10 {
					flows[i] = i
					p.A.Write(t, i, i)
				}
				p.WaitInSync(t)
				restart := func(l *nodetest.Host, meanwhile func()) {
					l.Down(kill)
					meanwhile()
					l.Up()
					nodetest.Pass(time.Minute)
					p.WaitInSync(t)
				}
				restart(p.B, func() { p.A.Write(t, 3, 33); flows[3] = 33 })
				p.B.WantContent(t, nil)
				restart(p.A, func() { endFlows(t, p.A, 4); delete(flows, 4) })
				p.A.WantContent(t, flows)
				if a, b := p.A.MapStatus(t), p.B.MapStatus(t); a.Role != node.RoleActive || b.Role != node.RoleStandby || b.Held != len(flows) {
					t.Fatalf("%s, %s, %d held", a.Role, b.Role, b.Held)
				}

				p.A.GiveRole(t, node.RoleStandby)
				restart(p.A, func() { endFlows(t, p.A, 5, 6) }) // a collector
				p.B.GiveRole(t, node.RoleActive)
				restart(p.B, func() {}) // before a scan has proven anything
				p.B.WantContent(t, flows)
				if a, b := p.A.MapStatus(t), p.B.MapStatus(t); a.Role != node.RoleStandby || b.Role != node.RoleActive || a.Entries != len(flows) {
					t.Fatalf("%s, %s, %d entries", a.Role, b.Role, a.Entries)
				}
			})
		})
	}
}

// TestSetRoleErrors checks that each error of SetRole names a remedy, and that the failed call changes nothing.
func TestSetRoleErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := nodetest.NewPair(t, func(c *node.Config) {
			if c.Node == "n1" {
				c.Maps[0].Apply = ""
			}
		})
		if _, err := p.B.SetRole(t.Context(), node.RoleActive); !errors.Is(err, node.ErrNoTakeover) {
			t.Error(err)
		}
		if _, err := p.B.SetRole(t.Context(), node.RoleStandby, "flows"); !errors.Is(err, node.ErrNoTakeover) {
			t.Error(err)
		}
		if _, err := p.A.SetRole(t.Context(), node.RoleActive, "flows", "flwos"); !errors.Is(err, node.ErrUnknownMap) {
			t.Error(err)
		}
		if s := p.A.MapStatus(t); s.Role != node.RoleStandby {
			t.Error(s.Role)
		}
		if s := p.B.MapStatus(t); s.Role != "" {
			t.Error(s.Role)
		}
	})
}

// TestIdleOnStandby checks that a flow ends everywhere once the active host stops using it. The standby's copy is no evidence of
// activity.
func TestIdleOnStandby(t *testing.T) {
	need.Long(t)
	for _, untimed := range []bool{false, true} {
		t.Run(fmt.Sprintf("untimed=%t", untimed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, b := newTrackers(t, func(c *node.Config) {
					if untimed { // only the counter shows the use of a flow
						c.Maps[0].Fields = "value[0:12]: local\nvalue[16:20]: local"
					}
				})
				a.GiveRole(t, node.RoleActive)
				a.Packet(t, 1)
				a.Packet(t, 2)
				nodetest.Pass(30 * time.Second)
				a.GiveRole(t, node.RoleStandby)
				a.Packet(t, 1) // they were still on their way
				a.Packet(t, 2)
				b.GiveRole(t, node.RoleActive)
				for range 60 {
					b.Packet(t, 1)
					nodetest.Pass(time.Second)
				}
				nodetest.Pass(150 * time.Second)
				for i := range 600 {
					if _, known := b.Sees(1, 2); known {
						t.Fatalf("%d s later, a flow is there that was idle on the active host", i)
					}
					nodetest.Pass(time.Second)
				}
				if n := len(a.Map.Content()) + len(b.Map.Content()); n > 0 {
					t.Errorf("%d flows are left", n)
				}
			})
		})
	}
}

// TestStandbyUsesOwnFlows checks that the active host's collector does not end a flow whose packets pass the standby.
func TestStandbyUsesOwnFlows(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		a, b := newTrackers(t, func(c *node.Config) { c.Maps[0].Deletes = node.DeletesAll })
		b.GiveRole(t, node.RoleActive)
		for i := range 300 {
			a.Packet(t, 1)
			nodetest.Pass(time.Second)
			b.Collect(t)
			if _, known := a.Sees(1, 2); !known || b.Deleted > 0 {
				t.Fatalf("after %d s, the flow is gone", i)
			}
		}
	})
}

// newTrackers starts a pair of hosts with connection trackers, both on standby.
func newTrackers(t *testing.T, options func(*node.Config)) (a, b *nodetest.Tracker) {
	r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
	takeover := func(c *node.Config) { c.Maps[0].Apply = node.ApplyTakeover }
	a, b = r.AddTracker(100*time.Hour, takeover, options), r.AddTracker(time.Hour, takeover, options)
	nodetest.Pass(5 * time.Second)
	return a, b
}

// TestReloadWithTakeover checks that a host that carries traffic stays active after a reload adds apply=takeover, until a command
// changes its role.
func TestReloadWithTakeover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := nodetest.NewPair(t, func(c *node.Config) { c.Maps[0].Apply = "" })
		p.A.Write(t, 1, 1)
		p.WaitInSync(t)
		p.B.Reconfigure(t, func(c *node.Config) { c.Maps[0].Apply = node.ApplyTakeover })
		p.A.Write(t, 2, 2)
		p.WaitInSync(t)
		p.B.WantContent(t, map[int]int{1: 1, 2: 2})
		p.B.Config.Maps[0].Apply = node.ApplyTakeover
		p.B.Down(false)
		p.B.Up()
		nodetest.Pass(time.Minute)
		if s := p.B.MapStatus(t); s.Role != node.RoleActive {
			t.Errorf("after a restart of the agent, the map is %s", s.Role)
		}
		p.B.GiveRole(t, node.RoleStandby)
		p.A.Write(t, 3, 3)
		p.WaitInSync(t)
		p.B.WantContent(t, map[int]int{1: 1, 2: 2})
	})
}

// TestTakeoverBeforeMap checks that a takeover takes effect on a map that appears later. After a boot, keepalived can be faster
// than the program's loader.
func TestTakeoverBeforeMap(t *testing.T) {
	need.Long(t)
	eachCapture(t, func(t *testing.T, mode func(*node.Config)) {
		p := nodetest.NewPair(t, mode)
		p.A.GiveRole(t, node.RoleActive)
		for i := range 3 {
			p.A.Write(t, i, i)
		}
		p.WaitInSync(t)
		p.B.Down(false)
		p.B.Kernel.Unpin(nodetest.Pin)
		p.B.Up()
		nodetest.Pass(3 * time.Second)
		p.A.GiveRole(t, node.RoleStandby)
		if reports, err := p.B.SetRole(t.Context(), node.RoleActive); err != nil || reports[0].Error == "" {
			t.Fatalf("%+v, %v", reports, err)
		}
		p.B.Member.ReplaceMap(mapwatch.Shape{})
		nodetest.Pass(time.Minute)
		p.B.WantContent(t, map[int]int{0: 0, 1: 1, 2: 2})
		endFlows(t, p.B, 1)
		nodetest.Pass(time.Minute)
		p.B.WantContent(t, map[int]int{0: 0, 2: 2})
	})
}

// TestRepeatedTakeover checks that a delete between repeated takeovers counts, even if only a scan finds it. keepalived's script
// repeats the command while a map is incomplete.
func TestRepeatedTakeover(t *testing.T) {
	need.Long(t)
	eachCapture(t, func(t *testing.T, mode func(*node.Config)) {
		p := nodetest.NewPair(t, mode)
		p.A.GiveRole(t, node.RoleActive)
		p.A.Write(t, 1, 1)
		p.WaitInSync(t)
		p.B.GiveRole(t, node.RoleActive)
		nodetest.Pass(time.Minute)
		endFlows(t, p.B, 1)
		p.B.GiveRole(t, node.RoleActive)
		nodetest.Pass(time.Minute)
		p.B.WantContent(t, nil)
	})
}

// TestActiveHostDeletes checks that after a takeover the active host can delete what the other host wrote last, regardless of the
// option deletes.
func TestActiveHostDeletes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newTrackers(t, func(c *node.Config) { c.Maps[0].Deletes = node.DeletesNewest })
		a.GiveRole(t, node.RoleActive)
		a.Packet(t, 1)
		nodetest.Pass(time.Second)
		a.GiveRole(t, node.RoleStandby)
		b.GiveRole(t, node.RoleActive)
		nodetest.Pass(time.Second)
		if err := b.Map.Remove(nodetest.ConntrackKey(1, 2), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(time.Minute)
		if n := len(a.Map.Content()) + len(b.Map.Content()); n > 0 {
			t.Errorf("%d hosts have a flow that has ended", n)
		}
	})
}

// TestTakeoverFillsAllMapsFirst checks that a takeover fills all maps before it waits for the keys of any map to settle.
func TestTakeoverFillsAllMapsFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		var hosts [2]*nodetest.Host
		var second [2]*fake.Map
		for i := range hosts {
			const pin = "/sys/fs/bpf/second"
			l := r.PrepareHost(i)
			hosts[i], second[i] = l, l.Kernel.AddMap(mapwatch.Shape{Target: pin})
			l.Config.Maps = append(l.Config.Maps, node.MapConfig{Name: "second", Target: pin})
			l.Config.Maps[0].Apply, l.Config.Maps[1].Apply = node.ApplyTakeover, node.ApplyTakeover
			l.Up()
		}
		nodetest.Pass(3 * time.Second)
		if err := second[0].Write(nodetest.Number(1), nodetest.Number(1), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(3 * time.Second)
		done := make(chan error)
		go func() {
			_, err := hosts[1].SetRole(t.Context(), node.RoleActive)
			done <- err
		}()
		synctest.Wait() // no time passes
		if second[1].Len() != 1 {
			t.Error("the second map is not filled yet")
		}
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}
