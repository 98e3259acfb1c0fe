package cluster

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/portlist"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestPortsBesideMore checks that the agent finds a free port that the program stores together with
// a use count, and leaves that count unchanged.
func TestPortsBesideMore(t *testing.T) {
	for _, list := range []string{mapwatch.TypeQueue, mapwatch.TypeStack} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			at := func(c *node.Config) { c.Maps[0].Free = nodetest.PortsPin + "=key at value[0:2]" }
			a, b := r.AddRouterWith(list, 10, at), r.AddRouterWith(list, 10, at)
			nodetest.Pass(5 * time.Second)
			free := func() map[string]int {
				elements := make(map[string]int)
				for _, element := range b.Ports.Free() {
					elements[string(element)]++
				}
				return elements
			}
			var used [][]byte
			for uses := range byte(10) {
				element, err := b.Ports.Pop()
				if err != nil {
					t.Fatal(err)
				}
				used = append(used, append(element[:2], uses+1, 0))
			}
			for _, element := range used {
				if err := b.Ports.Push(element); err != nil {
					t.Fatal(err)
				}
			}
			before := free()
			keys := [][]byte{a.Connect(t, 1), a.Connect(t, 2), a.Connect(t, 3)}
			nodetest.Pass(5 * time.Second)
			if left := free(); len(left) != 7 {
				t.Errorf("%s: %d ports are free, want 7", list, len(left))
			}
			for _, key := range keys {
				a.End(t, key)
			}
			nodetest.Pass(5 * time.Second)
			if after := free(); !maps.Equal(before, after) {
				t.Errorf("%s: it had %v, and has %v", list, before, after)
			}
		})
	}
}

// TestFreePortsAfterPause checks that another host's ports leave the far end of the queue as soon
// as its connections stop arriving, at any moment within a second.
func TestFreePortsAfterPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		first, second := r.AddRouter(1000), r.AddRouter(1000)
		nodetest.Pass(5 * time.Second)
		for range 500 { // the two queues no longer have one order
			port, err := second.Ports.Pop()
			if err == nil {
				err = second.Ports.Push(port)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		for range 4 {
			for client := range uint32(100) {
				first.Connect(t, client)
			}
			nodetest.Pass(250 * time.Millisecond)
			second.Check(t, "after a pause")
		}
	})
}

var listTypes = portlist.Types()

// TestFreePorts checks that new connections get no port that another host's connection uses, while both
// hosts carry traffic and after one has died. When a connection has ended, its port is free everywhere.
func TestFreePorts(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, list := range listTypes {
		for _, apply := range []node.Apply{node.ApplyNow, node.ApplyTakeover} {
			t.Run(list+"/"+string(apply), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
					set := func(c *node.Config) { c.Maps[0].Apply = apply }
					a, b := r.AddRouterWith(list, 1000, set), r.AddRouterWith(list, 1000, set)
					nodetest.Pass(5 * time.Second)
					if apply == node.ApplyTakeover {
						a.GiveRole(t, node.RoleActive)
					}
					var keys [][]byte
					for client := range uint32(500) {
						keys = append(keys, a.Connect(t, client))
						if client%3 == 0 { // so the lists get another order
							a.End(t, keys[len(keys)/2])
						}
					}
					nodetest.Pass(100 * time.Millisecond)
					if apply == node.ApplyNow {
						for client := range uint32(20) {
							keys = append(keys, b.Connect(t, client))
							nodetest.Pass(100 * time.Millisecond)
							keys = append(keys, a.Connect(t, client))
							nodetest.Pass(100 * time.Millisecond)
						}
						nodetest.Pass(10 * time.Second)
						b.Check(t, "while both are active")
					}
					a.Check(t, "before it dies")
					nodetest.Pass(2 * time.Second)
					inUse := a.Map.Content()
					for _, port := range b.Ports.Free() { // also before the command to take over
						if _, is := inUse[string(port[:2])]; is {
							t.Errorf("%s would give out port %x, which is in use", b.Config.Node, port)
						}
					}
					a.Down(true)
					if apply == node.ApplyTakeover {
						b.GiveRole(t, node.RoleActive)
					}
					for client := range uint32(200) {
						keys = append(keys, b.Connect(t, client))
					}
					nodetest.Pass(10 * time.Second)
					b.Check(t, "after the failover")
					for _, key := range keys {
						b.End(t, key)
					}
					nodetest.Pass(time.Second)
					b.Check(t, "when all has ended")
					if n := b.Map.Len(); n != 0 {
						t.Errorf("%d connections are left", n)
					}
				})
			})
		}
	}
}

// TestFreePortsOfAnyStory begins and ends connections at random on both hosts, also simultaneously,
// while their agents restart. Both port lists must be right in the end.
func TestFreePortsOfAnyStory(t *testing.T) {
	need.Long(t)
	for seed := range nodetest.Seeds(16) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dice := rand.New(rand.NewPCG(seed, 1))
				r := nodetest.New(t, seed, simnet.Link{Delay: time.Millisecond})
				hosts := []*nodetest.Router{r.AddRouterWith(listTypes[seed%4], 50), r.AddRouterWith(listTypes[seed%4], 50)}
				nodetest.Pass(5 * time.Second)
				var keys [][]byte
				for range 300 {
					h := hosts[dice.IntN(2)]
					switch n := dice.IntN(40); {
					case n < 20:
						if len(h.Ports.Free()) > 0 {
							port, _ := h.Ports.Pop()
							if dice.IntN(4) == 0 { // and the other host uses it before this one does
								nodetest.Pass(time.Millisecond)
							}
							if h.Map.Insert(port[:2], port, 0) != nil { // the other host has just used it
								if err := h.Ports.Push(port); err != nil {
									t.Fatal(err)
								}
								continue
							}
							keys = append(keys, port[:2])
						}
					case n < 37 && len(keys) > 0:
						at := dice.IntN(len(keys))
						h.End(t, keys[at])
						keys = append(keys[:at], keys[at+1:]...)
					case n == 37:
						nodetest.Pass(10 * time.Second)
						h.Down(dice.IntN(2) == 0)
						nodetest.Pass(time.Duration(dice.IntN(5000)) * time.Millisecond)
						h.Up()
						nodetest.Pass(10 * time.Second)
					}
					if dice.IntN(3) > 0 {
						nodetest.Pass(time.Duration(dice.IntN(50)) * time.Millisecond)
					}
				}
				nodetest.Pass(time.Minute)
				for _, h := range hosts {
					h.Check(t, "at the end")
				}
			})
		})
	}
}

// TestFreeListRenewed checks that the agent removes the ports in use from the new list that a
// restarted program fills.
func TestFreeListRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.AddRouter(100), r.AddRouter(100)
		nodetest.Pass(5 * time.Second)
		for client := range uint32(30) {
			a.Connect(t, client)
		}
		nodetest.Pass(time.Second)
		b.LoadPorts()
		nodetest.Pass(2 * time.Second)
		b.Check(t, "with a new list")
		b.Kernel.Unpin(nodetest.PortsPin)
		b.Down(false)
		b.Up()
		nodetest.Pass(10 * time.Second)
		if n := b.Map.Len(); n != 30 {
			t.Errorf("without a queue, there are %d connections", n)
		}
		if problem := b.MapStatus(t).Error; !strings.Contains(problem, nodetest.PortsPin) {
			t.Errorf("without a list, the status says %q", problem)
		}
		b.LoadPorts()
		nodetest.Pass(2 * time.Second)
		b.Check(t, "after there was none")
		if problem := b.MapStatus(t).Error; problem != "" {
			t.Error(problem)
		}
	})
}

// TestFreeOfOtherBytes lets the option "free" name the wrong bytes, so that no element's port is in
// the free list. The status must report that, and the agent must leave the list unchanged.
func TestFreeOfOtherBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.AddRouter(1000)
		b := r.AddRouter(1000, func(c *node.Config) { c.Maps[0].Free = nodetest.PortsPin + "=0xffff+key" })
		nodetest.Pass(5 * time.Second)
		for client := range uint32(nodetest.UnlistedPortsToWarn) {
			a.Connect(t, client)
		}
		nodetest.Pass(2 * time.Second)
		if problem := b.MapStatus(t).Error; !strings.Contains(problem, "byte for byte") {
			t.Errorf("the status says %q", problem)
		}
		for key := range a.Map.Content() {
			a.End(t, []byte(key))
		}
		nodetest.Pass(5 * time.Second)
		if n := len(b.Ports.Free()); n != 1000 {
			t.Errorf("the queue has %d ports, want the 1000 that it had", n)
		}
	})
}

// TestFreeInOtherOrder checks that a host with connections reports a queue whose ports have another
// byte order, and leaves that queue alone.
func TestFreeInOtherOrder(t *testing.T) {
	need.Long(t)
	for free, want := range map[string]string{"key+0x0000": "", "key[1:2]+key[0:1]+0x0000": "key[5:6]+key[4:5]"} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			a := r.AddRouter(1<<16, func(c *node.Config) { c.Maps[0].Free = nodetest.PortsPin + "=" + free })
			nodetest.Pass(5 * time.Second)
			for client := range uint32(2 * nodetest.ConnectionsToValidate) {
				a.Connect(t, client)
			}
			nodetest.Pass(3 * time.Second)
			if problem := a.MapStatus(t).Error; !strings.Contains(problem, want) || want == "" && problem != "" {
				t.Errorf("free %s: the status says %q", free, problem)
			}
			a.Check(t, free)
		})
	}
}

// TestFreeFaults checks that an invalid option free is refused with an error that names the remedy.
func TestFreeFaults(t *testing.T) {
	for _, test := range []struct {
		free string
		set  func(*node.MapOptions)
		want string
	}{
		{free: nodetest.PortsPin + "=key+0x0000"},
		{free: nodetest.PortsPin, want: "want the queue"},
		{free: "ports=key", want: "malformed target"},
		{free: "/sys/fs/bpf/*=key", want: "want one queue"},
		{free: nodetest.PortsPin + "=port", want: "want a member or bytes"},
		{free: nodetest.PortsPin + "=key", want: "add the padding, such as +0x0000"},
		{free: nodetest.PortsPin + "=key.port+0x0000", want: "the map has no types"},
		{free: nodetest.Pin + "=key+0x0000", want: "is no list"},
		{free: numberPin + "=key+0x0000", want: "from 1024 to 65535"},
		{free: numberPin + "=key from 1 to 9"},
		{free: numberPin + "=key from 1 to 9 at value[0:2]"},
		{free: numberPin + "=key from 1 to 9", set: func(o *node.MapOptions) { o.Timer, o.Deletes = time.Minute, node.DeletesNewest }},
		{free: numberPin + "=key to 9", want: "say which ports"},
		{free: numberPin + "=key from a to 9", want: "want a port, or the member"},
		{free: numberPin + "=key from 1 from 2", want: "twice"},
		{free: numberPin + "=key from 9 to 1", want: "lowest port first"},
		{free: numberPin + "=key from 1 to 65536 at value[0:2]", want: "never is 65536"},
		{free: numberPin + "=key from 1 to value[2:9]", want: "no range of bytes"},
		{free: numberPin + "=key from 1 at value[0:3]", want: "at value.next_port"},
		{free: nodetest.Pin + "=key from 1", want: "say which one"},
		{free: nodetest.PortsPin + "=key+0x0000 when value[0:1]=6 and key[0:1]!=1\n" + numberPin + "=key from 1 to 9 when value[0:1]=1"},
		{free: nodetest.PortsPin + "=key+0x0000 when value[0:1]=6\n" + nodetest.PortsPin + "=key+0x0000 when value[0:1]=17", want: "there twice"},
		{free: nodetest.PortsPin + "=key+0x0000\n" + nodetest.Pin + "=key+0x0000", want: "is no list"},
		{free: numberPin + "=key from 1 to 9 when key[0:1]=6\n" + numberPin + "=key from 1 to 9 when key[0:1]=17", want: "there twice"},
		{free: numberPin + "=key from 1 to 9 at value[0:2] when key[0:1]=6\n" + numberPin + "=key from 1 to 9 at value[2:4] when key[0:1]=17"},
		{free: nodetest.PortsPin + "=key+0x0000 when l4proto=6", want: "such as key.l4proto=6"},
		{free: nodetest.PortsPin + "=key+0x0000 when key!l4proto=6", want: "such as key.l4proto=6"},
		{free: nodetest.PortsPin + "=key+0x0000 when key.l4proto=6", want: "the map has no types"},
		{free: nodetest.PortsPin + "=key+0x0000 when key[0:1]=UDP", want: "UDP"},
		{free: nodetest.PortsPin + "=key+0x0000", set: func(o *node.MapOptions) { o.Direction = node.DirectionSend }, want: "leave one out"},
		{free: nodetest.PortsPin + "=key+0x0000", set: func(o *node.MapOptions) { o.Timer, o.Deletes = time.Minute, node.DeletesNewest }},
		{free: nodetest.PortsPin + "=key+0x0000", set: func(o *node.MapOptions) { o.Into = "/sys/fs/bpf/other" }, want: "leave one out"},
	} {
		kernel := fake.NewKernel(nil)
		kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin, KeyBytes: 2, ValueBytes: 4})
		kernel.AddMap(mapwatch.Shape{Target: nodetest.PortsPin, Type: mapwatch.TypeQueue, ValueBytes: 4})
		kernel.AddMap(mapwatch.Shape{Target: numberPin, Type: mapwatch.TypeArray, ValueBytes: 4, MaxEntries: 1})
		c := node.DefaultConfig()
		c.Bind = netip.MustParseAddrPort("127.0.0.1:0")
		c.Node, c.Kernel, c.Maps = "n", kernel, []node.MapConfig{{Name: "flows", Target: nodetest.Pin, MapOptions: node.MapOptions{Free: test.free}}}
		if test.set != nil {
			test.set(&c.Maps[0].MapOptions)
		}
		n, err := node.New(c)
		if err == nil {
			err = n.Close()
		}
		if (err == nil) != (test.want == "") || err != nil && !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s: %v, want %q", c.Maps[0].Text(), err, test.want)
		}
		kernel.Unpin(nodetest.PortsPin)
		if _, err := kernel.Describe("id:2"); err == nil {
			t.Errorf("%s: the queue is still open", c.Maps[0].Text())
		}
		kernel.Close()
	}
}

// TestFreePortsOfTimers checks that the ports of a dead host's connections are free once the
// agent's timers have ended these connections.
func TestFreePortsOfTimers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		set := func(c *node.Config) { c.Maps[0].Apply, c.Maps[0].Timer = node.ApplyTakeover, time.Minute }
		a, b := r.AddRouter(200, set), r.AddRouter(200, set)
		nodetest.Pass(5 * time.Second)
		a.GiveRole(t, node.RoleActive)
		var keys [][]byte
		for client := range uint32(100) {
			keys = append(keys, a.Connect(t, client))
		}
		nodetest.Pass(time.Second)
		a.Down(true)
		b.GiveRole(t, node.RoleActive)
		b.Check(t, "after the failover")
		for _, key := range keys[:30] { // others end as usual, and their ports are in use again
			b.End(t, key)
		}
		for client := range uint32(40) {
			b.Connect(t, client)
			nodetest.Pass(100 * time.Millisecond)
		}
		nodetest.Pass(3 * time.Minute)
		if n := b.Map.Len(); n != 40 {
			t.Errorf("%d connections are left, want 40", n)
		}
		b.Check(t, "when timers have ended the others")
	})
}
