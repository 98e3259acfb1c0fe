package cluster

import (
	"encoding/hex"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

const costlyScan = 500 * time.Millisecond

// countedPair returns two hosts with the keys 0 to 9. The first one's kernel counts them, and a
// regular scan of its map has just ended.
func countedPair(t *testing.T, scanTakes time.Duration, change ...func(*node.Config)) (a, b firewallHost) {
	counts := func(c *node.Config) {
		reads := c.Kernel.(*readCounter)
		reads.counts = func() int {
			m, err := reads.Kernel.Open(c.Maps[0].Target)
			if err != nil {
				return -1
			}
			defer m.Close()
			elements := 0
			_ = m.Scan(t.Context(), func(_, _ []byte, n int) error { elements += n; return nil })
			return elements
		}
	}
	_, a, b = firewalls(t, mapwatch.ModeScan, mapwatch.Shape{MaxEntries: 1000}, append(change, counts)...)
	for key := range 10 {
		a.Write(t, key, synSent)
	}
	a.reads.scanTakes.Store(int64(scanTakes))
	nodetest.Pass(2 * time.Minute)
	for scans := a.MapStatus(t).Counters.Scans; a.MapStatus(t).Counters.Scans == scans; {
		nodetest.Pass(100 * time.Millisecond)
	}
	nodetest.Pass(3 * time.Second) // The scans of a trie that rests are further apart.
	return a, b
}

func TestOnlyCostlyScansRest(t *testing.T) {
	for name, c := range map[string]struct {
		scanTakes   time.Duration
		change      func(*node.Config)
		least, most int64
	}{
		"cheap":         {20 * time.Millisecond, func(*node.Config) {}, 119, 121},
		"costly":        {costlyScan, func(*node.Config) {}, 5, 7},
		"very costly":   {3 * time.Second, func(*node.Config) {}, 4, 5},
		"scan interval": {costlyScan, func(c *node.Config) { c.ScanInterval = 3 * time.Second }, 39, 41},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, _ := countedPair(t, c.scanTakes, c.change)
				a.reads.scans.Store(0)
				nodetest.Pass(2 * time.Minute)
				if scans := a.reads.scans.Load(); scans < c.least || scans > c.most {
					t.Errorf("%d scans in two minutes, want %d to %d", scans, c.least, c.most)
				}
			})
		})
	}
}

// TestRestIsReported checks that a rest shows as the delay of new values, and not as a fault.
func TestRestIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _ := countedPair(t, 200*time.Millisecond)
		if s := a.MapStatus(t); s.PointerDelay < 7 || s.NoticeDelay > 2 {
			t.Errorf("new values are noticed after %v s, and new keys after %v s", s.PointerDelay, s.NoticeDelay)
		}
		s, err := a.Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range s.Findings {
			if f.Code == status.CodeLateScans {
				t.Errorf("a rest gives the finding %+v", f)
			}
		}
	})
}

// TestRenewalDuringARest checks that an operator's write on another host also wins if it repeats the
// entry's value, against a program's earlier write that no scan has seen.
func TestRenewalDuringARest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := countedPair(t, costlyScan)
		a.set(t, 3, closed)
		nodetest.Pass(2 * time.Second)
		if _, err := b.Put(t.Context(), "flows", text(3), text(synSent)); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(time.Minute)
		if !a.holds(3, synSent) || !b.holds(3, synSent) {
			t.Errorf("the hosts have %x and %x", a.Map.Content(), b.Map.Content())
		}
	})
}

func text(n int) string { return hex.EncodeToString(nodetest.Number(n)) }

func TestChangesDuringARest(t *testing.T) {
	swap := func(t *testing.T, a firewallHost) {
		a.RemoveKeys(t, 0, 1)
		a.Write(t, 10, synSent)
	}
	for name, c := range map[string]struct {
		change func(*testing.T, firewallHost) error
		within time.Duration
		holds  func(firewallHost) bool
	}{
		"a new key": {
			func(t *testing.T, a firewallHost) error { a.Write(t, 10, synSent); return nil },
			5 * time.Second, func(h firewallHost) bool { return h.holds(10, synSent) },
		},
		"a delete": {
			func(t *testing.T, a firewallHost) error { a.RemoveKeys(t, 0, 1); return nil },
			5 * time.Second, func(h firewallHost) bool { return h.Map.Len() == 9 },
		},
		"a swap": {
			func(t *testing.T, a firewallHost) error { swap(t, a); return nil },
			30 * time.Second, func(h firewallHost) bool { return h.holds(10, synSent) && h.Map.Len() == 10 },
		},
		"a new value and Flush": {
			func(t *testing.T, a firewallHost) error { a.set(t, 3, closed); return a.Flush(t.Context()) },
			100 * time.Millisecond, func(h firewallHost) bool { return h.holds(3, closed) },
		},
		"a put of the value that a program has replaced": {
			func(t *testing.T, a firewallHost) error {
				a.set(t, 3, closed)
				_, err := a.Put(t.Context(), "flows", text(3), text(synSent))
				return err
			},
			100 * time.Millisecond, func(h firewallHost) bool { return h.holds(3, synSent) },
		},
		"a delete of a key that a swap has brought": {
			func(t *testing.T, a firewallHost) error {
				swap(t, a)
				_, err := a.Delete(t.Context(), "flows", text(10))
				return err
			},
			100 * time.Millisecond, func(h firewallHost) bool { return !h.holds(10, synSent) },
		},
		"a swap and a load that replaces": {
			func(t *testing.T, a firewallHost) error {
				swap(t, a)
				_, err := a.Load(t.Context(), "flows", strings.NewReader(text(0)), node.LoadOptions{Value: text(synSent), Replace: true, Force: true})
				return err
			},
			100 * time.Millisecond, func(h firewallHost) bool { return h.holds(0, synSent) && h.Map.Len() == 1 },
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, b := countedPair(t, costlyScan)
				if err := c.change(t, a); err != nil {
					t.Fatal(err)
				}
				nodetest.Pass(c.within)
				if !c.holds(a) || !c.holds(b) {
					t.Errorf("after %v, the hosts have %x and %x", c.within, a.Map.Content(), b.Map.Content())
				}
			})
		})
	}
}
