package node_test

import (
	"encoding/hex"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

const (
	tombstoneAge = 10 * time.Second
	forgetAfter  = 2 * time.Minute
	// The members have collected the tombstones of a delete after pastTombstones, and those that
	// wait for a dead member after overnight.
	pastTombstones = 8 * tombstoneAge
	overnight      = forgetAfter + pastTombstones
)

// threeHosts starts three hosts that hold the keys 1 and 2. They collect all old tombstones.
func threeHosts(t *testing.T, mode func(*node.Config)) (r *nodetest.Rig, a, b, c *nodetest.Host) {
	r = nodetest.New(t, 1, nodetest.LAN)
	a, b, c = r.PrepareHost(0), r.PrepareHost(1), r.PrepareHost(2)
	for _, h := range []*nodetest.Host{a, b, c} {
		nodetest.Forgets(&h.Config)
		mode(&h.Config)
		h.Config.TombstoneMinAge, h.Config.ForgetAfter, h.Config.SyncInterval = tombstoneAge, forgetAfter, 5*time.Second
		h.Up()
	}
	nodetest.Until(t, "all are in sync", nodetest.AllGreen(t, a, b, c))
	a.Write(t, 1, 10)
	a.Write(t, 2, 20)
	r.Converge(t, time.Minute)
	nodetest.Pass(20 * time.Second)
	return r, a, b, c
}

// runLoader gives a host a new kernel map with these elements.
func runLoader(t *testing.T, h *nodetest.Host, elements map[int]int) {
	h.ReplaceMap(mapwatch.Shape{})
	for key, value := range elements {
		h.Write(t, key, value)
	}
}

func wantEverywhere(t *testing.T, want map[int]int, hosts ...*nodetest.Host) {
	t.Helper()
	nodetest.Pass(20 * time.Second)
	for _, h := range hosts {
		h.WantContent(t, want)
	}
}

// The other members have stopped waiting for the host, so they take its pre-existing elements for
// deleted. Its state knows better.
func TestLoadersNewKeySurvivesLongAbsence(t *testing.T) {
	need.Long(t)
	t.Parallel()
	boots := map[string]func(*testing.T, *nodetest.Rig, *nodetest.Host){
		"loader first": func(t *testing.T, _ *nodetest.Rig, c *nodetest.Host) {
			runLoader(t, c, map[int]int{1: 10, 2: 20, 3: 30, 4: 41})
			c.Up()
		},
		"restart before the fill": func(t *testing.T, r *nodetest.Rig, c *nodetest.Host) {
			runLoader(t, c, map[int]int{1: 10, 2: 20, 3: 30, 4: 41})
			r.Net.Partition(r.Addrs(0, 1), []string{c.Addr})
			c.Up()
			nodetest.Pass(2 * time.Second)
			c.Down(true)
			r.Net.Heal()
			nodetest.Pass(2 * time.Second)
			c.Up()
		},
	}
	for name, boot := range boots {
		t.Run(name, func(t *testing.T) {
			nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
				r, a, b, c := threeHosts(t, mode)
				c.Down(true)
				a.RemoveKeys(t, 2, 3)
				a.Write(t, 4, 40)
				nodetest.Pass(overnight)
				boot(t, r, c)
				wantEverywhere(t, map[int]int{1: 10, 3: 30, 4: 40}, a, b, c)
			})
		})
	}
}

// The exchange in which the others reject a new key is complete before the key gets its stamp.
func TestUnstampedKeyIsNotInSync(t *testing.T) {
	t.Parallel()
	for _, direction := range []node.Direction{node.DirectionBoth, node.DirectionSend} {
		t.Run(string(direction), func(t *testing.T) {
			nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
				_, a, b, c := threeHosts(t, mode)
				c.Down(true)
				c.Config.Maps[0].Direction = direction
				nodetest.Pass(overnight)
				runLoader(t, c, map[int]int{1: 10, 2: 20, 3: 30})
				c.Up()
				for waited := time.Duration(0); a.Map.Len() < 3; waited += 10 * time.Millisecond {
					s, err := c.Status(t.Context())
					if err != nil || waited > time.Minute {
						t.Fatalf("after %v, the new key has not arrived (%v)", waited, err)
					}
					if s.InSync {
						t.Fatalf("after %v, the host says that it is in sync, but only it has the new key", waited)
					}
					nodetest.Pass(10 * time.Millisecond)
				}
				nodetest.Until(t, "all are in sync", nodetest.AllGreen(t, a, b, c))
			})
		})
	}
}

// The seed is ready as soon as it runs, although only the other hosts know the latest writes.
func TestLoneSeedDoesNotStampLoadersKeys(t *testing.T) {
	t.Parallel()
	for name, loaderFirst := range map[string]bool{"loader first": true, "agent first": false} {
		t.Run(name, func(t *testing.T) {
			nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
				r, a, b, c := threeHosts(t, mode)
				a.Down(false)
				b.Write(t, 3, 35)
				r.Converge(t, time.Minute)
				b.Down(false)
				c.Down(false)
				if !loaderFirst {
					a.Up()
					nodetest.Pass(20 * time.Second)
				}
				if runLoader(t, a, map[int]int{3: 30, 4: 40}); loaderFirst {
					a.Up()
				}
				nodetest.Pass(20 * time.Second)
				b.Up()
				wantEverywhere(t, map[int]int{1: 10, 2: 20, 3: 35, 4: 40}, a, b)
				if got := a.MapStatus(t).FirstRead; got == nil || got.Replaced != 1 || got.Added != 1 {
					t.Errorf("the seed reports %+v, want one replaced and one added key", got)
				}
			})
		})
	}
}

func TestFirstReadOfArrayIsReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		shape := mapwatch.Shape{Type: mapwatch.TypeArray, KeyBytes: 4, ValueBytes: 8, MaxEntries: 4}
		a, b := r.HostOf(r.Prepare(0, shape)), r.HostOf(r.Prepare(1, shape))
		a.Up()
		nodetest.Pass(10 * time.Second)
		nodetest.WritePadded(t, b.Map, []byte{2}, []byte{7})
		b.Up()
		wantFirstRead(t, b, status.FirstRead{Added: 1, AddedExample: "02000000"})
	})
}

func TestTombstoneWinsOverLoadersKey(t *testing.T) {
	t.Parallel()
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		r, a, b, c := threeHosts(t, mode)
		c.Down(true)
		a.Write(t, 3, 30)
		nodetest.Pass(10 * time.Second)
		a.RemoveKeys(t, 3, 4)
		r.Converge(t, time.Minute)
		runLoader(t, c, map[int]int{3: 30})
		c.Up()
		wantEverywhere(t, map[int]int{1: 10, 2: 20}, a, b, c)
	})
}

// wantFirstRead checks the counts that a host reports, and that the report changes no verdict.
func wantFirstRead(t *testing.T, h *nodetest.Host, want status.FirstRead) {
	t.Helper()
	nodetest.Until(t, "the host is in sync", nodetest.AllGreen(t, h))
	nodetest.Pass(10 * time.Second)
	var got status.FirstRead
	if r := h.MapStatus(t).FirstRead; r != nil {
		got = *r
		got.At = time.Time{}
	}
	if got != want || !nodetest.Green(t, h) {
		t.Errorf("%s reports %+v, want %+v and no fault", h.Name, got, want)
	}
}

func hexKey(key int) string { return hex.EncodeToString(nodetest.Number(key)) }

func TestFirstReadIsReported(t *testing.T) {
	t.Parallel()
	// Each start gives a host these elements, in a cluster that has the keys 1 and 2.
	starts := map[string]func(*testing.T, *nodetest.Host, map[int]int){
		"new map": runLoader,
		"reboot": func(t *testing.T, h *nodetest.Host, elements map[int]int) {
			h.Down(false)
			runLoader(t, h, elements)
			h.Up()
		},
		"lost disk": func(t *testing.T, h *nodetest.Host, elements map[int]int) {
			h.Down(false)
			h.Disk = fakefs.New()
			runLoader(t, h, elements)
			h.Up()
		},
	}
	restoredWithState := func(start string, keys int) status.FirstRead {
		if start == "lost disk" {
			return status.FirstRead{}
		}
		return status.FirstRead{Restored: keys}
	}
	for name, start := range starts {
		t.Run(name, func(t *testing.T) {
			nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
				_, a, _, c := threeHosts(t, mode)
				start(t, c, map[int]int{1: 11, 2: 20, 3: 30})
				wantFirstRead(t, c, status.FirstRead{Replaced: 1, Added: 1, Example: hexKey(1), AddedExample: hexKey(3)})
				start(t, c, nil)
				wantFirstRead(t, c, restoredWithState(name, 3))
				start(t, c, map[int]int{1: 10, 2: 20, 3: 30})
				wantFirstRead(t, c, status.FirstRead{})
				c.RemoveKeys(t, 2, 3)
				nodetest.Until(t, "the delete has arrived", func() bool { return a.At(2) < 0 })
				start(t, c, map[int]int{2: 20})
				want := restoredWithState(name, 2)
				want.Deleted, want.Example = 1, hexKey(2)
				wantFirstRead(t, c, want)
				wantFirstRead(t, a, status.FirstRead{})
			})
		})
	}
}

// The report compares the loader's values with the cluster's, and not with an outdated state.
func TestFirstReadIsJudgedAfterFill(t *testing.T) {
	t.Parallel()
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		r, a, _, c := threeHosts(t, mode)
		c.Down(false)
		a.Write(t, 1, 11)
		a.Write(t, 2, 21)
		r.Converge(t, time.Minute)
		runLoader(t, c, map[int]int{1: 11, 2: 20})
		c.Up()
		wantFirstRead(t, c, status.FirstRead{Replaced: 1, Example: hexKey(2)})
	})
}

func TestFirstReadReportEnds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := nodetest.New(t, 1, nodetest.LAN).PrepareHost(0)
		h.Write(t, 1, 10)
		h.Up()
		wantFirstRead(t, h, status.FirstRead{}) // A founder adds nothing to a running cluster.
		runLoader(t, h, map[int]int{1: 11, 2: 20})
		wantFirstRead(t, h, status.FirstRead{Replaced: 1, Example: hexKey(1)})
		nodetest.Pass(time.Hour)
		wantFirstRead(t, h, status.FirstRead{})
	})
}

func TestFirstReadOfConnectionsIsNotReported(t *testing.T) {
	t.Parallel()
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		_, _, _, c := threeHosts(t, func(c *node.Config) {
			mode(c)
			c.Maps[0].Deletes = node.DeletesNewest
		})
		runLoader(t, c, map[int]int{1: 11, 3: 30})
		wantFirstRead(t, c, status.FirstRead{})
	})
}

// loaderRestarts are the ways in which a host gets a new kernel map with these elements.
func loaderRestarts() map[string]func(*testing.T, *nodetest.Host, map[int]int) {
	return map[string]func(*testing.T, *nodetest.Host, map[int]int){
		"new map": runLoader,
		"reboot": func(t *testing.T, h *nodetest.Host, elements map[int]int) {
			h.Down(true)
			runLoader(t, h, elements)
			h.Up()
		},
		"new map after the agent's restart": func(t *testing.T, h *nodetest.Host, elements map[int]int) {
			for range 2 { // The second run reads the snapshot that the first one has made.
				h.Down(false)
				h.Up()
				nodetest.Pass(10 * time.Second)
			}
			runLoader(t, h, elements)
		},
	}
}

// loadedHosts starts two hosts whose loaders have both written the keys 1 to 4.
func loadedHosts(t *testing.T, mode func(*node.Config)) (a, b *nodetest.Host) {
	r := nodetest.New(t, 1, nodetest.LAN)
	a, b = r.PrepareHost(0), r.PrepareHost(1)
	for _, h := range []*nodetest.Host{a, b} {
		mode(&h.Config)
		for key := 1; key <= 4; key++ {
			h.Write(t, key, 10*key)
		}
		h.Up()
	}
	nodetest.Until(t, "all are in sync", nodetest.AllGreen(t, a, b))
	return a, b
}

func operatorPuts(t *testing.T, h *nodetest.Host, key, value int) {
	t.Helper()
	if _, err := h.Put(t.Context(), h.Config.Maps[0].Name, hexKey(key), hexKey(value)); err != nil {
		t.Fatal(err)
	}
}

func TestOmittedKeysAreReported(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for name, restart := range loaderRestarts() {
		t.Run(name, func(t *testing.T) {
			nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
				a, b := loadedHosts(t, mode)
				operatorPuts(t, a, 4, 40) // The key is an operator's on this host.
				operatorPuts(t, a, 5, 50)
				b.Write(t, 6, 60) // This loader is slow.
				nodetest.Pass(2 * time.Minute)
				a.Write(t, 7, 70) // This is no write of a loader.
				nodetest.Pass(10 * time.Second)

				restart(t, a, map[int]int{1: 10})
				wantFirstRead(t, a, status.FirstRead{Restored: 2})
				restart(t, b, map[int]int{1: 10})
				wantFirstRead(t, b, status.FirstRead{Restored: 4})
				wantEverywhere(t, map[int]int{1: 10, 2: 20, 3: 30, 4: 40, 5: 50, 6: 60, 7: 70}, a, b)

				nodetest.Pass(2 * time.Minute)
				restart(t, a, map[int]int{1: 10})
				wantFirstRead(t, a, status.FirstRead{})
			})
		})
	}
}

func TestOmittedKeyLeavesReport(t *testing.T) {
	t.Parallel()
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		a, b := loadedHosts(t, mode)
		runLoader(t, a, map[int]int{1: 10})
		wantFirstRead(t, a, status.FirstRead{Restored: 3})
		b.RemoveKeys(t, 2, 3)
		wantFirstRead(t, a, status.FirstRead{Restored: 2})
		operatorPuts(t, a, 3, 30)
		wantFirstRead(t, a, status.FirstRead{Restored: 1})

		nodetest.Pass(2 * time.Minute)
		value := 40
		if a.Config.Capture == mapwatch.ModeScan { // A scan sees only a write that changes the value.
			value++
		}
		a.Write(t, 4, value)
		wantFirstRead(t, a, status.FirstRead{})
		runLoader(t, a, map[int]int{1: 10})
		wantFirstRead(t, a, status.FirstRead{Restored: 1})
	})
}

// loggedTo makes the agent log into the result.
func loggedTo(log *sharedLog) func(*node.Config) {
	return func(c *node.Config) { c.Logger = slog.New(slog.NewTextHandler(log, nil)) }
}

func TestOnlyLogNamesOmittedKeys(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log sharedLog
		a, _ := loadedHosts(t, loggedTo(&log))
		runLoader(t, a, nil)
		nodetest.Until(t, "the map is filled", func() bool { return a.Map.Len() == 4 })
		nodetest.Pass(2 * time.Second)
		a.Write(t, 1, 10) // The loader has waited for the fill.
		a.Write(t, 2, 20)
		wantFirstRead(t, a, status.FirstRead{Restored: 2})
		log.mu.Lock()
		_, named, _ := strings.Cut(log.text.String(), "restored=2 restored_keys=")
		log.mu.Unlock()
		named, _, _ = strings.Cut(named, "\n")
		public := fmt.Sprint(a.Posted(), a.MapStatus(t).FirstRead)
		for key := 1; key <= 4; key++ {
			if strings.Contains(named, hexKey(key)) != (key > 2) || strings.Contains(public, hexKey(key)) {
				t.Errorf("key %d: the log names %s, and the status says %s", key, named, public)
			}
		}
	})
}

func TestOmittedCountersAndConnectionsAreNotReported(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*node.MapConfig){
		"counters":    func(c *node.MapConfig) { c.Fields, c.Loader = "value[0:8]: count", "fresh" },
		"connections": func(c *node.MapConfig) { c.Deletes = node.DeletesNewest },
		"send":        func(c *node.MapConfig) { c.Direction = node.DirectionSend },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := nodetest.New(t, 1, nodetest.LAN).PrepareHost(0)
				change(&h.Config.Maps[0])
				h.Write(t, 1, 10)
				h.Up()
				nodetest.Pass(20 * time.Second)
				runLoader(t, h, nil)
				nodetest.Pass(20 * time.Second)
				if got := h.MapStatus(t).FirstRead; got != nil {
					t.Errorf("the host reports %+v", got)
				}
			})
		})
	}
}

// The zeros of an array are no key of the loader, although the first read finds them.
func TestOmittedElementOfArrayIsReported(t *testing.T) {
	t.Parallel()
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		r := nodetest.New(t, 1, nodetest.LAN)
		shape := mapwatch.Shape{Type: mapwatch.TypeArray, KeyBytes: 4, ValueBytes: 8, MaxEntries: 4}
		h := r.HostOf(r.Prepare(0, shape))
		mode(&h.Config)
		nodetest.WritePadded(t, h.Map, []byte{2}, []byte{7})
		h.Up()
		nodetest.Pass(10 * time.Second)
		h.ReplaceMap(shape)
		wantFirstRead(t, h, status.FirstRead{Restored: 1})
		if _, err := h.Delete(t.Context(), h.Config.Maps[0].Name, "02000000"); err != nil {
			t.Fatal(err)
		}
		wantFirstRead(t, h, status.FirstRead{})
	})
}
