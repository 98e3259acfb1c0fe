package node

import (
	"errors"
	"fmt"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/test/need"
)

// pair is two hosts of which one carries the traffic.
type pair struct {
	*rig
	a, b *lasting
}

func newPair(t *testing.T, change func(*Config)) pair {
	r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
	p := pair{r, r.prepareLasting(0), r.prepareLasting(1)}
	for _, l := range []*lasting{p.a, p.b} {
		l.config.Maps[0].Apply = ApplyTakeover
		if change != nil {
			change(&l.config)
		}
		l.up()
	}
	pass(3 * time.Second)
	return p
}

// give gives a host a role, and holds that no report has an error.
func (n *rigNode) give(t *testing.T, role Role) RoleReport {
	t.Helper()
	reports, err := n.SetRole(t.Context(), role)
	if err != nil || len(reports) != 1 || reports[0].Error != "" || reports[0].Role != role {
		t.Fatalf("%s becomes %s: %+v, %v", n.name, role, reports, err)
	}
	if s := n.state(t); s.Role != role {
		t.Fatalf("%s is %s, want %s", n.name, s.Role, role)
	}
	return reports[0]
}

// end removes the elements of some flows.
func (l *lasting) end(t *testing.T, keys ...int) {
	t.Helper()
	for _, key := range keys {
		if err := l.m.Remove(number(key), 0); err != nil {
			t.Fatal(err)
		}
	}
}

// holds compares the kernel map with the wanted values, by key.
func (l *lasting) holds(t *testing.T, want map[int]int) {
	t.Helper()
	content := make(map[string]string)
	for key, value := range want {
		content[string(number(key))] = string(number(value))
	}
	if got := l.m.Content(); !maps.Equal(got, content) {
		t.Fatalf("the map of %s has %d elements, want %d: %x, want %x", l.config.Node, len(got), len(content), got, content)
	}
}

func (p pair) inSync(t *testing.T) {
	t.Helper()
	pass(5 * time.Second) // else it is still that of before the last write
	for begin := time.Now(); ; pass(100 * time.Millisecond) {
		s, err := p.a.Status(t.Context())
		a, b := p.a.state(t), p.b.state(t)
		sameRole := a.Role != "" && a.Role == b.Role // then no host is active, or both are
		if err == nil && s.InSync != sameRole && s.Healthy && a.Digest == b.Digest {
			return
		}
		if time.Since(begin) > time.Minute {
			t.Fatalf("not in sync: %+v, %v", s, err)
		}
	}
}

// eachCapture runs a story in a bubble, with each way to capture changes.
func eachCapture(t *testing.T, story func(t *testing.T, mode func(*Config))) {
	for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeFentry, mapwatch.ModeScan} {
		t.Run(string(mode), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { story(t, func(c *Config) { c.Capture = mode }) })
		})
	}
}

// TestTakeover: what the active host writes waits on the standby, which the collector there
// cannot harm, until that host takes over from a dead one.
func TestTakeover(t *testing.T) {
	eachCapture(t, func(t *testing.T, mode func(*Config)) {
		p := newPair(t, mode)
		p.a.give(t, RoleActive)
		for i := range 10 {
			p.a.write(t, i, i)
		}
		p.inSync(t)
		p.b.holds(t, nil)
		if s := p.b.state(t); s.Held != 10 || s.PendingApply != 0 || s.Entries != 10 {
			t.Fatalf("%d held, %d pending, %d entries", s.Held, s.PendingApply, s.Entries)
		}
		p.a.end(t, 9)
		p.inSync(t)
		if s := p.b.state(t); s.Held != 9 {
			t.Fatalf("%d held", s.Held)
		}

		p.a.down(true)
		if r := p.b.give(t, RoleActive); r.Written != 9 {
			t.Fatalf("%+v", r)
		}
		flows := map[int]int{0: 0, 1: 1, 2: 2, 3: 3, 4: 4, 5: 5, 6: 6, 7: 7, 8: 8}
		p.b.holds(t, flows)
		if r := p.b.give(t, RoleActive); r.Written != 0 {
			t.Fatalf("the second takeover wrote %d entries", r.Written)
		}
		pass(time.Minute)
		p.b.end(t, 8) // now it is a delete
		p.b.write(t, 7, 77)
		delete(flows, 8)
		flows[7] = 77
		pass(time.Minute)
		p.b.holds(t, flows)

		p.a.up() // it believes that it is active until keepalived says otherwise
		pass(3 * time.Second)
		p.a.give(t, RoleStandby)
		p.inSync(t)
		if s := p.a.state(t); s.Entries != len(flows) {
			t.Fatalf("%d entries, want %d", s.Entries, len(flows))
		}
	})
}

// TestPlannedMove: a NAT removes all its flows when its address leaves, and none of them ends.
func TestPlannedMove(t *testing.T) {
	need.Long(t)
	t.Parallel()
	eachCapture(t, func(t *testing.T, mode func(*Config)) {
		p := newPair(t, mode)
		p.a.give(t, RoleActive)
		flows := make(map[int]int)
		for i := range 10 {
			flows[i] = i
			p.a.write(t, i, i)
		}
		p.inSync(t)
		from, to := p.a, p.b
		for move := range 4 {
			flows[move] = 100 + move
			if err := from.m.Poke(number(move), number(100+move)); err != nil { // in place, and no scan is due
				t.Fatal(err)
			}
			from.give(t, RoleStandby)
			for key := range flows {
				from.end(t, key)
			}
			to.give(t, RoleActive) // at once
			pass(time.Minute)
			p.inSync(t)
			to.holds(t, flows)
			from.holds(t, nil)
			if s := from.state(t); s.Held != len(flows) || s.Entries != len(flows) || s.Tombstones != 0 {
				t.Fatalf("move %d: %d held, %d entries, %d tombstones", move, s.Held, s.Entries, s.Tombstones)
			}
			from, to = to, from
		}
	})
}

// TestStandbyCollector: a collector on standby removes flows right before the takeover. Their
// records arrive after it, or there are none.
func TestStandbyCollector(t *testing.T) {
	need.Long(t)
	eachCapture(t, func(t *testing.T, mode func(*Config)) {
		p := newPair(t, mode)
		p.b.give(t, RoleActive)
		flows := make(map[int]int)
		for i := range 10 {
			flows[i] = i
			p.b.write(t, i, i)
		}
		p.inSync(t)
		p.a.give(t, RoleActive) // both are, for a while
		p.inSync(t)
		p.a.holds(t, flows)
		p.a.give(t, RoleStandby)
		pass(time.Minute)
		p.a.end(t, 1, 2, 3)
		pass(time.Minute)
		p.inSync(t)
		p.b.holds(t, flows)
		p.a.end(t, 4, 5, 6)
		p.a.give(t, RoleActive)
		pass(time.Minute)
		p.inSync(t)
		p.a.holds(t, flows)
		p.b.holds(t, flows)
	})
}

// TestStandbyLeftovers: what a host still has in its kernel map from its time as the active one
// is older than what the other host has made of it since.
func TestStandbyLeftovers(t *testing.T) {
	need.Long(t)
	eachCapture(t, func(t *testing.T, mode func(*Config)) {
		p := newPair(t, mode)
		p.a.give(t, RoleActive)
		for i := range 3 {
			p.a.write(t, i, i)
		}
		p.inSync(t)
		p.a.give(t, RoleStandby)
		for i := range 3 { // packets that were still on their way
			if err := p.a.m.Poke(number(i), number(50+i)); err != nil {
				t.Fatal(err)
			}
		}
		p.b.give(t, RoleActive)
		pass(3 * time.Second) // until a scan is over, only a record tells that a program deletes a key
		p.b.write(t, 0, 100)
		p.b.end(t, 1)
		pass(2 * time.Minute)
		p.inSync(t)
		flows := map[int]int{0: 100, 2: 2}
		p.b.holds(t, flows)
		if _, there := p.a.m.Get(number(1)); there {
			t.Error("a flow that has ended is still in the map on standby")
		}
		p.a.give(t, RoleActive)
		pass(time.Minute)
		p.a.holds(t, flows)
		p.b.holds(t, flows)
	})
}

// TestStandbyOwnFlows: flows that the host on standby has of its own come and go everywhere,
// also after a restart of the agent.
func TestStandbyOwnFlows(t *testing.T) {
	need.Long(t)
	eachCapture(t, func(t *testing.T, mode func(*Config)) {
		p := newPair(t, mode)
		p.a.give(t, RoleActive)
		p.b.give(t, RoleStandby)
		p.b.write(t, 1, 1)
		p.b.write(t, 2, 2)
		pass(time.Minute)
		p.a.holds(t, map[int]int{1: 1, 2: 2})
		p.b.end(t, 1)
		pass(time.Minute)
		p.a.holds(t, map[int]int{2: 2})
		p.b.down(false)
		p.b.up()
		pass(time.Minute)
		p.b.end(t, 2)
		pass(time.Minute)
		p.inSync(t)
		p.a.holds(t, nil)
		if s := p.b.state(t); s.Entries != 0 || s.Held != 0 {
			t.Fatalf("%d entries, %d held", s.Entries, s.Held)
		}
	})
}

// TestRoleLasts: a role survives each end of the agent, also in the middle of things, but no
// reboot.
func TestRoleLasts(t *testing.T) {
	need.Long(t)
	for _, kill := range []bool{false, true} {
		t.Run(fmt.Sprint("kill=", kill), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newPair(t, nil)
				p.a.give(t, RoleActive)
				flows := make(map[int]int)
				for i := range 10 {
					flows[i] = i
					p.a.write(t, i, i)
				}
				p.inSync(t)
				restart := func(l *lasting, meanwhile func()) {
					l.down(kill)
					meanwhile()
					l.up()
					pass(time.Minute)
					p.inSync(t)
				}
				restart(p.b, func() { p.a.write(t, 3, 33); flows[3] = 33 })
				p.b.holds(t, nil)
				restart(p.a, func() { p.a.end(t, 4); delete(flows, 4) })
				p.a.holds(t, flows)
				if a, b := p.a.state(t), p.b.state(t); a.Role != RoleActive || b.Role != RoleStandby || b.Held != len(flows) {
					t.Fatalf("%s, %s, %d held", a.Role, b.Role, b.Held)
				}

				p.a.give(t, RoleStandby)
				restart(p.a, func() { p.a.end(t, 5, 6) }) // a collector
				p.b.give(t, RoleActive)
				restart(p.b, func() {}) // before a scan has proven anything
				p.b.holds(t, flows)
				if a, b := p.a.state(t), p.b.state(t); a.Role != RoleStandby || b.Role != RoleActive || a.Entries != len(flows) {
					t.Fatalf("%s, %s, %d entries", a.Role, b.Role, a.Entries)
				}
			})
		})
	}
}

// TestSetRoleErrors: each says what to do, and changes nothing.
func TestSetRoleErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, func(c *Config) {
			if c.Node == "n1" {
				c.Maps[0].Apply = ""
			}
		})
		if _, err := p.b.SetRole(t.Context(), RoleActive); !errors.Is(err, ErrNoTakeover) {
			t.Error(err)
		}
		if _, err := p.b.SetRole(t.Context(), RoleStandby, "flows"); !errors.Is(err, ErrNoTakeover) {
			t.Error(err)
		}
		if _, err := p.a.SetRole(t.Context(), RoleActive, "flows", "flwos"); !errors.Is(err, ErrUnknownMap) {
			t.Error(err)
		}
		if s := p.a.state(t); s.Role != RoleStandby {
			t.Error(s.Role)
		}
		if s := p.b.state(t); s.Role != "" {
			t.Error(s.Role)
		}
	})
}

// TestIdleOnStandby: a flow ends everywhere once the active host no longer uses it. What the
// other host still has of it proves nothing.
func TestIdleOnStandby(t *testing.T) {
	need.Long(t)
	for _, untimed := range []bool{false, true} {
		t.Run(fmt.Sprintf("untimed=%t", untimed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, b := newTrackers(t, func(c *Config) {
					if untimed { // only the counter shows the use of a flow
						c.Maps[0].Fields = "value[0:12]: local\nvalue[16:20]: local"
					}
				})
				a.give(t, RoleActive)
				a.packet(t, 1)
				a.packet(t, 2)
				pass(30 * time.Second)
				a.give(t, RoleStandby)
				a.packet(t, 1) // they were still on their way
				a.packet(t, 2)
				b.give(t, RoleActive)
				for range 60 {
					b.packet(t, 1)
					pass(time.Second)
				}
				pass(150 * time.Second)
				for i := range 600 {
					if _, known := b.sees(1, 2); known {
						t.Fatalf("%d s later, a flow is there that was idle on the active host", i)
					}
					pass(time.Second)
				}
				if n := len(a.m.Content()) + len(b.m.Content()); n > 0 {
					t.Errorf("%d flows are left", n)
				}
			})
		})
	}
}

// TestStandbyUsesOwnFlows: a host on standby carries a flow of its own. The collector of the
// active host does not take it for idle.
func TestStandbyUsesOwnFlows(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		a, b := newTrackers(t, func(c *Config) { c.Maps[0].Deletes = DeletesAll })
		b.give(t, RoleActive)
		for i := range 300 {
			a.packet(t, 1)
			pass(time.Second)
			b.collect(t)
			if _, known := a.sees(1, 2); !known || b.deleted > 0 {
				t.Fatalf("after %d s, the flow is gone", i)
			}
		}
	})
}

// newTrackers starts a pair of hosts with connection trackers, both on standby.
func newTrackers(t *testing.T, options func(*Config)) (a, b *tracker) {
	r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
	takeover := func(c *Config) { c.Maps[0].Apply = ApplyTakeover }
	a, b = r.addTracker(100*time.Hour, takeover, options), r.addTracker(time.Hour, takeover, options)
	pass(5 * time.Second)
	return a, b
}

// TestReloadWithTakeover: a host that carries traffic goes on until a command says otherwise.
func TestReloadWithTakeover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, func(c *Config) { c.Maps[0].Apply = "" })
		p.a.write(t, 1, 1)
		p.inSync(t)
		p.b.reload(t, func(c *Config) { c.Maps[0].Apply = ApplyTakeover })
		p.a.write(t, 2, 2)
		p.inSync(t)
		p.b.holds(t, map[int]int{1: 1, 2: 2})
		p.b.config.Maps[0].Apply = ApplyTakeover
		p.b.down(false)
		p.b.up()
		pass(time.Minute)
		if s := p.b.state(t); s.Role != RoleActive {
			t.Errorf("after a restart of the agent, the map is %s", s.Role)
		}
		p.b.give(t, RoleStandby)
		p.a.write(t, 3, 3)
		p.inSync(t)
		p.b.holds(t, map[int]int{1: 1, 2: 2})
	})
}

// TestTakeoverBeforeMap: after a boot, keepalived is faster than the program that makes the map.
func TestTakeoverBeforeMap(t *testing.T) {
	need.Long(t)
	eachCapture(t, func(t *testing.T, mode func(*Config)) {
		p := newPair(t, mode)
		p.a.give(t, RoleActive)
		for i := range 3 {
			p.a.write(t, i, i)
		}
		p.inSync(t)
		p.b.down(false)
		p.b.kernel.Unpin(rigPin)
		p.b.up()
		pass(3 * time.Second)
		p.a.give(t, RoleStandby)
		if reports, err := p.b.SetRole(t.Context(), RoleActive); err != nil || reports[0].Error == "" {
			t.Fatalf("%+v, %v", reports, err)
		}
		p.b.rigNode.replace(mapwatch.Shape{})
		pass(time.Minute)
		p.b.holds(t, map[int]int{0: 0, 1: 1, 2: 2})
		p.b.end(t, 1)
		pass(time.Minute)
		p.b.holds(t, map[int]int{0: 0, 2: 2})
	})
}

// TestRepeatedTakeover: keepalived's script runs again and again while a map lacks anything. A
// delete in between counts, also if only a scan finds it.
func TestRepeatedTakeover(t *testing.T) {
	need.Long(t)
	eachCapture(t, func(t *testing.T, mode func(*Config)) {
		p := newPair(t, mode)
		p.a.give(t, RoleActive)
		p.a.write(t, 1, 1)
		p.inSync(t)
		p.b.give(t, RoleActive)
		pass(time.Minute)
		p.b.end(t, 1)
		p.b.give(t, RoleActive)
		pass(time.Minute)
		p.b.holds(t, nil)
	})
}

// TestActiveHostDeletes: after a takeover, the host ends what the other one wrote last, whatever
// the option deletes says for hosts that carry traffic at the same time.
func TestActiveHostDeletes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newTrackers(t, func(c *Config) { c.Maps[0].Deletes = DeletesNewest })
		a.give(t, RoleActive)
		a.packet(t, 1)
		pass(time.Second)
		a.give(t, RoleStandby)
		b.give(t, RoleActive)
		pass(time.Second)
		if err := b.m.Remove(conntrackKey(1, 2), 0); err != nil {
			t.Fatal(err)
		}
		pass(time.Minute)
		if n := len(a.m.Content()) + len(b.m.Content()); n > 0 {
			t.Errorf("%d hosts have a flow that has ended", n)
		}
	})
}

// TestTakeoverFillsAllMapsFirst: no map waits until the keys of the one before it are settled.
func TestTakeoverFillsAllMapsFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		var hosts [2]*lasting
		var second [2]*fake.Map
		for i := range hosts {
			const pin = "/sys/fs/bpf/second"
			l := r.prepareLasting(i)
			hosts[i], second[i] = l, l.kernel.AddMap(mapwatch.Shape{Target: pin})
			l.config.Maps = append(l.config.Maps, MapConfig{Name: "second", Target: pin})
			l.config.Maps[0].Apply, l.config.Maps[1].Apply = ApplyTakeover, ApplyTakeover
			l.up()
		}
		pass(3 * time.Second)
		if err := second[0].Write(number(1), number(1), 0); err != nil {
			t.Fatal(err)
		}
		pass(3 * time.Second)
		done := make(chan error)
		go func() {
			_, err := hosts[1].SetRole(t.Context(), RoleActive)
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
