package cluster

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

func rareScans(c *node.Config) { c.ScanInterval = time.Hour }

// TestLastRead changes an element in place just before each event that must read the map.
func TestLastRead(t *testing.T) {
	for name, event := range map[string]func(*testing.T, firewallHost){
		"stop":  func(_ *testing.T, h firewallHost) { h.Stop() },
		"flush": func(t *testing.T, h firewallHost) { h.flush(t) },
		"reload": func(t *testing.T, h firewallHost) {
			h.Reconfigure(t, func(c *node.Config) { c.Maps = []node.MapConfig{{Name: "other", Target: "/sys/fs/bpf/other"}} })
		},
	} {
		t.Run(name, func(t *testing.T) {
			withOldKeys(t, func(t *testing.T, a, b firewallHost) {
				a.set(t, 1, established)
				event(t, a)
				if nodetest.Pass(100 * time.Millisecond); !b.holds(1, established) {
					t.Error("the other host lacks the change")
				}
			}, rareScans)
		})
	}
}

func TestSlowLastReadKeepsRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, a, b := firewalls(t, mapwatch.ModeFexit, mapwatch.Shape{MaxEntries: 1000}, rareScans)
		a.reads.scanTakes.Store(int64(4 * time.Second))
		a.Write(t, 1, synSent)
		a.Stop()
		if nodetest.Pass(10 * time.Second); !b.holds(1, synSent) {
			t.Error("the other host lacks a recorded change")
		}
	})
}

func TestFlushKeepsTheBudget(t *testing.T) {
	withOldKeys(t, func(t *testing.T, a, _ firewallHost) {
		const scanTakes, length = 50 * time.Millisecond, 10 * time.Second
		a.reads.scanTakes.Store(int64(scanTakes))
		a.reads.scans.Store(0)
		var callers sync.WaitGroup
		began := time.Now()
		for range 8 {
			callers.Go(func() {
				for time.Since(began) < length {
					a.flush(t)
				}
			})
		}
		callers.Wait()
		if work := time.Duration(a.reads.scans.Load()) * scanTakes; work > time.Since(began)/4+scanTakes {
			t.Errorf("the scans have taken %v of %v", work, time.Since(began))
		}
	})
}

func (h firewallHost) flush(t *testing.T) {
	if err := h.Flush(t.Context()); err != nil {
		t.Error(err)
	}
}
