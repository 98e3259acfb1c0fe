package node

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/internal/finding"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/state/fakefs"
	"github.com/mapgossip/mapgossip/test/need"
)

const natFields = "value[0:8]: time\nvalue[12:16]: local"

var (
	ownersDeletes = MapOptions{Fields: natFields, Deletes: DeletesNewest, Refresh: 10 * time.Second, Keeps: natReverses}
	idleTimeout   = MapOptions{Fields: natFields, IdleTimeout: natTimeout, Keeps: natReverses}
)

// addOwnedNAT adds a NAT whose members are forgotten after a minute, and whose tombstones are collected soon.
func (r *rig) addOwnedNAT(flows MapOptions, change ...func(*Config, *natHost)) lastingNAT {
	c, h := r.prepareNAT(time.Hour)
	c.Maps[0].Apply, c.Maps[1].MapOptions = flows.Apply, flows
	n := lastingNAT{h, r.prepareLastingOf(c, h.kernel, h.m)}
	config := &n.agent.config
	config.ForgetAfter, config.TombstoneMinAge, config.SyncInterval = time.Minute, 5*time.Second, 5*time.Second
	for _, f := range change {
		f(config, h)
	}
	n.up()
	return n
}

// end deletes what a host has of connection 1, as its cleanup would.
func (h *natHost) end() {
	forward, reverse := natKeys(1)
	_, _ = h.reverse.Remove(reverse, 0), h.m.Remove(forward, 0)
}

func (h *natHost) becomeActive(t *testing.T) {
	t.Helper()
	if _, err := h.SetRole(t.Context(), RoleActive); err != nil {
		t.Fatal(err)
	}
}

// TestCleanupWithoutOwner: the cleanup of another host counts once the owner is gone, and not before. The owner keeps the idle connection
// when it returns, publishes it, and can end it.
func TestCleanupWithoutOwner(t *testing.T) {
	need.Long(t)
	for _, how := range []string{"left", "removed", "forgotten", "cut off"} {
		for _, state := range []bool{true, false} {
			for _, away := range []time.Duration{0, 30 * time.Second} { // the tombstones are collected by then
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
	r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
	b, a := r.addOwnedNAT(ownersDeletes), r.addOwnedNAT(ownersDeletes)
	pass(5 * time.Second)
	a.packet(t, 1)
	pass(10 * time.Second)
	if how == "cut off" {
		r.net.Partition([]string{a.addr}, []string{b.addr})
	} else {
		a.agent.down(how != "left")
	}
	pass(25 * time.Second)
	if how != "left" {
		b.end()
		pass(time.Second)
		wantHalves(t, "while the owner is expected back", true, true, b.natHost)
	}
	if how == "removed" {
		if err := b.Remove(t.Context(), a.name); err != nil {
			t.Fatal(err)
		}
	} else if how != "left" {
		pass(time.Minute)
	}
	pass(2 * time.Second)
	b.end()
	pass(time.Second + away)
	wantHalves(t, "after a cleanup without the owner", false, false, b.natHost)
	if s := b.state(t); away > 0 && s.Tombstones > 0 {
		t.Fatal("the tombstones are not collected")
	}
	if r.net.Heal(); how != "cut off" {
		if !state {
			a.agent.disk = fakefs.New()
		}
		a.up()
	}
	for range 60 {
		pass(time.Second)
		wantHalves(t, "after the owner's return", true, true, a.natHost)
	}
	wantHalves(t, "a minute after the owner's return", true, true, b.natHost)
	a.end()
	pass(time.Minute)
	wantHalves(t, "after the owner's cleanup", false, false, a.natHost, b.natHost)
}

// TestCleanupForUnknownOwner: an agent that never met the owner, or was restarted, knows that the owner is gone.
func TestCleanupForUnknownOwner(t *testing.T) {
	for _, restart := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
			b, a := r.addOwnedNAT(ownersDeletes), r.addOwnedNAT(ownersDeletes)
			pass(5 * time.Second)
			a.packet(t, 1)
			pass(time.Second)
			a.agent.down(false)
			pass(time.Second)
			cleans := b
			if restart {
				b.restart()
			} else {
				cleans = r.addOwnedNAT(ownersDeletes)
			}
			pass(5 * time.Second)
			wantHalves(t, "before the cleanup", true, true, cleans.natHost)
			cleans.end()
			pass(40 * time.Second)
			wantHalves(t, fmt.Sprint("after the cleanup, restart: ", restart), false, false, b.natHost, cleans.natHost)
		})
	}
}

// TestImpliedExpiry: of two connections of a host that has gone, one moves. The other one ends within twice the timeout, but never on its owner's host.
func TestImpliedExpiry(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, apply := range []Apply{ApplyNow, ApplyTakeover} {
		for _, kill := range []bool{true, false} {
			t.Run(fmt.Sprintf("apply %s, kill %t", apply, kill), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
					flows := idleTimeout
					flows.Apply = apply
					awaited := func(c *Config, _ *natHost) { c.ForgetAfter = time.Hour }
					b, a := r.addOwnedNAT(flows, awaited), r.addOwnedNAT(flows, awaited)
					if pass(5 * time.Second); apply == ApplyTakeover {
						a.becomeActive(t)
					}
					a.packet(t, 1)
					a.packet(t, 2)
					pass(3 * natTimeout)
					a.whole(t, "while the owner is alive", 1, 2)
					if a.agent.down(kill); apply == ApplyTakeover {
						b.becomeActive(t)
					}
					for passed := time.Duration(0); passed < 2*natTimeout; passed += 5 * time.Second {
						if b.whole(t, "after the move", 2); passed < natTimeout-5*time.Second {
							b.whole(t, "before the timeout", 1)
						}
						b.packet(t, 2)
						pass(5 * time.Second)
						wantFirstMapError(t, "", b.natHost)
					}
					wantHalves(t, "after twice the timeout", false, false, b.natHost)
					a.up()
					pass(2 * natTimeout)
					a.whole(t, "after the owner's return", 1)
					b.whole(t, "after the owner's return", 1, 2)
				})
			})
		}
	}
}

// TestOwnerReturnsChanged: the other host has ended an idle connection without its owner, which keeps the connection all the same.
func TestOwnerReturnsChanged(t *testing.T) {
	need.Long(t)
	for _, how := range []string{"renamed", "killed and renamed", "before its pin", "without the option"} {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
				remembers := func(c *Config, _ *natHost) { c.ForgetAfter, c.TombstoneMinAge = 2*time.Hour, time.Hour }
				flows := idleTimeout
				if how == "without the option" {
					flows = MapOptions{Fields: natFields}
				}
				b, a := r.addOwnedNAT(idleTimeout, remembers), r.addOwnedNAT(flows, remembers)
				pass(5 * time.Second)
				a.packet(t, 1)
				pass(time.Second)
				a.agent.down(how == "killed and renamed")
				pass(2 * natTimeout)
				wantHalves(t, "without the owner", false, false, b.natHost)
				switch how {
				case "renamed", "killed and renamed":
					a.agent.config.Node, a.agent.disk = "other", fakefs.New()
				case "before its pin":
					a.kernel.Move(rigPin, rigPin+"-away")
				}
				a.up()
				pass(5 * time.Second)
				a.kernel.Move(rigPin+"-away", rigPin)
				pass(natTimeout)
				wantHalves(t, "after the owner's return", true, true, a.natHost, b.natHost)
			})
		})
	}
}

// addSharingNAT adds a NAT whose connections all keep one binding, through their reverse elements.
func (r *rig) addSharingNAT(flows MapOptions) (h lastingNAT, hasBinding func() bool, bind func()) {
	const pin, client = "/sys/fs/bpf/clients", "host"
	h = r.addOwnedNAT(flows, func(c *Config, h *natHost) {
		clients := h.kernel.AddMap(mapwatch.Shape{Target: pin, KeyBytes: 4, ValueBytes: 4})
		c.Maps = append(c.Maps, MapConfig{Name: "clients", Target: pin, MapOptions: MapOptions{Apply: flows.Apply}})
		c.Maps[0].Keeps = "clients=0x686f7374"
		hasBinding = func() bool { _, there := clients.Get([]byte(client)); return there }
		bind = func() { _ = clients.Write([]byte(client), []byte(client), 0) }
	})
	return h, hasBinding, bind
}

// TestImpliedExpirySparesSharedBinding: the owner of a binding dies. The binding stays for as long as an idle connection of a living host.
func TestImpliedExpirySparesSharedBinding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		b, hasBinding, _ := r.addSharingNAT(idleTimeout)
		a, _, bind := r.addSharingNAT(idleTimeout)
		pass(5 * time.Second)
		b.packet(t, 1)
		pass(5 * time.Second)
		bind()
		a.packet(t, 2)
		pass(time.Second)
		a.agent.down(true)
		pass(2 * natTimeout)
		if forward, reverse := b.has(2); forward || reverse || !hasBinding() {
			t.Fatalf("of the dead host's connection, forward %t, reverse %t, and the shared binding %t", forward, reverse, hasBinding())
		}
		b.end()
		if pass(natTimeout); hasBinding() {
			t.Error("the binding outlives all connections")
		}
	})
}

// TestAgentTimerEndsLinkedElements: the agent's callback deletes one element of a connection that has moved. The others follow.
func TestAgentTimerEndsLinkedElements(t *testing.T) {
	need.Long(t)
	for _, story := range []string{"the owner lives", "the owner dies", "a restart", "a takeover"} {
		t.Run(story, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
				flows := MapOptions{IdleTimeout: natTimeout, Timer: natTimeout, Keeps: natReverses}
				if story == "a takeover" {
					flows.Apply = ApplyTakeover
				}
				b, hasBinding, _ := r.addSharingNAT(flows)
				a, _, bind := r.addSharingNAT(flows)
				if pass(5 * time.Second); story == "a takeover" {
					a.becomeActive(t)
				}
				bind()
				a.beginTimed(t)
				if pass(10 * time.Second); story != "the owner lives" {
					a.agent.down(true)
				}
				if story == "a takeover" {
					b.becomeActive(t)
				}
				forward, _ := natKeys(1)
				for i := range 20 {
					if i == 10 && story == "a restart" {
						b.restart()
					}
					err := b.m.StartTimer(forward, natTimeout, false)
					pass(5 * time.Second)
					if b.whole(t, "while packets flow", 1); err != nil || !hasBinding() {
						t.Fatalf("while packets flow: binding %t, %v", hasBinding(), err)
					}
				}
				pass(3 * natTimeout)
				if wantHalves(t, "after the timer", false, false, b.natHost); hasBinding() {
					t.Error("the binding is left")
				}
			})
		})
	}
}

// TestProgramsTimerLeavesBinding: what the program's own callback leaves on the owner's host stays.
func TestProgramsTimerLeavesBinding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, hasBinding, bind := r.addSharingNAT(MapOptions{IdleTimeout: natTimeout, Timer: natTimeout, Keeps: natReverses})
		pass(5 * time.Second)
		bind()
		a.beginTimed(t)
		pass(10 * time.Second)
		a.restart()
		pass(4 * natTimeout)
		if wantHalves(t, "after the timer", false, false, a.natHost); !hasBinding() {
			t.Error("the binding is deleted")
		}
	})
}

// TestUndoneDeletesAreReported: the status says so if a cleanup deletes the same connection of another host again and again, and stays healthy.
func TestUndoneDeletesAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		awaited := func(c *Config, _ *natHost) { c.ForgetAfter = time.Hour }
		b, a := r.addOwnedNAT(ownersDeletes, awaited), r.addOwnedNAT(ownersDeletes, awaited)
		cleanUp := func(times int, want string) {
			t.Helper()
			for range times {
				b.end()
				pass(2 * time.Second)
			}
			status, err := b.Status(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			list := finding.OfStatus(status, time.Now()).OfKind(finding.UndoneDeletes).OfMap("flows")
			if got := strings.Join(list.Lines(), "\n"); !strings.Contains(got, want) || want == "" && got != "" || len(list.With(^finding.Severity(0))) > 0 {
				t.Fatalf("the findings are %+v, want %q", list, want)
			}
		}
		pass(5 * time.Second)
		a.packet(t, 1)
		pass(time.Second)
		cleanUp(5, "") // a little earlier than the owner's
		cleanUp(10, "name the time of the last packet")
		a.agent.down(true)
		cleanUp(15, "'mapgossip remove n1'")
		if err := b.Remove(t.Context(), "n1"); err != nil {
			t.Fatal(err)
		}
		cleanUp(2, "")
	})
}

// TestPortsWithoutOwner: a cleanup ends one connection of a host that has left, and implied expiry the other. Their ports are free, each
// once, until the owner returns with both.
func TestPortsWithoutOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		idle := func(c *Config) { c.Maps[0].IdleTimeout = 20 * time.Second }
		b, a := r.addRouter(8, idle), r.addRouter(8, idle)
		want := func(when string, connections int) {
			t.Helper()
			if b.check(t, when); b.m.Len() != connections {
				t.Fatalf("%s: %d connections, want %d", when, b.m.Len(), connections)
			}
		}
		pass(5 * time.Second)
		key := a.connect(t, 1)
		a.connect(t, 2)
		pass(5 * time.Second)
		a.down(false)
		pass(3 * time.Second)
		b.end(t, key)
		pass(10 * time.Second)
		want("after the cleanup", 1)
		pass(27 * time.Second)
		want("after twice the timeout", 0)
		a.up()
		pass(15 * time.Second)
		want("after the owner's return", 2)
		a.check(t, "after its return")
	})
}

// connect begins a connection with the port that packet gives to the connection portOf.
func (h *natHost) connect(t *testing.T, id, portOf uint32) {
	t.Helper()
	forward, _ := natKeys(id)
	_, reverse := natKeys(portOf)
	value := make([]byte, 16)
	binary.NativeEndian.PutUint64(value, uint64(time.Since(h.booted)))
	copy(value[8:], reverse[4:])
	if err := errors.Join(h.reverse.Write(reverse, forward, 0), h.m.Write(forward, value, 0)); err != nil {
		t.Fatal(err)
	}
}

// TestTimedOutElementAgainstOldDelete: an agent without state finds a connection that began after the last delete of its key, but
// has timed out since. Another host has given the port to another client.
func TestTimedOutElementAgainstOldDelete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.addOwnedNAT(idleTimeout, patient), r.addOwnedNAT(idleTimeout, patient)
		pass(5 * time.Second)
		a.packet(t, 1)
		pass(5 * time.Second)
		a.end()
		pass(natTimeout)
		b.agent.down(false)
		b.agent.disk = fakefs.New()
		pass(natTimeout)
		b.connect(t, 1, 2)
		pass(2 * natTimeout)
		a.packet(t, 2)
		b.up()
		pass(natTimeout / 2)
		wantHalves(t, "after the restart", false, false, a.natHost)
	})
}

// TestFoundEntryAgainstUnseenInsert: a standby starts without state, and has an old element of a port that the active host has
// used since its last scan.
func TestFoundEntryAgainstUnseenInsert(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := natPair(t, func(c *Config) { c.Capture = mapwatch.ModeScan })
		b.agent.down(false)
		b.agent.disk = fakefs.New()
		b.connect(t, 1, 1)
		pass(10300 * time.Millisecond) // between two scans
		a.connect(t, 2, 1)
		b.up()
		pass(10 * time.Second)
		_, port := natKeys(1)
		second, _ := natKeys(2)
		if client, _ := a.reverse.Get(port); string(client) != string(second) {
			t.Errorf("the port leads to %x, want %x", client, second)
		}
	})
}

// natPair returns an active NAT and its standby.
func natPair(t *testing.T, change func(*Config)) (a, b lastingNAT) {
	r, options := newRig(t, 1, simnet.Link{Delay: time.Millisecond}), idleTimeout
	options.Apply = ApplyTakeover
	configure := func(c *Config, _ *natHost) { change(c) }
	a, b = r.addOwnedNAT(options, configure), r.addOwnedNAT(options, configure)
	pass(5 * time.Second)
	a.becomeActive(t)
	return a, b
}
