package cluster

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// TestQuickScans checks how often a map is read during 10 s of inserts, and what the agents report.
// Once the map is idle, it must be read only once a second.
func TestQuickScans(t *testing.T) {
	need.Long(t)
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		interval, scanTakes time.Duration
		mostScans           int64
		least, most         time.Duration // The delay that the status reports must lie in this range.
	}{
		"small map":         {0, 0, 1030, 10 * ms, 12 * ms},
		"large map":         {0, 10 * ms, 160, 60 * ms, 80 * ms},
		"huge map":          {0, 2000 * ms, 5, 3000 * ms, 3100 * ms},
		"explicit interval": {time.Second, 0, 10, 1000 * ms, 1100 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, a, b := firewalls(t, mapwatch.ModeScan, mapwatch.Shape{MaxEntries: 1000}, func(config *node.Config) { config.ScanInterval = c.interval })
				a.reads.scanTakes.Store(int64(c.scanTakes))
				key := a.open(t, 0, 12*time.Second)
				a.reads.scans.Store(0)
				b.reads.scans.Store(0)
				before := a.MapStatus(t).Counters.Scans
				a.open(t, key, 10*time.Second)
				s := a.MapStatus(t)
				if scans, counted := a.reads.scans.Load(), s.Counters.Scans-before; scans > c.mostScans || counted > 10 || b.reads.scans.Load() > 20 {
					t.Errorf("%d scans, of which %d count; %d on the other host", scans, counted, b.reads.scans.Load())
				}
				rehearsals, err := b.Rehearse(t.Context(), "n0")
				if err != nil {
					t.Fatal(err)
				}
				for _, delay := range []float64{s.NoticeDelay, rehearsals[0].NoticeDelay, rehearsals[0].MapDelays["flows"]} {
					if delay < c.least.Seconds() || delay > c.most.Seconds() || s.PointerDelay < 1 {
						t.Errorf("the delays are %v s and %v s, want %v to %v, and at least 1s", delay, s.PointerDelay, c.least, c.most)
					}
				}
				a.reads.scanTakes.Store(0)
				nodetest.Pass(30 * time.Second)
				a.reads.scans.Store(0)
				if nodetest.Pass(10 * time.Second); a.reads.scans.Load() != 10 {
					t.Errorf("%d scans of an idle map in 10 s", a.reads.scans.Load())
				}
			})
		})
	}
}

// TestSearchesInLargeMap checks that a map whose regular scans take the whole share of quick scans
// still gets them, once it can search for new keys.
func TestSearchesInLargeMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, a, _ := firewalls(t, mapwatch.ModeScan, mapwatch.Shape{MaxEntries: 1000})
		a.reads.scanTakes.Store(int64(160 * time.Millisecond))
		key := a.open(t, 0, 100*time.Millisecond) // A full scan follows, which shows the agent how large the map is.
		nodetest.Pass(time.Minute)
		key = a.open(t, key, 5*time.Second)
		if delay := a.MapStatus(t).NoticeDelay; delay < 1 {
			t.Errorf("without searches, new keys are noticed after %v s", delay)
		}
		a.reads.searchTakes.Store(int64(5 * time.Millisecond))
		a.open(t, key, 13*time.Second)
		if s := a.MapStatus(t); s.NoticeDelay < 0.1 || s.NoticeDelay > 0.11 || s.PointerDelay > 1.1 {
			t.Errorf("with searches, new keys are noticed after %v s, and other changes after %v s; want 0.1 and 1", s.NoticeDelay, s.PointerDelay)
		}
	})
}

// TestQuickScansIgnoreOldKeys checks that quick scans ignore old keys. A busy counter is sent only
// by the regular scans, and a list that is flushed and refilled between two regular scans never
// shrinks on the other host.
func TestQuickScansIgnoreOldKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const inserts = 100
		r, a, b := firewalls(t, mapwatch.ModeScan, mapwatch.Shape{MaxEntries: 1000})
		key := a.open(t, 0, 3500*time.Millisecond)
		before := a.MapStatus(t).Counters.Local
		for count := range inserts {
			a.set(t, 0, 100+count)
			key = a.open(t, key, time.Millisecond)
		}
		if sent := a.MapStatus(t).Counters.Local - before - inserts; sent != 5 {
			t.Errorf("the counter was sent %d times in 5 s", sent)
		}
		for scans := a.MapStatus(t).Counters.Scans; a.MapStatus(t).Counters.Scans == scans; {
			key = a.open(t, key, time.Millisecond)
		}
		a.RemoveKeys(t, 0, key)
		for k := range key {
			if nodetest.Pass(2 * time.Millisecond); b.Map.Len() != key {
				t.Fatalf("the other host has %d of %d keys", b.Map.Len(), key)
			}
			a.Write(t, k, closed)
		}
		if r.Converge(t, 3*time.Second); !b.holds(0, closed) || b.Map.Len() != key {
			t.Errorf("the list has %d of %d keys, or old values", b.Map.Len(), key)
		}
	})
}

// TestReusedPortTravelsWithItsSession gives the port of an ended connection to a new one between
// two regular scans. The other host must get the port together with the new session.
func TestReusedPortTravelsWithItsSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := nodetest.IdleConnection(t, func(_ *node.Config, h *nodetest.NAT) { h.Kernel.LimitCapture(mapwatch.ModeScan, "test") })
		a.Packet(t, 2)
		for forward := false; !forward; forward, _ = b.Has(2) {
			nodetest.Pass(10 * time.Millisecond)
		}
		old, port := nodetest.NATKeys(1)
		session, _ := a.Map.Get(old)
		client, _ := nodetest.NATKeys(3)
		a.End()
		if a.Reverse.Write(port, client, 0) != nil || a.Map.Write(client, session, 0) != nil {
			t.Fatal("cannot begin the connection")
		}
		nodetest.Pass(30 * time.Millisecond)
		if got, _ := b.Reverse.Get(port); !bytes.Equal(got, client) {
			t.Errorf("the port leads to %x, want %x", got, client)
		}
		for id := range uint32(120) {
			a.Packet(t, 10+id)
			nodetest.Pass(100 * time.Millisecond)
		}
		maps, err := a.Maps(t.Context())
		if err != nil || max(maps[0].NoticeDelay, maps[1].NoticeDelay) > 0.02 {
			t.Errorf("both maps should report the delay of the quick scans: %+v, %v", maps, err)
		}
	})
}
