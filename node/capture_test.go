package node_test

import (
	"log/slog"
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

// TestLossAtStart checks that an agent without a state directory reports once how many of its pre-existing elements lost to other
// members' entries.
func TestLossAtStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 2, simnet.Link{Delay: time.Millisecond})
		a := r.Add()
		nodetest.Pass(5 * time.Second)
		a.Write(t, 1, 10)
		a.Write(t, 2, 20)
		nodetest.Pass(time.Second)
		c, kernel, m := r.Prepare(1, mapwatch.Shape{})
		var log strings.Builder
		c.Logger = slog.New(slog.NewTextHandler(&log, nil))
		for key, value := range map[int]int{1: 11, 2: 20, 3: 30} { // only the first is lost
			if err := m.Write(nodetest.Number(key), nodetest.Number(value), 0); err != nil {
				t.Fatal(err)
			}
		}
		r.Start(c, kernel, m)
		nodetest.Pass(time.Minute)
		if n := strings.Count(log.String(), "level=WARN"); n != 1 || !strings.Contains(log.String(), "replaced=1 ") {
			t.Errorf("%d lines:\n%s", n, log.String())
		}
	})
}

// TestOneMapIsScanned checks that a map whose type the kernel cannot hook is scanned each second, while the other maps keep their
// hooks. The agent reports both modes.
func TestOneMapIsScanned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		const pin = "/sys/fs/bpf/routes"
		routes := mapwatch.Shape{Target: pin, Type: mapwatch.TypeLPMTrie, KeyBytes: 8, ValueBytes: 8}
		var tries []interface {
			Write(key, value []byte, cpu uint32) error
			Get(key []byte) ([]byte, bool)
		}
		for i := range 2 {
			c, kernel, m := r.Prepare(i, mapwatch.Shape{})
			c.Maps = append(c.Maps, node.MapConfig{Name: "routes", Target: pin})
			tries = append(tries, kernel.AddMap(routes))
			kernel.LimitTypeCapture(mapwatch.TypeLPMTrie, mapwatch.ModeScan, "its functions cannot be hooked")
			r.Start(c, kernel, m)
		}
		nodetest.Pass(5 * time.Second)
		maps, err := r.Members[0].Maps(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if maps[0].Capture != "fexit" || maps[1].Capture != "scan" || !strings.Contains(maps[1].CaptureReason, "cannot be hooked") {
			t.Errorf("captured by %s and %s (%s)", maps[0].Capture, maps[1].Capture, maps[1].CaptureReason)
		}
		prefix := []byte{32, 0, 0, 0, 10, 0, 0, 1}
		if err := tries[0].Write(prefix, nodetest.Number(1), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(2 * time.Second)
		if got, ok := tries[1].Get(prefix); !ok || string(got) != string(nodetest.Number(1)) {
			t.Errorf("after 2 s the other member has %x", got)
		}
		r.Members[0].Write(t, 1, 1)
		nodetest.Pass(100 * time.Millisecond)
		if _, ok := r.Members[1].Map.Get(nodetest.Number(1)); !ok {
			t.Error("the captured map is late")
		}
	})
}

// TestLateMapThatCannotBeCaptured checks that the agent releases a late map whose type does not support the configured capture
// mode, and keeps replicating the other maps.
func TestLateMapThatCannotBeCaptured(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 2, simnet.Link{Delay: time.Millisecond})
		const pin = "/sys/fs/bpf/routes"
		a := r.Add()
		c, kernel, m := r.Prepare(1, mapwatch.Shape{})
		c.Capture = mapwatch.ModeFexit
		c.Maps = append(c.Maps, node.MapConfig{Name: "routes", Target: pin})
		kernel.LimitTypeCapture(mapwatch.TypeLPMTrie, mapwatch.ModeScan, "its functions cannot be hooked")
		b := r.Start(c, kernel, m)
		nodetest.Pass(5 * time.Second)
		kernel.AddMap(mapwatch.Shape{Target: pin, Type: mapwatch.TypeLPMTrie, KeyBytes: 8, ValueBytes: 8})
		nodetest.Pass(5 * time.Second)
		maps, err := b.Maps(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if maps[1].Bound || !strings.Contains(maps[1].Error, "cannot be hooked") {
			t.Errorf("bound %t, error %q", maps[1].Bound, maps[1].Error)
		}
		a.Write(t, 1, 1)
		b.Write(t, 2, 2)
		nodetest.Pass(time.Second)
		if a.Map.Len() != 2 || b.Map.Len() != 2 || maps[0].Capture != "fexit" {
			t.Errorf("%d and %d elements, capture %s", a.Map.Len(), b.Map.Len(), maps[0].Capture)
		}
	})
}

// TestRewatchLosesNothing checks that no write to other maps is lost while the agent opens a new Watch for a late map.
func TestRewatchLosesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 3, simnet.Link{Delay: time.Millisecond})
		const pin = "/sys/fs/bpf/late"
		a := r.Add()
		c, kernel, m := r.Prepare(1, mapwatch.Shape{})
		c.Maps = append(c.Maps, node.MapConfig{Name: "late", Target: pin})
		b := r.Start(c, kernel, m)
		nodetest.Pass(5 * time.Second)
		kernel.AddMap(mapwatch.Shape{Target: pin, ValueBytes: 64})
		for i := range 3000 {
			b.Write(t, i, i)
			if i%3 == 0 {
				if err := b.Map.Remove(nodetest.Number(i), 0); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(time.Millisecond) // synctest's clock
		}
		nodetest.Pass(5 * time.Second)
		if a.Map.Len() != 2000 || b.Map.Len() != 2000 {
			t.Errorf("%d and %d elements, want 2000", a.Map.Len(), b.Map.Len())
		}
		maps, err := b.Maps(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if !maps[1].Bound || maps[0].Counters.Captured == 0 || maps[0].Counters.Captured > 4000 {
			t.Errorf("late map bound: %t (%s); captured %d", maps[1].Bound, maps[1].Error, maps[0].Counters.Captured)
		}
	})
}

// TestSilentHooks checks that the agent scans each second, and says why, while the kernel does not call the hooks. When the calls
// resume, the agent captures again and has lost nothing.
func TestSilentHooks(t *testing.T) {
	need.Long(t)
	for _, asked := range []mapwatch.Mode{mapwatch.ModeAuto, mapwatch.ModeFexit} {
		t.Run(string(asked), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 4, simnet.Link{Delay: time.Millisecond})
				a := r.Add()
				c, kernel, m := r.Prepare(1, mapwatch.Shape{})
				var log strings.Builder
				c.Capture, c.Logger = asked, slog.New(slog.NewTextHandler(&log, nil))
				b := r.Start(c, kernel, m)
				nodetest.Pass(5 * time.Second)
				const why = "kernel.ftrace_enabled is 0"
				written := 0
				arrives := func(within time.Duration) {
					t.Helper()
					written++
					b.Write(t, written, written)
					nodetest.Pass(within)
					if a.Map.Len() != written {
						t.Errorf("after %v the other member has %d of %d elements", within, a.Map.Len(), written)
					}
				}
				arrives(100 * time.Millisecond)
				for range 2 {
					log.Reset()
					kernel.SilenceHooks(why)
					arrives(3 * time.Second)
					if s := b.MapStatus(t); asked == mapwatch.ModeAuto && s.Capture != "scan" || !strings.Contains(s.CaptureReason, why) {
						t.Errorf("silent hooks: captured by %q, because %q", s.Capture, s.CaptureReason)
					}
					if !strings.Contains(log.String(), why) {
						t.Errorf("the log does not say why:\n%s", log.String())
					}
					arrives(2 * time.Second)
					nodetest.Pass(time.Minute)
					arrives(2 * time.Second)
					kernel.SilenceHooks("")
					written++
					b.Write(t, written, written) // no hook captures this write
					nodetest.Pass(15 * time.Second)
					if s := b.MapStatus(t); s.Capture != "fexit" || s.CaptureReason != "" {
						t.Errorf("hooks that are called again: captured by %q, because %q", s.Capture, s.CaptureReason)
					}
					arrives(100 * time.Millisecond)
				}
			})
		})
	}
}
