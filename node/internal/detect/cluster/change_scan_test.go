package cluster

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// startTrackers returns two hosts that run a full scan only every ten minutes. Their
// MapOptions.Refresh is 15 s.
func startTrackers(t *testing.T) (a, b *nodetest.Tracker) {
	r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
	rarely := func(c *node.Config) { c.ScanInterval, c.Maps[0].Expire = 10*time.Minute, time.Hour }
	a, b = r.AddTracker(100*time.Hour, rarely), r.AddTracker(time.Hour, rarely)
	nodetest.Pass(time.Minute)
	return a, b
}

// TestChangeScansSendLastPacket checks that the time of a flow's last packet reaches the other host
// without a full scan, even if the packet came before the entry was due for a refresh.
func TestChangeScansSendLastPacket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const flows = 60
		a, b := startTrackers(t)
		for flow := range uint32(flows) {
			a.Packet(t, flow)
		}
		for flow := range uint32(flows) {
			nodetest.Pass(time.Second)
			a.Packet(t, flow)
		}
		nodetest.Pass(10 * time.Second)
		for flow := range uint32(flows) {
			here, _ := a.Sees(flow, 2)
			there, _ := b.Sees(flow, 2)
			if want, got := a.Uptime()-time.Duration(here.LastSeen), b.Uptime()-time.Duration(there.LastSeen); got != want {
				t.Errorf("flow %d has been idle for %v, and the other host says %v", flow, want, got)
			}
		}
	})
}

// TestUnrecordedDeletes checks that scans find a delete without a record long before the interval
// of full scans, whether or not the kernel hooks report the loss.
func TestUnrecordedDeletes(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		a, b := startTrackers(t)
		deleteUnrecorded := func(flow uint32, how fake.Loss) {
			a.Packet(t, flow)
			nodetest.Pass(time.Minute)
			a.Map.Lose(1, how)
			if err := a.Map.Remove(nodetest.ConntrackKey(flow, 2), 0); err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(20 * time.Second)
		}
		deleteUnrecorded(1, fake.Dropped)
		if _, known := b.Sees(1, 2); known {
			t.Error("a dropped record caused no full scan")
		}
		deleteUnrecorded(2, fake.Silent)
		if _, known := b.Sees(2, 2); known {
			t.Error("no change scan has found the delete")
		}
	})
}

// withOldKeys runs a story with hooks and by scan, on two hosts whose keys 0 to 19 are too old for
// rereads. The next full scan is about 20 s away.
func withOldKeys(t *testing.T, story func(t *testing.T, a, b firewallHost), change ...func(*node.Config)) {
	for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeScan} {
		t.Run(string(mode), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, a, b := firewalls(t, mode, mapwatch.Shape{MaxEntries: 1000}, change...)
				a.open(t, 0, time.Second)
				for range advisor.SampledScans { // The advisor's samples take full scans.
					for _, h := range []firewallHost{a, b} {
						if _, err := h.Scan(t.Context(), "flows"); err != nil {
							t.Fatal(err)
						}
						nodetest.Pass(100 * time.Millisecond)
					}
				}
				nodetest.Pass(10300 * time.Millisecond)
				story(t, a, b)
			})
		})
	}
}

// TestValueReturnsBetweenReads lets a program undo a change that the store has and no scan has read.
func TestValueReturnsBetweenReads(t *testing.T) {
	withOldKeys(t, func(t *testing.T, a, b firewallHost) {
		a.Write(t, 1, closed)
		a.RemoveKeys(t, 2, 3)
		a.Write(t, 100, synSent)
		a.flush(t)
		if nodetest.Pass(50 * time.Millisecond); !b.holds(1, closed) {
			t.Fatal("the changes have not arrived")
		}
		b.set(t, 1, synSent)
		b.Map.Lose(2, fake.Silent)
		b.Write(t, 2, synSent)
		b.RemoveKeys(t, 100, 101)
		nodetest.Pass(1100 * time.Millisecond)
		if !a.holds(1, synSent) || !a.holds(2, synSent) || a.holds(100, synSent) {
			t.Errorf("the first host has %d, %d and %d, want the map as it was", a.At(1), a.At(2), a.At(100))
		}
	})
}

// TestExpiryBetweenFullScans also adds the expired key again, before another scan has missed it.
func TestExpiryBetweenFullScans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const expire = 130 * time.Second
		_, a, b := firewalls(t, mapwatch.ModeScan, mapwatch.Shape{MaxEntries: 1000}, func(c *node.Config) { c.Maps[0].Expire = expire })
		a.Write(t, 1, synSent)
		began := time.Now()
		for nodetest.Pass(expire); a.holds(1, synSent); nodetest.Pass(10 * time.Millisecond) {
			if time.Since(began) > expire+3*time.Second {
				t.Fatal("the key has not expired")
			}
		}
		a.Write(t, 1, synSent)
		if nodetest.Pass(2 * time.Second); !b.holds(1, synSent) {
			t.Error("the key has not come back")
		}
	})
}
