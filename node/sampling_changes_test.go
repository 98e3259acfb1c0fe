package node_test

import (
	"context"
	"encoding/binary"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/code"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// withoutCode is a kernel that hides the code of programs, as from the agent of the systemd unit.
type withoutCode struct{ mapwatch.Kernel }

func (withoutCode) Uses(context.Context, []uint32) ([]code.Use, error) {
	return nil, mapwatch.ErrPermission
}

// startRules starts hosts that share some rules of 16 bytes, and lets them idle for a long time.
func startRules(t *testing.T, hosts, rules int, change ...func(*node.Config)) (all []*nodetest.FieldHost) {
	r := nodetest.New(t, 1, simnet.Link{})
	for i := range hosts {
		config, kernel, m := r.Prepare(i, mapwatch.Shape{ValueBytes: 16})
		h := nodetest.NewFieldHost(&config, time.Duration(100+300*i)*time.Hour, nil)
		config.Maps[0].Fields, config.Kernel = "", withoutCode{config.Kernel}
		for _, f := range change {
			f(&config)
		}
		config.ScanInterval = 0 // With hooks, the default leaves 30 s between regular scans.
		m.SetUses(nodetest.UseOf(8, code.Adds))
		h.Member = r.Start(config, kernel, m)
		all = append(all, h)
	}
	for i := range rules {
		nodetest.WritePadded(t, all[0].Map, nodetest.Number(i), []byte{1})
	}
	nodetest.Pass(5 * time.Minute)
	return all
}

// adviceOn returns the lines of a host's advice that mention the second word of the rules.
func adviceOn(t *testing.T, h *nodetest.FieldHost) []string {
	t.Helper()
	s, err := h.Status(t.Context())
	if err != nil || !s.Ready || !s.Healthy {
		t.Fatalf("ready %v, healthy %v, %v", s.Ready, s.Healthy, err)
	}
	return slices.DeleteFunc(s.Advice, func(line string) bool { return !strings.Contains(line, "value[8:") })
}

const counterChoice = "write 'value[8:16]: count up' for the cluster's sum, as a quota needs, or 'value[8:16]: local'"

// TestUndeclaredCounter checks that an agent that may not read programs names a counter once, within
// a minute of traffic. Traffic begins late, and the hosts overwrite each other's counts.
func TestUndeclaredCounter(t *testing.T) {
	for name, c := range map[string]struct{ hosts, rules, hit int }{
		"one element":      {1, 1, 1},
		"one of many":      {1, 500, 1},
		"all elements":     {1, 50, 50},
		"on several hosts": {3, 1, 1},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
				hosts := startRules(t, c.hosts, c.rules, mode)
				for round := range 150 {
					for i, h := range hosts {
						for rule := range c.hit {
							if err := h.Map.Add(nodetest.Number(c.rules-1-rule), 8, 8, uint64(1+100*i*(round%7)), 0); err != nil {
								t.Fatal(err)
							}
						}
					}
					nodetest.Pass(400 * time.Millisecond)
				}
				for i, h := range hosts {
					if got := adviceOn(t, h); len(got) != 1 || !strings.Contains(got[0], counterChoice) {
						t.Errorf("host %d advises %q", i, got)
					}
					wantFinding(t, h.Member, "question", counterChoice)
				}
				hosts[0].Reconfigure(t, func(config *node.Config) { config.Maps[0].Fields = "value[8:16]: same" })
				nodetest.Pass(10 * time.Second)
				if got := adviceOn(t, hosts[0]); len(got) > 0 {
					t.Errorf("with a field, the advice is %q", got)
				}
			})
		})
	}
}

// TestTimeIsNoCounter checks that no host takes a timestamp for a counter, not even a host whose own
// clock is far from that timestamp.
func TestTimeIsNoCounter(t *testing.T) {
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		hosts := startRules(t, 2, 1, mode)
		for _, h := range hosts { // The connection moves to the other host.
			for range 100 {
				if err := h.Map.Poke(nodetest.Number(0), binary.NativeEndian.AppendUint64(make([]byte, 8), uint64(h.Uptime()))); err != nil {
					t.Fatal(err)
				}
				nodetest.Pass(400*time.Millisecond + 1234)
			}
		}
		for i, h := range hosts {
			if got := adviceOn(t, h); len(got) > 0 {
				t.Errorf("host %d advises %q", i, got)
			}
		}
	})
}

// TestUndeclaredCounterOfCPUs checks that a counter in a per-CPU map is named, too.
func TestUndeclaredCounterOfCPUs(t *testing.T) {
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		r := nodetest.New(t, 1, simnet.Link{})
		config, kernel, m := r.Prepare(0, mapwatch.Shape{Type: mapwatch.TypePerCPUHash, ValueBytes: 16})
		h := nodetest.NewFieldHost(&config, 100*time.Hour, nil)
		mode(&config)
		config.Maps[0].Fields, config.Maps[0].PerCPU, config.ScanInterval = "", node.PerCPUAny, 0
		h.Member = r.Start(config, kernel, m)
		nodetest.WritePadded(t, m, nodetest.Number(0), []byte{1})
		for range 60 {
			if err := m.Add(nodetest.Number(0), 8, 8, 1, uint32(m.Shape().CPUs-1)); err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(time.Second)
		}
		if got := adviceOn(t, h); len(got) != 1 || !strings.Contains(got[0], "'value[8:16]: count up' and 'percpu: sum'") {
			t.Errorf("the advice is %q", got)
		}
	})
}

// TestCounterByCode checks that an agent that may read programs names a counter without traffic, and
// names it only once when traffic shows it, too.
func TestCounterByCode(t *testing.T) {
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		h := startRules(t, 1, 1, mode, func(c *node.Config) { c.Kernel = c.Kernel.(withoutCode).Kernel })[0]
		idle := adviceOn(t, h)
		for range 60 {
			if err := h.Map.Add(nodetest.Number(0), 8, 8, 1, 0); err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(time.Second)
		}
		if busy := adviceOn(t, h); len(idle) != 1 || !strings.Contains(idle[0], counterChoice) || !slices.Equal(busy, idle) {
			t.Errorf("without traffic, the advice is %q, and with traffic %q", idle, busy)
		}
	})
}

// TestUndeclaredWindow checks that an agent that may not read programs advises the field for a rate
// limit, and nothing that contradicts it. A long window looks like a plain counter until it ends.
func TestUndeclaredWindow(t *testing.T) {
	const clients, line = 8, "'value[8:12]: count since value[0:8]'"
	for name, c := range map[string]struct {
		hosts  int
		window time.Duration
	}{
		"a short window":   {1, 3 * time.Second},
		"a long window":    {1, 50 * time.Second},
		"on several hosts": {2, 3 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
				hosts := startRules(t, c.hosts, 0, mode)
				nodetest.Pass(1234) // No clock shows whole milliseconds.
				for round := range 400 {
					for _, h := range hosts {
						for client := range clients {
							countInWindow(t, h, nodetest.Number(client), c.window, uint64(1+round%5))
						}
					}
					nodetest.Pass(400*time.Millisecond + 1234)
					for _, advice := range adviceOn(t, hosts[0]) {
						if strings.Contains(advice, "count up") && !strings.Contains(advice, "count since") {
							t.Fatalf("round %d: %s", round, advice)
						}
					}
				}
				got := adviceOn(t, hosts[0])
				if len(got) != 1 || !strings.Contains(got[0], line) || strings.Contains(got[0], "count up") {
					t.Errorf("the advice is %q", got)
				}
				if needs := hosts[0].MapStatus(t).NeedsFields; needs != "" && c.hosts == 1 {
					t.Errorf("the map also seems to need %q", needs)
				}
			})
		})
	}
}

// countInWindow counts packets as a rate limit does, in a value of a start and a counter.
func countInWindow(t *testing.T, h *nodetest.FieldHost, key []byte, window time.Duration, packets uint64) {
	write := func(value []byte) error { return h.Map.Poke(key, value) }
	value, exists := h.Map.Get(key)
	if !exists {
		value, write = make([]byte, 16), func(value []byte) error { return h.Map.Write(key, value, 0) }
	}
	now := uint64(h.Uptime())
	start, count := binary.NativeEndian.Uint64(value), binary.NativeEndian.Uint64(value[8:])
	if now-start > uint64(window) {
		start, count = now, 0
	}
	if err := write(binary.NativeEndian.AppendUint64(binary.NativeEndian.AppendUint64(nil, start), count+packets)); err != nil {
		t.Fatal(err)
	}
}
