package lifetime_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestKeeps checks that no host loses a parent or its dependent while packets change the parent,
// whatever other hosts' cleanups do. That also holds after planned moves in both directions. When
// the packets stop, both elements are deleted everywhere.
func TestKeeps(t *testing.T) {
	need.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b, c := r.AddNAT(100*time.Hour), r.AddNAT(time.Hour), r.AddNAT(time.Minute)
		nodetest.Pass(5 * time.Second)
		a.Packet(t, 1)
		nodetest.Pass(time.Second)
		for move, at := range []*nodetest.NAT{a, b, a, c} {
			for second := 0; second < 150; second += 5 {
				at.Packet(t, 1)
				nodetest.Pass(5 * time.Second)
				if second%10 == 0 {
					for _, h := range []*nodetest.NAT{a, b, c} {
						if h != at {
							h.Collect(t, true)
						}
					}
					nodetest.Pass(100 * time.Millisecond)
				}
				for _, h := range []*nodetest.NAT{a, b, c} {
					if forward, reverse := h.Has(1); !forward || !reverse {
						t.Fatalf("%d s after move %d to %s, %s has forward %t, reverse %t", second, move, at.Name, h.Name, forward, reverse)
					}
				}
			}
		}
		nodetest.Pass(2 * time.Minute)
		for _, h := range []*nodetest.NAT{a, b, c} {
			if forward, reverse := h.Has(1); forward || reverse {
				t.Errorf("the connection has ended, and %s has forward %t, reverse %t", h.Name, forward, reverse)
			}
		}
		maps, err := a.Maps(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		t.Logf("%+v", maps[0].Counters)
	})
}

// TestKeepsAfterCut moves a connection during a partition, and lets the old host's cleanup delete
// it there. The new host must keep both elements, and the old host must get them back. The test
// covers two active hosts, and a pair whose hosts have both become active.
func TestKeepsAfterCut(t *testing.T) {
	need.Long(t)
	for _, apply := range []node.Apply{node.ApplyNow, node.ApplyTakeover} {
		t.Run(string(apply), func(t *testing.T) { synctest.Test(t, func(t *testing.T) { keepsAfterCut(t, apply) }) })
	}
}

func keepsAfterCut(t *testing.T, apply node.Apply) {
	r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
	add := func() *nodetest.NAT {
		c, h := r.PrepareNAT(time.Hour)
		c.Maps[0].Apply, c.Maps[1].Apply = apply, apply
		c.Maps[1].Expire = 2 * time.Hour // so the reverse element seldom gets a new version
		h.Member = r.Start(c, h.Kernel, h.Map)
		return h
	}
	a, b := add(), add()
	flow := func(h *nodetest.NAT, d time.Duration) {
		t.Helper()
		for begin := time.Now(); time.Since(begin) < d; h.Packet(t, 1) {
			nodetest.Pass(5 * time.Second)
			if forward, reverse := h.Has(1); !forward || !reverse {
				t.Fatalf("%s has forward %t, reverse %t", h.Name, forward, reverse)
			}
		}
	}
	activate := func(h *nodetest.NAT) {
		t.Helper()
		if _, err := h.SetRole(t.Context(), node.RoleActive); err != nil && apply == node.ApplyTakeover {
			t.Fatal(err)
		}
	}
	nodetest.Pass(5 * time.Second)
	activate(a)
	a.Packet(t, 1)
	flow(a, 10*time.Minute)
	r.Net.Partition([]string{a.Addr}, []string{b.Addr})
	activate(b)
	flow(b, time.Minute)
	a.Collect(t, true)
	if forward, reverse := a.Has(1); forward || reverse {
		t.Fatalf("the clean-up of the old host has left forward %t, reverse %t", forward, reverse)
	}
	r.Net.Heal()
	flow(b, time.Minute)
	if forward, reverse := a.Has(1); !forward || !reverse {
		t.Errorf("the old host has got back forward %t, reverse %t", forward, reverse)
	}
}

// TestKeepsForOthers moves a connection to a member that lacks the option "keeps".
// The other members have the option, and must keep the whole connection.
// Neither expiry nor their programs' cleanup may remove a part.
func TestKeepsForOthers(t *testing.T) {
	need.Long(t)
	for name, plain := range map[string]node.MapOptions{
		"without keeps":            {Deletes: node.DeletesNewest, Refresh: 15 * time.Second},
		"without keeps but expire": {Deletes: node.DeletesNewest, Refresh: 15 * time.Second, Expire: time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				a, b := r.AddNAT(100*time.Hour), r.AddNAT(time.Hour)
				c, other := r.PrepareNAT(time.Minute)
				plain.Fields = c.Maps[1].Fields
				c.Maps[1].MapOptions = plain
				c.Maps[0].Deletes, c.Maps[0].Expire = plain.Deletes, plain.Expire
				other.Member = r.Start(c, other.Kernel, other.Map)
				nodetest.Pass(5 * time.Second)
				a.Packet(t, 1)
				nodetest.Pass(time.Second)
				for second := 0; second < 150; second += 5 {
					other.Packet(t, 1)
					nodetest.Pass(5 * time.Second)
					a.Collect(t, true)
					b.Collect(t, true)
					nodetest.Pass(100 * time.Millisecond)
					for _, h := range []*nodetest.NAT{a, b, other} {
						if forward, reverse := h.Has(1); !forward || !reverse {
							t.Fatalf("after %d s, %s has forward %t, reverse %t", second, h.Name, forward, reverse)
						}
					}
				}
				nodetest.Pass(3 * time.Minute)
				for _, h := range []*nodetest.NAT{a, b, other} {
					if forward, reverse := h.Has(1); forward || reverse {
						t.Errorf("the connection has ended, and %s has forward %t, reverse %t", h.Name, forward, reverse)
					}
				}
			})
		})
	}
}

// TestKeepsOneOfMany checks that a dependent that connections on two hosts share lives as long as
// the last of them.
func TestKeepsOneOfMany(t *testing.T) {
	need.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		const pin = "/sys/fs/bpf/clients"
		client := []byte("host")
		var hosts []*nodetest.NAT
		var clients []*fake.Map
		for range 2 {
			c, h := r.PrepareNAT(time.Hour)
			clients = append(clients, h.Kernel.AddMap(mapwatch.Shape{Target: pin, KeyBytes: 4, ValueBytes: 4}))
			c.Maps = append(c.Maps, node.MapConfig{Name: "clients", Target: pin})
			c.Maps[1].Keeps += "\nclients=0x686f7374"
			h.Member = r.Start(c, h.Kernel, h.Map)
			hosts = append(hosts, h)
		}
		nodetest.Pass(5 * time.Second)
		if err := clients[0].Write(client, client, 0); err != nil {
			t.Fatal(err)
		}
		for second := 0; second < 400; second += 5 {
			if second < 100 {
				hosts[0].Packet(t, 1)
			}
			hosts[1].Packet(t, 2)
			nodetest.Pass(5 * time.Second)
			for i := range hosts {
				if _, there := clients[i].Get(client); !there {
					t.Fatalf("after %d s, n%d lacks the binding", second, i)
				}
			}
		}
		nodetest.Pass(3 * time.Minute)
		for i := range hosts {
			if _, there := clients[i].Get(client); there {
				t.Errorf("all connections have ended, and n%d has the binding", i)
			}
		}
	})
}

// TestKeepsInFullMap checks that one host's connections do not expire because a second host's
// reverse map is full. The second host must get the connections once its map has space.
func TestKeepsInFullMap(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.AddNAT(time.Hour)
		c, b := r.PrepareNAT(time.Hour)
		const pin = "/sys/fs/bpf/small"
		c.Maps[0].Target, b.Reverse = pin, b.Kernel.AddMap(mapwatch.Shape{Target: pin, KeyBytes: 8, ValueBytes: 4, MaxEntries: 2})
		b.Member = r.Start(c, b.Kernel, b.Map)
		nodetest.Pass(5 * time.Second)
		b.Packet(t, 1)
		b.Packet(t, 2)
		nodetest.Pass(time.Second)
		for second := 0; second < 300; second += 5 {
			if second < 100 {
				b.Packet(t, 1)
				b.Packet(t, 2)
			}
			a.Packet(t, 3)
			a.Packet(t, 4)
			nodetest.Pass(5 * time.Second)
			a.WantBothHalves(t, fmt.Sprint(second, " s"), 3, 4)
			if second < 100 {
				b.WantBothHalves(t, fmt.Sprint(second, " s"), 1, 2)
				if _, reverse := b.Has(3); reverse {
					t.Fatal("the map is not full")
				}
			}
		}
		b.WantBothHalves(t, "there is room", 3, 4)
	})
}

// TestKeepsOnStandby checks that a takeover writes whole connections, however old they are, and
// that the new host keeps them. When their packets stop, both hosts delete them.
func TestKeepsOnStandby(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		var hosts []*nodetest.NAT
		for range 2 {
			c, h := r.PrepareNAT(time.Hour)
			c.Maps[0].Apply, c.Maps[1].Apply = node.ApplyTakeover, node.ApplyTakeover
			h.Member = r.Start(c, h.Kernel, h.Map)
			hosts = append(hosts, h)
		}
		nodetest.Pass(5 * time.Second)
		for turn := range 3 {
			active, other := hosts[turn%2], hosts[(turn+1)%2]
			for h, role := range map[*nodetest.NAT]node.Role{active: node.RoleActive, other: node.RoleStandby} {
				if _, err := h.SetRole(t.Context(), role); err != nil {
					t.Fatal(err)
				}
			}
			nodetest.Pass(time.Second)
			if turn > 0 {
				active.WantBothHalves(t, fmt.Sprint("takeover ", turn), 1, 2)
			}
			for second := 0; second < 200; second += 5 {
				active.Packet(t, 1)
				active.Packet(t, 2)
				nodetest.Pass(5 * time.Second)
				other.Collect(t, true)
				active.WantBothHalves(t, fmt.Sprintf("%d s after takeover %d", second, turn), 1, 2)
			}
		}
		nodetest.Pass(3 * time.Minute)
		for _, h := range hosts {
			if forward, reverse := h.Has(1); forward || reverse {
				t.Errorf("the connection has ended, and %s has forward %t, reverse %t", h.Name, forward, reverse)
			}
		}
	})
}

// TestKeptEndsAfterKill kills an agent after a dependent's entry was deleted, and before its
// element was. The next run must delete the element, unless the connection is in use on its host.
func TestKeptEndsAfterKill(t *testing.T) {
	need.Long(t)
	for name, inUse := range map[string]bool{"idle": false, "in use": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				a := r.AddNAT(time.Hour)
				c, b := r.PrepareNAT(time.Hour)
				agent := r.HostOf(c, b.Kernel, b.Map)
				up := func() { agent.Up(); b.Member = agent.Member }
				up()
				nodetest.Pass(5 * time.Second)
				a.Packet(t, 1)
				nodetest.Pass(45 * time.Second)
				agent.Down(false) // A newly started agent has observed the element too briefly to delete it at once.
				up()
				forward, reverse := nodetest.NATKeys(1)
				session, _ := b.Map.Get(forward)
				for begin, ended := time.Now(), false; !ended; nodetest.Pass(100 * time.Millisecond) {
					e, err := b.Entry(t.Context(), "reverse", reverse)
					if ended = e.Deleted; err != nil || time.Since(begin) > 5*time.Minute {
						t.Fatalf("the entry does not expire: %+v, %v", e, err)
					}
				}
				if _, there := b.Has(1); !there {
					t.Fatal("the element is deleted before the kill")
				}
				agent.Down(true)
				if inUse {
					if err := b.Map.Write(forward, session, 0); err != nil {
						t.Fatal(err)
					}
					b.Packet(t, 1)
				}
				up()
				for range 60 {
					if nodetest.Pass(5 * time.Second); inUse {
						b.WantBothHalves(t, "after the restart", 1)
						b.Packet(t, 1)
					}
				}
				for _, h := range []*nodetest.NAT{a, b} {
					if forward, reverse := h.Has(1); forward != inUse || reverse != inUse {
						t.Errorf("%s has forward %t, reverse %t", h.Name, forward, reverse)
					}
				}
			})
		})
	}
}

// TestKeepsAfterRestart checks that a connection stays whole if its owner's agent is down for so
// long that the other members expire it, and that they get it again.
func TestKeepsAfterRestart(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for name, state := range map[string]bool{"with its state": true, "without": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				b := r.AddNAT(time.Hour)
				c, a := r.PrepareNAT(time.Hour)
				agent := r.HostOf(c, a.Kernel, a.Map)
				up := func() { agent.Up(); a.Member = agent.Member }
				up()
				flow := func(d time.Duration) {
					t.Helper()
					for begin := time.Now(); time.Since(begin) < d; nodetest.Pass(5 * time.Second) {
						a.Packet(t, 1)
						a.WantBothHalves(t, fmt.Sprint(time.Since(begin)), 1)
					}
				}
				nodetest.Pass(5 * time.Second)
				flow(time.Minute)
				b.WantBothHalves(t, "before", 1)
				agent.Down(true)
				flow(3 * time.Minute)
				if forward, reverse := b.Has(1); forward || reverse {
					t.Fatalf("the other host still has forward %t, reverse %t", forward, reverse)
				}
				if !state {
					agent.Disk = fakefs.New()
				}
				up()
				flow(3 * time.Minute)
				b.WantBothHalves(t, "after", 1)
			})
		})
	}
}
