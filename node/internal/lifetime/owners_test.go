package lifetime_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestCleanupWithoutOwner checks that the cleanup of another host counts once the owner is gone, and
// not before. The owner keeps the idle connection when it returns, publishes it, and can end it.
func TestCleanupWithoutOwner(t *testing.T) {
	need.Long(t)
	for _, how := range []string{"left", "removed", "forgotten", "cut off"} {
		for _, state := range []bool{true, false} {
			for _, away := range []time.Duration{0, 30 * time.Second} { // After 30 s, the tombstones are already collected.
				if how == "cut off" && !state {
					continue
				}
				t.Run(fmt.Sprintf("%s, state %t, back after %s", how, state, away), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) { cleanupWithoutOwner(t, how, state, away) })
				})
			}
		}
	}
}

func cleanupWithoutOwner(t *testing.T, how string, state bool, away time.Duration) {
	r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
	b, a := r.AddOwnedNAT(nodetest.OwnersDeletes), r.AddOwnedNAT(nodetest.OwnersDeletes)
	nodetest.Pass(5 * time.Second)
	a.Packet(t, 1)
	nodetest.Pass(10 * time.Second)
	if how == "cut off" {
		r.Net.Partition([]string{a.Addr}, []string{b.Addr})
	} else {
		a.Agent.Down(how != "left")
	}
	nodetest.Pass(25 * time.Second)
	if how != "left" {
		b.End()
		nodetest.Pass(time.Second)
		nodetest.WantHalves(t, "while the owner is expected back", true, true, b.NAT)
	}
	if how == "removed" {
		if err := b.Remove(t.Context(), a.Name); err != nil {
			t.Fatal(err)
		}
	} else if how != "left" {
		nodetest.Pass(time.Minute)
	}
	nodetest.Pass(2 * time.Second)
	b.End()
	nodetest.Pass(time.Second + away)
	nodetest.WantHalves(t, "after a cleanup without the owner", false, false, b.NAT)
	if s := b.MapStatus(t); away > 0 && s.Tombstones > 0 {
		t.Fatal("the tombstones are not collected")
	}
	if r.Net.Heal(); how != "cut off" {
		if !state {
			a.Agent.Disk = fakefs.New()
		}
		a.Up()
	}
	for range 60 {
		nodetest.Pass(time.Second)
		nodetest.WantHalves(t, "after the owner's return", true, true, a.NAT)
	}
	nodetest.WantHalves(t, "a minute after the owner's return", true, true, b.NAT)
	a.End()
	nodetest.Pass(time.Minute)
	nodetest.WantHalves(t, "after the owner's cleanup", false, false, a.NAT, b.NAT)
}

// TestCleanupForUnknownOwner checks that an agent knows that an owner has left, even if the agent
// never met that owner or has restarted since.
func TestCleanupForUnknownOwner(t *testing.T) {
	for _, restart := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			b, a := r.AddOwnedNAT(nodetest.OwnersDeletes), r.AddOwnedNAT(nodetest.OwnersDeletes)
			nodetest.Pass(5 * time.Second)
			a.Packet(t, 1)
			nodetest.Pass(time.Second)
			a.Agent.Down(false)
			nodetest.Pass(time.Second)
			cleans := b
			if restart {
				b.Restart()
			} else {
				cleans = r.AddOwnedNAT(nodetest.OwnersDeletes)
			}
			nodetest.Pass(5 * time.Second)
			nodetest.WantHalves(t, "before the cleanup", true, true, cleans.NAT)
			cleans.End()
			nodetest.Pass(40 * time.Second)
			nodetest.WantHalves(t, fmt.Sprint("after the cleanup, restart: ", restart), false, false, b.NAT, cleans.NAT)
		})
	}
}

// TestImpliedExpiry removes a host with two connections, of which one moves. The other connection
// must expire within twice the timeout, but never on its owner's host.
func TestImpliedExpiry(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, apply := range []node.Apply{node.ApplyNow, node.ApplyTakeover} {
		for _, kill := range []bool{true, false} {
			t.Run(fmt.Sprintf("apply %s, kill %t", apply, kill), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
					flows := nodetest.IdleTimeout
					flows.Apply = apply
					awaited := func(c *node.Config, _ *nodetest.NAT) { c.ForgetAfter = time.Hour }
					b, a := r.AddOwnedNAT(flows, awaited), r.AddOwnedNAT(flows, awaited)
					if nodetest.Pass(5 * time.Second); apply == node.ApplyTakeover {
						a.BecomeActive(t)
					}
					a.Packet(t, 1)
					a.Packet(t, 2)
					nodetest.Pass(3 * nodetest.NATTimeout)
					a.WantBothHalves(t, "while the owner is alive", 1, 2)
					if a.Agent.Down(kill); apply == node.ApplyTakeover {
						b.BecomeActive(t)
					}
					for passed := time.Duration(0); passed < 2*nodetest.NATTimeout; passed += 5 * time.Second {
						if b.WantBothHalves(t, "after the move", 2); passed < nodetest.NATTimeout-5*time.Second {
							b.WantBothHalves(t, "before the timeout", 1)
						}
						b.Packet(t, 2)
						nodetest.Pass(5 * time.Second)
						wantFirstMapError(t, "", b.NAT)
					}
					nodetest.WantHalves(t, "after twice the timeout", false, false, b.NAT)
					a.Up()
					nodetest.Pass(2 * nodetest.NATTimeout)
					a.WantBothHalves(t, "after the owner's return", 1)
					b.WantBothHalves(t, "after the owner's return", 1, 2)
				})
			})
		}
	}
}

// TestOwnerReturnsChanged checks that a returning owner keeps an idle connection that another host
// has deleted in its absence.
func TestOwnerReturnsChanged(t *testing.T) {
	need.Long(t)
	for _, how := range []string{"renamed", "killed and renamed", "before its pin", "without the option"} {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				remembers := func(c *node.Config, _ *nodetest.NAT) { c.ForgetAfter, c.TombstoneMinAge = 2*time.Hour, time.Hour }
				flows := nodetest.IdleTimeout
				if how == "without the option" {
					flows = node.MapOptions{Fields: nodetest.NATFields}
				}
				b, a := r.AddOwnedNAT(nodetest.IdleTimeout, remembers), r.AddOwnedNAT(flows, remembers)
				nodetest.Pass(5 * time.Second)
				a.Packet(t, 1)
				nodetest.Pass(time.Second)
				a.Agent.Down(how == "killed and renamed")
				nodetest.Pass(2 * nodetest.NATTimeout)
				nodetest.WantHalves(t, "without the owner", false, false, b.NAT)
				switch how {
				case "renamed", "killed and renamed":
					a.Agent.Config.Node, a.Agent.Disk = "other", fakefs.New()
				case "before its pin":
					a.Kernel.Move(nodetest.Pin, nodetest.Pin+"-away")
				}
				a.Up()
				nodetest.Pass(5 * time.Second)
				a.Kernel.Move(nodetest.Pin+"-away", nodetest.Pin)
				nodetest.Pass(nodetest.NATTimeout)
				nodetest.WantHalves(t, "after the owner's return", true, true, a.NAT, b.NAT)
			})
		})
	}
}

// addSharingNAT adds a NAT whose connections all share one element, the binding. The binding is a
// dependent of their reverse elements.
func addSharingNAT(r *nodetest.Rig, flows node.MapOptions) (h nodetest.RestartableNAT, hasBinding func() bool, bind func()) {
	const pin, client = "/sys/fs/bpf/clients", "host"
	h = r.AddOwnedNAT(flows, func(c *node.Config, h *nodetest.NAT) {
		clients := h.Kernel.AddMap(mapwatch.Shape{Target: pin, KeyBytes: 4, ValueBytes: 4})
		c.Maps = append(c.Maps, node.MapConfig{Name: "clients", Target: pin, MapOptions: node.MapOptions{Apply: flows.Apply}})
		c.Maps[0].Keeps = "clients=0x686f7374"
		hasBinding = func() bool { _, there := clients.Get([]byte(client)); return there }
		bind = func() { _ = clients.Write([]byte(client), []byte(client), 0) }
	})
	return h, hasBinding, bind
}

// TestImpliedExpirySparesSharedBinding checks that a shared dependent whose owner has died stays as
// long as a living host has an idle connection that uses it.
func TestImpliedExpirySparesSharedBinding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		b, hasBinding, _ := addSharingNAT(r, nodetest.IdleTimeout)
		a, _, bind := addSharingNAT(r, nodetest.IdleTimeout)
		nodetest.Pass(5 * time.Second)
		b.Packet(t, 1)
		nodetest.Pass(5 * time.Second)
		bind()
		a.Packet(t, 2)
		nodetest.Pass(time.Second)
		a.Agent.Down(true)
		nodetest.Pass(2 * nodetest.NATTimeout)
		if forward, reverse := b.Has(2); forward || reverse || !hasBinding() {
			t.Fatalf("of the dead host's connection, forward %t, reverse %t, and the shared binding %t", forward, reverse, hasBinding())
		}
		b.End()
		if nodetest.Pass(nodetest.NATTimeout); hasBinding() {
			t.Error("the binding outlives all connections")
		}
	})
}

// TestAgentTimerEndsLinkedElements checks that the other elements of a moved connection are deleted
// after the agent's timer has deleted one of them.
func TestAgentTimerEndsLinkedElements(t *testing.T) {
	need.Long(t)
	for _, story := range []string{"the owner lives", "the owner dies", "a restart", "a takeover"} {
		t.Run(story, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				flows := node.MapOptions{IdleTimeout: nodetest.NATTimeout, Timer: nodetest.NATTimeout, Keeps: nodetest.NATReverses}
				if story == "a takeover" {
					flows.Apply = node.ApplyTakeover
				}
				b, hasBinding, _ := addSharingNAT(r, flows)
				a, _, bind := addSharingNAT(r, flows)
				if nodetest.Pass(5 * time.Second); story == "a takeover" {
					a.BecomeActive(t)
				}
				bind()
				beginTimed(t, a.NAT)
				if nodetest.Pass(10 * time.Second); story != "the owner lives" {
					a.Agent.Down(true)
				}
				if story == "a takeover" {
					b.BecomeActive(t)
				}
				forward, _ := nodetest.NATKeys(1)
				for i := range 20 {
					if i == 10 && story == "a restart" {
						b.Restart()
					}
					err := b.Map.StartTimer(forward, nodetest.NATTimeout, false)
					nodetest.Pass(5 * time.Second)
					if b.WantBothHalves(t, "while packets flow", 1); err != nil || !hasBinding() {
						t.Fatalf("while packets flow: binding %t, %v", hasBinding(), err)
					}
				}
				nodetest.Pass(3 * nodetest.NATTimeout)
				if nodetest.WantHalves(t, "after the timer", false, false, b.NAT); hasBinding() {
					t.Error("the binding is left")
				}
			})
		})
	}
}

// TestProgramsTimerLeavesBinding checks that a shared dependent stays if the program's own timer
// callback deletes a connection on the owner's host and leaves that dependent.
func TestProgramsTimerLeavesBinding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, hasBinding, bind := addSharingNAT(r, node.MapOptions{IdleTimeout: nodetest.NATTimeout, Timer: nodetest.NATTimeout, Keeps: nodetest.NATReverses})
		nodetest.Pass(5 * time.Second)
		bind()
		beginTimed(t, a.NAT)
		nodetest.Pass(10 * time.Second)
		a.Restart()
		nodetest.Pass(4 * nodetest.NATTimeout)
		if nodetest.WantHalves(t, "after the timer", false, false, a.NAT); !hasBinding() {
			t.Error("the binding is deleted")
		}
	})
}

// TestUndoneDeletesAreReported checks that the status reports a cleanup that keeps deleting the
// same connection of another host, and that the host stays healthy.
func TestUndoneDeletesAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		awaited := func(c *node.Config, _ *nodetest.NAT) { c.ForgetAfter = time.Hour }
		b, a := r.AddOwnedNAT(nodetest.OwnersDeletes, awaited), r.AddOwnedNAT(nodetest.OwnersDeletes, awaited)
		cleanUp := func(times int, want string) {
			t.Helper()
			for range times {
				b.End()
				nodetest.Pass(2 * time.Second)
			}
			s, err := b.Status(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			list := s.Findings.OfCode(status.CodeUndoneDeletes).OfMap("flows")
			if got := strings.Join(list.Lines(), "\n"); !strings.Contains(got, want) || want == "" && got != "" || len(list.With(^status.Severity(0))) > 0 {
				t.Fatalf("the findings are %+v, want %q", list, want)
			}
		}
		nodetest.Pass(5 * time.Second)
		a.Packet(t, 1)
		nodetest.Pass(time.Second)
		cleanUp(1, "'mapgossip delete flows KEY'") // Without idle-timeout, it may be an operator's delete.
		cleanUp(14, "name the time of the last packet")
		a.Agent.Down(true)
		cleanUp(15, "'mapgossip remove n1'")
		if err := b.Remove(t.Context(), "n1"); err != nil {
			t.Fatal(err)
		}
		cleanUp(2, "")
	})
}

// TestPortsWithoutOwner ends two connections of a host that has left: a program's cleanup deletes
// one, and the agent deletes the other after the idle timeout. Each port must be freed once, and
// stay free until the owner returns with both connections.
func TestPortsWithoutOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		idle := func(c *node.Config) { c.Maps[0].IdleTimeout = 20 * time.Second }
		b, a := r.AddRouter(8, idle), r.AddRouter(8, idle)
		want := func(when string, connections int) {
			t.Helper()
			if b.Check(t, when); b.Map.Len() != connections {
				t.Fatalf("%s: %d connections, want %d", when, b.Map.Len(), connections)
			}
		}
		nodetest.Pass(5 * time.Second)
		key := a.Connect(t, 1)
		a.Connect(t, 2)
		nodetest.Pass(5 * time.Second)
		a.Down(false)
		nodetest.Pass(3 * time.Second)
		b.End(t, key)
		nodetest.Pass(10 * time.Second)
		want("after the cleanup", 1)
		nodetest.Pass(27 * time.Second)
		want("after twice the timeout", 0)
		a.Up()
		nodetest.Pass(15 * time.Second)
		want("after the owner's return", 2)
		a.Check(t, "after its return")
	})
}

// TestTimedOutElementAgainstOldDelete starts an agent without state on a connection that has timed
// out, and whose port another host has given to another client. The agent must not spread the
// connection, although the connection is newer than the last delete of its key.
func TestTimedOutElementAgainstOldDelete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.AddOwnedNAT(nodetest.IdleTimeout, patient), r.AddOwnedNAT(nodetest.IdleTimeout, patient)
		nodetest.Pass(5 * time.Second)
		a.Packet(t, 1)
		nodetest.Pass(5 * time.Second)
		a.End()
		nodetest.Pass(nodetest.NATTimeout)
		b.Agent.Down(false)
		b.Agent.Disk = fakefs.New()
		nodetest.Pass(nodetest.NATTimeout)
		b.Connect(t, 1, 2)
		nodetest.Pass(2 * nodetest.NATTimeout)
		a.Packet(t, 2)
		b.Up()
		nodetest.Pass(nodetest.NATTimeout / 2)
		nodetest.WantHalves(t, "after the restart", false, false, a.NAT)
	})
}

// TestFoundEntryAgainstUnseenInsert checks that a standby's pre-existing element does not replace
// the element that the active host has inserted for the same port since its last scan.
func TestFoundEntryAgainstUnseenInsert(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := nodetest.NATPair(t, func(c *node.Config) { c.Capture = mapwatch.ModeScan })
		b.Agent.Down(false)
		b.Agent.Disk = fakefs.New()
		b.Connect(t, 1, 1)
		nodetest.Pass(10300 * time.Millisecond) // between two scans
		a.Connect(t, 2, 1)
		b.Up()
		nodetest.Pass(10 * time.Second)
		_, port := nodetest.NATKeys(1)
		second, _ := nodetest.NATKeys(2)
		if client, _ := a.Reverse.Get(port); string(client) != string(second) {
			t.Errorf("the port leads to %x, want %x", client, second)
		}
	})
}
