package cluster

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// startUseScans returns two hosts that run a full scan only every ten minutes. Their
// MapOptions.Refresh is 15 s.
func startUseScans(t *testing.T) (a, b *nodetest.Tracker) {
	r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
	rarely := func(c *node.Config) { c.ScanInterval, c.Maps[0].Expire = 10*time.Minute, time.Hour }
	a, b = r.AddTracker(100*time.Hour, rarely), r.AddTracker(time.Hour, rarely)
	nodetest.Pass(time.Minute)
	return a, b
}

// TestUseScansSendLastPacket checks that the time of a flow's last packet reaches the other host
// without a full scan, even if the packet came before the entry was due for a refresh.
func TestUseScansSendLastPacket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const flows = 60
		a, b := startUseScans(t)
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

// TestFullScansBesideUseScans checks that a full scan runs at once if the kernel hooks report lost
// records, and that a change that they miss without a report is found by the next periodic full scan.
func TestFullScansBesideUseScans(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		a, b := startUseScans(t)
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
		if _, known := b.Sees(2, 2); !known {
			t.Error("the agent compared the whole map before its scan interval")
		}
		nodetest.Pass(10 * time.Minute)
		if _, known := b.Sees(2, 2); known {
			t.Error("no full scan came within the scan interval")
		}
	})
}
