package node_test

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/overdue"
)

// hang is how long a call blocks in these tests. It is finite, so that all goroutines end.
const hang = 2 * time.Minute

// giveUp waits for Run to return ErrStuck, and returns how long that took and the reason.
func giveUp(t *testing.T, n *nodetest.Member) (after time.Duration, why string) {
	t.Helper()
	begin := time.Now()
	err := <-n.Ended
	n.Ended <- nil // for the end of the rig
	if !errors.Is(err, node.ErrStuck) {
		t.Fatalf("Run returned %v, want ErrStuck", err)
	}
	if err := n.Close(); !errors.Is(err, node.ErrStuck) {
		t.Errorf("Close returned %v, want ErrStuck", err)
	}
	return time.Since(begin), err.Error()
}

// TestStuckLoop checks that the watchdog ends Run and names the call if a write to the kernel map blocks the event loop.
func TestStuckLoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a := r.Add()
		b, kernel := addMoody(r, false)
		nodetest.Pass(5 * time.Second)
		kernel.writing.Store(int64(hang))
		a.Write(t, 1, 1)
		after, why := giveUp(t, b)
		if after < 30*time.Second || after > 40*time.Second {
			t.Errorf("gave up after %v, want 30 to 40 s", after)
		}
		if want := "no progress for 30s"; !strings.Contains(why, want) || !strings.Contains(why, "replicator.apply > node_test.moodyMap.Apply > [sleep") {
			t.Errorf("reason %q, want it to name Apply", why)
		}
		b.Stop()
		nodetest.Pass(2 * hang)
	})
}

// TestSlowLoop checks that the watchdog tolerates a slow event loop as long as its iterations complete.
func TestSlowLoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a := r.Add()
		b, kernel := addMoody(r, false)
		nodetest.Pass(5 * time.Second)
		kernel.writing.Store(int64(25 * time.Second))
		for i := range 20 {
			a.Write(t, i, i)
			nodetest.Pass(10 * time.Second)
		}
		select {
		case err := <-b.Ended:
			t.Fatalf("Run returned %v", err)
		default:
		}
		kernel.writing.Store(0)
		r.Converge(t, time.Minute)
	})
}

// slowOpens is a kernel on which opening a map takes a second while the host is overloaded.
type slowOpens struct {
	mapwatch.Kernel
	overloaded atomic.Bool
}

func (k *slowOpens) Open(target string) (mapwatch.Map, error) {
	m, err := k.Kernel.Open(target)
	if err == nil && k.overloaded.Load() {
		time.Sleep(time.Second)
	}
	return m, err
}

// TestManySlowMaps checks that the watchdog tolerates an iteration that opens one map after another.
// The host is still overloaded when the test stops the agent, which then has an audit running.
func TestManySlowMaps(t *testing.T) {
	need.Long(t)
	var named []node.MapConfig
	for i := range 45 {
		name := fmt.Sprint("m", i)
		named = append(named, node.MapConfig{Name: name, Target: nodetest.BalancerDir + name})
	}
	for story, configured := range map[string][]node.MapConfig{
		"named":   named,
		"pattern": {{Target: nodetest.BalancerDir + "*"}},
		"reload":  {{Name: "flows", Target: nodetest.Pin}},
	} {
		t.Run(story, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a := nodetest.New(t, 1, nodetest.LAN).PrepareHost(0)
				a.Config.Maps = configured
				kernel := &slowOpens{Kernel: a.Kernel}
				a.Config.Kernel = kernel
				a.Up()
				kernel.overloaded.Store(true)
				for _, step := range []string{"appeared", "been replaced"} {
					for _, m := range named {
						a.Kernel.AddMap(mapwatch.Shape{Target: m.Target})
					}
					if story == "reload" {
						a.Reconfigure(t, func(c *node.Config) { c.Maps = named })
					}
					nodetest.Pass(5 * time.Minute)
					if bound := strings.Count(nodetest.MapNames(t, a.Member), "true"); bound != len(named) {
						t.Fatalf("%d of %d maps are bound after they have %s", bound, len(named), step)
					}
				}
			})
		})
	}
}

// TestStopWhileStuck checks that Run returns 9 s after the end of its context, whatever is blocked.
func TestStopWhileStuck(t *testing.T) {
	for _, story := range []struct {
		name    string
		trouble func(a *nodetest.Member, kernel *moody)
		where   string
	}{
		{"write", func(a *nodetest.Member, kernel *moody) {
			kernel.writing.Store(int64(hang))
			a.Write(t, 1, 1)
			nodetest.Pass(time.Second)
		}, "moodyMap.Apply > [sleep"},
		{"capture", func(_ *nodetest.Member, kernel *moody) { kernel.ending.Store(int64(hang)) }, "Node.close > capturer.close > node_test.moodyWatch.Close > [sleep"},
		{"scan", func(_ *nodetest.Member, kernel *moody) { kernel.reading.Store(int64(hang)); nodetest.Pass(time.Minute) }, "Loop.Run > [sync.WaitGroup.Wait"},
	} {
		t.Run(story.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, nodetest.LAN)
				a := r.Add()
				b, kernel := addMoody(r, false)
				a.Write(t, 0, 0)
				nodetest.Pass(5 * time.Second)
				story.trouble(a, kernel)
				b.Stop()
				after, why := giveUp(t, b)
				if after != 9*time.Second || !overdue.Is(1, why) {
					t.Errorf("stopped after %v with %q, want 9s and words that say so", after, why)
				}
				if !strings.Contains(why, story.where) {
					t.Errorf("reason %q, want it to name %s", why, story.where)
				}
				t.Log(why)
				nodetest.Pass(2 * hang)
			})
		})
	}
}
