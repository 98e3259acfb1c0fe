package node_test

import (
	"encoding/binary"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/internal/lifetime"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestBanOutlivesExpire checks that an element with an end time in the future does not expire
// before that time, even if another member expires it.
func TestBanOutlivesExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		bans := node.MapOptions{Fields: "value[0:8]: time", Expire: 12 * time.Second}
		a, b := r.AddNATWith(node.MapOptions{}, bans), r.AddNATWith(node.MapOptions{}, bans)
		nodetest.Pass(5 * time.Second)
		client, _ := nodetest.NATKeys(1)
		until := binary.NativeEndian.AppendUint64(nil, uint64(time.Since(a.Booted)+time.Minute))
		if err := a.Map.Write(client, append(until, make([]byte, 8)...), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(20 * time.Second)
		if err := b.Call(t.Context(), func() { // imitates a release that expires entries by their version alone
			m := b.Binding("flows")
			e, _ := m.State.Store.Get(client)
			e.Deleted, e.Value = true, nil
			_, _, _ = m.State.Receive(&e, a.Name, false, b.Kernel.Now())
		}); err != nil {
			t.Fatal(err)
		}
		for range 39 {
			nodetest.Pass(time.Second)
			nodetest.WantHalves(t, "before the ban ends", true, false, a, b)
		}
		nodetest.Pass(20 * time.Second)
		nodetest.WantHalves(t, "after the ban", false, false, a, b)
	})
}

// TestDrainedDuringScan checks that draining an LRU map deletes its keys on other members, even if
// a scan is reading the map at that moment.
func TestDrainedDuringScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 4, simnet.Link{Delay: time.Millisecond})
		a, b := r.AddLRU(""), r.AddLRU("")
		for i := range 50 {
			a.Write(t, i, i)
		}
		r.WaitUntilAgreed(t, 10*time.Second)
		held := &heldMap{resume: make(chan struct{})}
		if err := b.Call(t.Context(), func() { held.Map, b.Bindings()[0].Kernel = b.Bindings()[0].Kernel, held }); err != nil {
			t.Fatal(err)
		}
		scanned := make(chan error, 1)
		go func() { _, err := b.Scan(t.Context(), "flows"); scanned <- err }()
		nodetest.Until(t, "a scan runs", held.held.Load)
		if err := b.Map.Drain(); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(time.Second)
		close(held.resume)
		if err := <-scanned; err != nil {
			t.Fatal(err)
		}
		r.WaitUntilAgreed(t, 10*time.Second)
		if a.Map.Len() != 0 {
			t.Errorf("%d elements on the other member, want none", a.Map.Len())
		}
	})
}

// TestReplacedInPlace checks that the agent ignores changes in a replaced map, including changes in
// place, while the new map waits for a new Watch.
func TestReplacedInPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		a := r.AddFieldHost(time.Hour, map[string]int{"eth0": 2}, func(c *node.Config) { c.ScanInterval = time.Hour })
		flow := nodetest.Conntrack{LastSeen: uint64(a.Uptime()), Ifindex: 2, State: 1}
		if err := a.Map.Write(nodetest.ConntrackKey(1, 2), flow.Bytes(), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(5 * time.Second)
		if err := a.Call(t.Context(), func() {
			*a.Rewatching() = true
			a.Kernel.Move(nodetest.Pin, nodetest.Pin+"-old")
			a.Kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin, ValueBytes: 24})
			a.IgnoreReplaced()
		}); err != nil {
			t.Fatal(err)
		}
		before := a.MapStatus(t).Counters.Local
		flow.State = 2
		if err := a.Map.Poke(nodetest.ConntrackKey(1, 2), flow.Bytes()); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(5 * time.Second)
		if took := a.MapStatus(t).Counters.Local - before; took != 0 {
			t.Errorf("%d changes of a map that was replaced were taken", took)
		}
		if err := a.Call(t.Context(), func() { *a.Rewatching() = false }); err != nil {
			t.Fatal(err)
		}
	})
}

// TestKeepsInPattern checks that a dependent map that a pattern finds inherits the options of its
// parent map.
func TestKeepsInPattern(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		c, h := r.PrepareNAT(time.Hour)
		c.Maps[0] = node.MapConfig{Target: "/sys/fs/bpf/rev*"}
		h.Member = r.Start(c, h.Kernel, h.Map)
		nodetest.Pass(time.Second)
		if err := h.Call(t.Context(), func() {
			if m, known := h.Target("reverse"); !known || m.Deletes != node.DeletesNewest || m.Expire != time.Minute {
				t.Errorf("%t: %s", known, m.Text())
			}
		}); err != nil {
			t.Fatal(err)
		}
	})
}

// TestKeepsRemoved checks that a reload that removes a map's last link to dependent elements (the
// option keeps) also clears the error about that link.
func TestKeepsRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const wrong = "reverse=value[8:12]+0xc0000201"
		r := nodetest.New(t, 1, simnet.Link{})
		c, h := r.PrepareNAT(time.Hour)
		h.Member = r.Start(c, h.Kernel, h.Map)
		nodetest.Pass(time.Second)
		for round, keeps := range []string{wrong, "", wrong} {
			c.Maps = slices.Clone(c.Maps)
			c.Maps[1].Keeps = keeps
			if err := h.Reload(t.Context(), c); err != nil {
				t.Fatal(err)
			}
			for id := range uint32(lifetime.MaxMisses) {
				h.Packet(t, uint32(round)*lifetime.MaxMisses+id)
			}
			nodetest.Pass(2 * time.Second)
			want := keeps == wrong
			if maps, err := h.Maps(t.Context()); err != nil || strings.Contains(maps[1].Error, "lead to none there") != want {
				t.Errorf("round %d, keeps %q: error of the map %q, %v", round, keeps, maps[1].Error, err)
			}
			var misled bool
			if err := h.Call(t.Context(), func() { misled = h.Lifetime().Misled("reverse") }); err != nil || misled != want {
				t.Errorf("round %d, keeps %q: expiry in the linked map is suspended: %t, %v", round, keeps, misled, err)
			}
		}
	})
}

// busyTimers imitates the timers of a kernel that has no memory for them.
type busyTimers struct{ mapwatch.Timers }

func (busyTimers) Start([][]byte) error { return mapwatch.ErrBusy }

func (busyTimers) Restart([][]byte) error { return mapwatch.ErrBusy }

// TestTimersWithoutMemory checks that while the kernel has no memory for timers, the agent
// remembers each element in use once, and none that has ended.
func TestTimersWithoutMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.AddTimedTracker(100*time.Hour), r.AddTimedTracker(time.Hour)
		nodetest.Pass(5 * time.Second)
		a.Packet(t, 1)
		nodetest.Pass(time.Second)
		var of *hostmap.Timers
		due := func(want int) {
			t.Helper()
			if err := b.Call(t.Context(), func() {
				if len(of.Due) != want || (of.Err == nil) != (want == 0) {
					t.Errorf("%d elements wait for a timer, want %d: %v", len(of.Due), want, of.Err)
				}
			}); err != nil {
				t.Fatal(err)
			}
		}
		if err := b.Call(t.Context(), func() {
			of = b.Binding("flows").Translation().ManagedTimers()
			of.Timers = busyTimers{of.Timers}
		}); err != nil {
			t.Fatal(err)
		}
		for range 90 {
			b.Packet(t, 1)
			nodetest.Pass(time.Second)
		}
		due(1)
		if err := b.Map.Remove(nodetest.ConntrackKey(1, 2), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(time.Second)
		due(0)
	})
}
