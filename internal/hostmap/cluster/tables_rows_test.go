package cluster

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestOwnerReloadsTable checks that other hosts keep each flow's server while the flow's owner
// reloads its table of servers, however slowly. The traffic may have moved to those hosts without
// the owner noticing.
func TestOwnerReloadsTable(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, pause := range []time.Duration{3 * time.Second, 2 * time.Minute} {
		for _, restart := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				a, b := connected(t)
				a.assign(103)
				nodetest.Pass(pause)
				if restart {
					a.Down(true)
					a.Up()
					nodetest.Pass(5 * time.Second)
				}
				wantServers(t, a, 103, 0, 103) // a's first two flows keep their old numbers, as they would without an agent
				wantServers(t, b, 101, 102, 103)
				nodetest.WantFit(t, a.Host, "")
				a.assign(103, 101, 102)
				nodetest.Pass(time.Minute)
				wantServers(t, a, 101, 102, 103)
				wantServers(t, b, 101, 102, 103)

				b.assign(109, 103, 101) // b loses a server that the owner has again, so b is out of sync
				nodetest.Pass(time.Minute)
				if s, _ := b.Status(t.Context()); s.InSync {
					t.Error("b is in sync without a row of the owner")
				}
			})
		}
	}
}

// TestRemovedRowIsNoFault checks that flows may outlive their server. A host whose table lacks a
// flow's server is unfit to take traffic only while the flow's owner still has that server.
func TestRemovedRowIsNoFault(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, apply := range []node.Apply{"", node.ApplyTakeover} {
		for _, successor := range []int{0, 109} {
			synctest.Test(t, func(t *testing.T) {
				r, field := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), "value[0:4]: "+serverNumber
				a, b := prepareNumbering(r, r.PrepareHost(0), field, 101, 102), prepareNumbering(r, r.PrepareHost(1), field, 102)
				b.Config.Maps[0].Apply = apply
				a.Up()
				b.Up()
				a.connect(0, 101)
				a.connect(1, 102)
				nodetest.Pass(time.Minute)
				nodetest.WantFit(t, b.Host, "has no row")
				a.assign(successor, 102)
				nodetest.Pass(time.Minute)
				nodetest.WantFit(t, a.Host, "")
				nodetest.WantFit(t, b.Host, "")
				if apply == node.ApplyTakeover {
					b.GiveRole(t, node.RoleActive)
					nodetest.Pass(5 * time.Second)
					nodetest.WantFit(t, b.Host, "")
				}
				wantServers(t, b, 0, 102)
				nodetest.WantRehearsal(t, b.RehearseOne(t, "n0"), "1 of 1 entries")
				a.RemoveKeys(t, 0, 1)
				nodetest.Pass(5 * time.Second)
				if s := b.MapStatus(t); s.Entries != 1 {
					t.Errorf("%d entries are left after the owner's delete, want 1", s.Entries)
				}
			})
		}
	}
}

// TestRowRemovedOnAllHosts checks that the standby stays fit to take over when a server is removed
// on all hosts, and becomes unfit if only its own table loses a server.
func TestRowRemovedOnAllHosts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, field := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), "value[0:4]: "+serverNumber
		a, b := prepareNumbering(r, r.PrepareHost(0), field, 101, 102), prepareNumbering(r, r.PrepareHost(1), field, 102, 101)
		b.Config.Maps[0].Apply = node.ApplyTakeover
		a.Up()
		b.Up()
		a.connect(0, 101)
		a.connect(1, 102)
		nodetest.Pass(time.Minute)
		a.assign(0, 102)
		b.assign(102)
		for range 40 {
			nodetest.Pass(time.Second)
			nodetest.WantFit(t, b.Host, "")
		}
		b.assign()
		a.connect(2, 102)
		nodetest.Pass(30 * time.Second)
		nodetest.WantFit(t, b.Host, "could not write 1 entry")
	})
}

// TestUseOfReusedNumber lets the owner of a flow give the number of the flow's server to a new
// server. Other hosts must keep the old server until a packet uses the flow on the owner, and then
// switch to the new one.
func TestUseOfReusedNumber(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r, fields := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), "value[0:4]: "+serverNumber+"\nvalue[4:8]: time s"
		a, b := prepareNumbering(r, r.PrepareHost(0), fields, 101), prepareNumbering(r, r.PrepareHost(1), fields, 109, 101)
		for _, h := range []*numbering{a, b} {
			h.Config.Capture, h.Config.Maps[0].Refresh = mapwatch.ModeScan, 2*time.Second
			h.Up()
		}
		a.connect(0, 101)
		nodetest.Pass(time.Minute)
		a.assign(109)
		nodetest.Pass(time.Minute)
		wantServers(t, b, 101)
		if err := a.Map.Write(nodetest.Number(0), pair32(1, 100), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(time.Minute)
		wantServers(t, b, 109)
	})
}

// TestChangeLeavesNames lets a second host change an untranslated byte of a value. The translated
// field must come back to the first host unchanged, even if it holds a number without a table row,
// or the second host's hardware address.
func TestChangeLeavesNames(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for field, written := range map[string][]byte{
		"value[0:4]: " + serverNumber:  pair32(77, 0),            // has no row
		"value[0:6]: hardware address": {2, 0, 0, 0, 0, 1, 0, 0}, // of the other host
	} {
		for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeScan} {
			synctest.Test(t, func(t *testing.T) {
				r, began := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), time.Now()
				var hosts [2]*numbering
				for i := range hosts {
					h := prepareNumbering(r, r.PrepareHost(i), field+"\nvalue[6:7]: local", 101)
					hosts[i], h.Config.Capture, h.Config.Maps[0].Refresh = h, mode, 2*time.Second
					h.Config.Host = func(bool) (node.HostFacts, error) {
						return node.HostFacts{Monotonic: time.Since(began), HardwareAddresses: map[string][]byte{"lan0": {2, 0, 0, 0, 0, byte(i)}}}, nil
					}
					h.Up()
				}
				_ = hosts[0].Map.Write(nodetest.Number(1), written, 0)
				nodetest.Pass(time.Minute)
				for _, at := range []int{6, 7} { // byte 6 is local, and byte 7 is replicated
					value, _ := hosts[1].Map.Get(nodetest.Number(1))
					value[at]++
					_ = hosts[1].Map.Write(nodetest.Number(1), value, 0)
					nodetest.Pass(time.Minute)
					if got, _ := hosts[0].Map.Get(nodetest.Number(1)); !bytes.Equal(got[:6], written[:6]) || got[7] != value[7] {
						t.Errorf("%s, %s, byte %d: the writer of %x has %x", field, mode, at, written, got)
					}
				}
			})
		}
	}
}

// TestMissingRowAndFitness checks that the cluster is out of sync while one host's table lacks a
// server. That host is unfit to take traffic only while connections use the server, and not in the
// first seconds, in which all hosts may be removing it.
func TestMissingRowAndFitness(t *testing.T) {
	need.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, b := connected(t)
		want := func(after time.Duration, unfit string, inSync bool) {
			t.Helper()
			nodetest.Pass(after)
			nodetest.WantFit(t, b.Host, unfit)
			for _, h := range []*numbering{a, b} {
				if s, _ := h.Status(t.Context()); s.InSync != inSync {
					t.Errorf("%s says in sync %v", h.Config.Node, s.InSync)
				}
			}
			s, _ := b.Status(t.Context())
			if all := fmt.Sprint(s.Findings); !strings.Contains(all, "has no row with") {
				t.Errorf("nothing names the row: %s", all)
			}
		}
		b.assign(102, 103, 109)
		want(15*time.Second, "", false)
		want(15*time.Second, "has no row", false)
		want(3*time.Minute, "", false) // the flow is idle, so the server may be a stale row on a, as Katran leaves them
		a.connect(5, 101)
		want(3*time.Second, "has no row", false)

		a.Down(false) // the server is removed while the flow's owner reboots
		a.assign(0, 102, 103)
		a.Kernel.Unpin(nodetest.Pin)
		a.Map = a.Kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin})
		a.Up()
		want(3*time.Minute, "", true)
		nodetest.WantFit(t, a.Host, "")
	})
}

// TestReusedNumberInCopies gives a server's number to a new server, in a balancer with several
// kernel maps. An older flow must return to its old server once that has a number again, and a
// newer flow must keep the new server. Copies of the element in fallback maps, or with other times,
// must not change that.
func TestReusedNumberInCopies(t *testing.T) {
	for _, into := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r, fields := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), "value[0:4]: "+serverNumber+"\nvalue[4:8]: time s"
			from := r.AddBalancer(0, into)
			a := prepareNumbering(r, from.Host, fields, 101)
			a.Config.Maps[0].Refresh = time.Minute
			a.Up()
			nodetest.Pass(5 * time.Second)
			_ = from.Own[1].Write(nodetest.Number(0), pair32(1, 1), 1)
			nodetest.Pass(time.Second)
			from.Own[1].Poke(nodetest.Number(0), pair32(1, 2))
			nodetest.Pass(5300 * time.Millisecond)
			a.assign(109)
			_ = from.Own[1].Write(nodetest.Number(1), pair32(1, 0), 1)
			nodetest.Pass(time.Minute)
			nodetest.WantFit(t, a.Host, "")
			a.assign(109, 101)
			nodetest.Pass(time.Minute)
			for flow, server := range []int{101, 109} {
				if value, _ := from.Own[1].Get(nodetest.Number(flow)); !bytes.HasPrefix(value, pair32(a.numberOf(server), 0)[:4]) {
					t.Errorf("into %v: the flow to %d has %x", into, server, value)
				}
			}
		})
	}
}

// TestWaitingPeerLeavesHostFit checks that two busy hosts can still confirm that their stores are
// equal, and so stay fit to take traffic, while an idle entry waits for a server that one host's
// table lacks.
func TestWaitingPeerLeavesHostFit(t *testing.T) {
	need.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, field := nodetest.New(t, 1, simnet.Link{Delay: 10 * time.Millisecond}), "value[0:4]: "+serverNumber
		a, b := prepareNumbering(r, r.PrepareHost(0), field, 101, 102, 103), prepareNumbering(r, r.PrepareHost(1), field, 102, 103)
		for _, h := range []*numbering{a, b} {
			// The test rig's short interval would make a successful comparison expire before the
			// next one ends on this slow link.
			h.Config.SyncInterval = node.DefaultConfig().SyncInterval
			h.Up()
		}
		a.connect(0, 101)
		nodetest.Pass(3 * time.Minute)
		for i := range 4000 {
			a.connect(1, 102+i%2)
			b.connect(2, 102+i%2)
			if nodetest.Pass(5 * time.Millisecond); i%200 == 0 {
				nodetest.WantFit(t, a.Host, "")
				nodetest.WantFit(t, b.Host, "")
			}
		}
	})
}

// TestHandoverNeedsAllRows checks that a handover is refused while the other host's table lacks the
// server of any flow. A planned move can wait, so it does not assume that the server of an idle
// flow is unused.
func TestHandoverNeedsAllRows(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r, field := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), "value[0:4]: "+serverNumber
		a, b := prepareNumbering(r, r.PrepareHost(0), field, 101, 102), prepareNumbering(r, r.PrepareHost(1), field, 102, 101)
		for _, h := range []*numbering{a, b} {
			h.Config.Maps[0].Apply = node.ApplyTakeover
			h.Up()
		}
		nodetest.Pass(5 * time.Second)
		a.GiveRole(t, node.RoleActive)
		a.connect(0, 101)
		b.assign(102)
		for _, after := range []time.Duration{5 * time.Second, 3 * time.Minute} {
			nodetest.Pass(after)
			if _, err := a.Handover(t.Context(), "n1"); !strings.Contains(fmt.Sprint(err), "has no row") {
				t.Fatalf("after %v: %v", after, err)
			}
		}
		a.assign(0, 102)
		nodetest.Pass(15 * time.Second)
		if _, err := a.Handover(t.Context(), "n1"); err != nil {
			t.Error(err)
		}
	})
}

// TestTakeoverReportsMissingRows checks that a takeover reports the entries whose server this host's
// table lacks, even if they have been idle for so long that the host counts as fit to take over.
func TestTakeoverReportsMissingRows(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r, field := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), "value[0:4]: "+serverNumber
		a, b := prepareNumbering(r, r.PrepareHost(0), field, 101, 102), prepareNumbering(r, r.PrepareHost(1), field, 102)
		b.Config.Maps[0].Apply = node.ApplyTakeover
		a.Up()
		b.Up()
		a.connect(0, 101)
		nodetest.Pass(3 * time.Minute)
		if reports, err := b.SetRole(t.Context(), node.RoleActive); !strings.Contains(fmt.Sprint(reports), "has no row") {
			t.Errorf("%+v, %v", reports, err)
		}
	})
}
