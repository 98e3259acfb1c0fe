package hostmap_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/internal/finding"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// TestOwnerReloadsTable checks that an owner that reloads its table, however slowly, does not redirect the flows on other hosts.
// The traffic may have left the owner unnoticed.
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
				wantServers(t, a, 103, 0, 103) // the first two as without an agent
				wantServers(t, b, 101, 102, 103)
				nodetest.WantFit(t, a.Host, "")
				a.assign(103, 101, 102)
				nodetest.Pass(time.Minute)
				wantServers(t, a, 101, 102, 103)
				wantServers(t, b, 101, 102, 103)

				b.assign(109, 103, 101) // the owner has its rows again, so they count again
				nodetest.Pass(time.Minute)
				if s, _ := b.Status(t.Context()); s.InSync {
					t.Error("b is in sync without a row of the owner")
				}
			})
		}
	}
}

// TestRemovedRowIsNoFault checks that flows may outlive their server. A host that lacks the row is unfit only while the owner has
// it.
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

// TestRowRemovedOnAllHosts checks that the standby stays fit while servers come and go on all hosts, and is unfit if it alone has
// lost a row.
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

// TestUseOfReusedNumber checks that packets make the owner's element refer to the new row of a reused number.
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

// TestChangeLeavesNames checks that a host that changes some bytes of a value does not change what the other bytes mean to their
// writer.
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
				for _, at := range []int{6, 7} { // a use, and a change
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

// TestMissingRowAndFitness checks that a missing row keeps the cluster out of sync. It makes a host unfit only while connections
// use the row, and not in the moments in which all hosts remove it.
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
			if all := fmt.Sprint(finding.OfStatus(s, time.Time{})); !strings.Contains(all, "has no row with") {
				t.Errorf("nothing names the row: %s", all)
			}
		}
		b.assign(102, 103, 109)
		want(15*time.Second, "", false)
		want(15*time.Second, "has no row", false)
		want(3*time.Minute, "", false) // a may have a stale row, as Katran does
		a.connect(5, 101)
		want(3*time.Second, "has no row", false)

		a.Down(false) // the server is removed while its owner reboots
		a.assign(0, 102, 103)
		a.Kernel.Unpin(nodetest.Pin)
		a.Map = a.Kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin})
		a.Up()
		want(3*time.Minute, "", true)
		nodetest.WantFit(t, a.Host, "")
	})
}

// TestReusedNumberInCopies checks that neither the maps of into nor copies with other times decide what the owner's element
// refers to.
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

// TestWaitingPeerLeavesHostFit checks that entries that wait for an unused row do not keep a busy pair from proving its stores
// equal.
func TestWaitingPeerLeavesHostFit(t *testing.T) {
	need.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, field := nodetest.New(t, 1, simnet.Link{Delay: 10 * time.Millisecond}), "value[0:4]: "+serverNumber
		a, b := prepareNumbering(r, r.PrepareHost(0), field, 101, 102, 103), prepareNumbering(r, r.PrepareHost(1), field, 102, 103)
		for _, h := range []*numbering{a, b} {
			h.Config.SyncInterval = node.DefaultConfig().SyncInterval // the rig's proofs expire faster than sessions on this link end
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

// TestHandoverNeedsAllRows checks that a handover needs all rows. A planned move can wait, so it does not assume that a missing
// row is unused.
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

// TestTakeoverReportsMissingRows checks that a host may be fit without the rows of old entries, but its takeover is not complete.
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
