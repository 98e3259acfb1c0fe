package node_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// untilHeld is how long an agent may replicate a map after a program has come.
const untilHeld = 2 * time.Second

var (
	storesClock = nodetest.UseOf(0, code.StoresClock)
	addsInPlace = code.Use{Member: code.Member{Bytes: 8}, Does: code.Adds, InPlace: true}
)

// preparePair returns two hosts that are not up yet.
func preparePair(t *testing.T, mode func(*node.Config)) (a, b *nodetest.Host) {
	r := nodetest.New(t, 1, nodetest.LAN)
	a, b = r.PrepareHost(0), r.PrepareHost(1)
	mode(&a.Config)
	mode(&b.Config)
	return a, b
}

func byDefault(*node.Config) {}

func upAndSettle(hosts ...*nodetest.Host) {
	for _, h := range hosts {
		h.Up()
	}
	nodetest.Pass(15 * time.Second)
}

func declare(t *testing.T, fields string, hosts ...*nodetest.Host) {
	t.Helper()
	for _, h := range hosts {
		h.Config.Maps = []node.MapConfig{h.Config.Maps[0]}
		h.Config.Maps[0].Fields = fields
		h.Reconfigure(t, func(c *node.Config) { c.Maps[0].Fields = fields })
	}
}

func wantProbes(t *testing.T, h *nodetest.Host, want map[string]bool) {
	t.Helper()
	for path, wantOK := range want {
		if answer := get(h.Member, path); (answer.Code == http.StatusOK) != wantOK {
			t.Errorf("%s: %s answers %d %s", h.Config.Node, path, answer.Code, answer.Body)
		}
	}
}

// wantHeld checks all verdicts of an active host that holds its map back, beside a complete one.
func wantHeld(t *testing.T, h *nodetest.Host, line string, filled bool) {
	t.Helper()
	wantFinding(t, h.Member, status.CodeHeldBack, line)
	fails := status.OutOfSync
	if !filled {
		fails |= status.Unfit
	}
	nodetest.WantVerdicts(t, h, fails, "is held back")
	wantProbes(t, h, map[string]bool{"/healthz": true, "/readyz": true, "/readyz?rollout": false, "/fitz?program=0": filled, "/fitz?map=flows": filled})
}

func TestProofHoldsMapBackFromTheStart(t *testing.T) {
	for line, use := range map[string]code.Use{
		"'value[0:8]: time'":     storesClock,
		"'value[0:8]: count up'": addsInPlace,
		"'key[0:4]: interface'":  {Member: code.Member{Key: true, Bytes: 4}, Does: code.StoresInterface},
	} {
		t.Run(line, func(t *testing.T) {
			nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
				a, b := preparePair(t, mode)
				a.Map.SetUses(use)
				a.Write(t, 1, 10)
				b.Write(t, 2, 20)
				upAndSettle(a, b)
				a.Write(t, 3, 30)
				b.Write(t, 1, 40)
				b.RemoveKeys(t, 1, 2)
				nodetest.Pass(time.Minute)
				a.WantContent(t, map[int]int{1: 10, 3: 30})
				b.WantContent(t, map[int]int{2: 20})
				wantHeld(t, a, line, false)

				wantFinding(t, b.Member, status.CodeHeldBack, "map flows is held back on n0")
				wantFinding(t, b.Member, status.CodeMapMissing, "")
				nodetest.WantVerdicts(t, b, status.OutOfSync, "n0 holds back flows")
				wantProbes(t, b, map[string]bool{"/readyz?rollout": true})
				for _, r := range []node.Rehearsal{a.RehearseOne(t, "n1"), b.RehearseOne(t, "n0")} {
					if r.Verdict != status.VerdictNo || !strings.Contains(r.Obstacles[0].Text, "is held back") {
						t.Errorf("the rehearsal for %s is %+v", r.Host, r)
					}
				}
			})
		})
	}
}

func TestNewProgramHoldsMapBack(t *testing.T) {
	need.Long(t)
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		a, b := preparePair(t, mode)
		upAndSettle(a, b)
		b.Write(t, 1, 10)
		nodetest.Pass(5 * time.Second)
		a.Map.SetUses(storesClock)
		for range 100 { // No probe may fail in between.
			nodetest.Pass(untilHeld / 100)
			wantProbes(t, a, map[string]bool{"/healthz": true, "/readyz": true, "/fitz?map=flows": true})
		}
		a.Write(t, 2, 20)
		a.RemoveKeys(t, 1, 2)
		b.Write(t, 3, 30)
		nodetest.Pass(time.Minute)
		a.WantContent(t, map[int]int{2: 20})
		b.WantContent(t, map[int]int{1: 10, 3: 30})
		wantHeld(t, a, "value[0:8]: time", true)
	})
}

// A map that comes with its program is never replicated, also if it replaces a harmless one.
func TestLateMapWaitsForItsAnalysis(t *testing.T) {
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		a, b := preparePair(t, mode)
		slow := &slowReader{Kernel: a.Config.Kernel}
		a.Config.Kernel = slow
		upAndSettle(a, b)
		b.Write(t, 1, 10)
		nodetest.Pass(5 * time.Second)
		slow.pause = 10 * time.Second
		old := a.Map
		a.ReplaceMap(mapwatch.Shape{})
		a.Map.SetUses(storesClock)
		a.Write(t, 2, 20)
		nodetest.Pass(untilHeld)
		if err := old.Remove(nodetest.Number(1), 0); err != nil {
			t.Fatal(err)
		}
		if _, err := a.Status(t.Context()); err != nil { // The analysis does not occupy the event loop.
			t.Fatal(err)
		}
		nodetest.Pass(time.Minute)
		a.WantContent(t, map[int]int{2: 20})
		b.WantContent(t, map[int]int{1: 10})
		wantHeld(t, a, "value[0:8]: time", false)
	})
}

// slowReader is a kernel whose programs take long to read, or cannot be read.
type slowReader struct {
	mapwatch.Kernel
	pause time.Duration
	err   error
}

func (k *slowReader) Uses(ctx context.Context, ids []uint32) ([]code.Use, error) {
	time.Sleep(k.pause)
	if k.err != nil {
		return nil, k.err
	}
	return k.Kernel.Uses(ctx, ids)
}

func TestReloadEndsHoldAndLosesNothing(t *testing.T) {
	need.Long(t)
	for fields, want := range map[string]map[int]int{
		"value: same":          {1: 50, 2: 20, 3: 30},
		"value[0:8]: same":     {1: 50, 2: 20, 3: 30},
		"value[0:8]: count up": {1: 100, 2: 20, 3: 30},
	} {
		for _, programs := range []string{"first", "later"} {
			t.Run(fields+", programs "+programs, func(t *testing.T) {
				nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
					a, b := preparePair(t, mode)
					if programs == "later" {
						upAndSettle(a, b)
					}
					a.Map.SetUses(addsInPlace)
					b.Map.SetUses(addsInPlace)
					if programs == "first" {
						upAndSettle(a, b)
					}
					nodetest.Pass(time.Minute)
					a.Write(t, 1, 50)
					b.Write(t, 1, 50)
					a.Write(t, 2, 20)
					b.Write(t, 3, 30)
					declare(t, fields, a, b)
					for range 200 { // All hosts reload together, so none may leave its service.
						wantProbes(t, a, map[string]bool{"/healthz": true, "/readyz": true})
						nodetest.Pass(100 * time.Millisecond)
					}
					nodetest.Until(t, "green", nodetest.AllGreen(t, a, b))
					a.WantContent(t, want)
					b.WantContent(t, want)
					wantFinding(t, a.Member, status.CodeHeldBack, "")
					wantProbes(t, a, map[string]bool{"/readyz?rollout": true, "/fitz?map=flows": true})
				})
			})
		}
	}
}

// A key that the cluster deletes during a long hold of one host stays deleted.
func TestHoldUndoesNoDelete(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		a, b := preparePair(t, func(c *node.Config) { c.ForgetAfter = 10 * time.Minute })
		upAndSettle(a, b)
		b.Write(t, 1, 10)
		b.Write(t, 2, 20)
		nodetest.Pass(5 * time.Second)
		a.Map.SetUses(storesClock)
		nodetest.Pass(untilHeld)
		b.RemoveKeys(t, 1, 2)
		nodetest.Pass(30 * time.Minute)
		a.Down(false)
		upAndSettle(a)
		declare(t, "value: same", a)
		nodetest.Pass(time.Minute)
		a.WantContent(t, map[int]int{2: 20})
		b.WantContent(t, map[int]int{2: 20})
	})
}

// The bytes of a program stay in the map when the program ends.
func TestVerdictOutlastsProgramAndAgent(t *testing.T) {
	for _, kill := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			a, b := preparePair(t, byDefault)
			upAndSettle(a, b)
			a.Map.SetUses(storesClock)
			nodetest.Pass(untilHeld)
			a.Map.SetUses()
			a.Write(t, 1, 10)
			for range 2 {
				a.Down(kill)
				upAndSettle(a)
				wantHeld(t, a, "value[0:8]: time", true)
				b.WantContent(t, map[int]int{})
			}
			a.ReplaceMap(mapwatch.Shape{})
			a.Write(t, 2, 20)
			nodetest.Pass(time.Minute)
			b.WantContent(t, map[int]int{2: 20})
		})
	}
}

// The restart of an upgrade finds the proof in a map that the earlier run has filled.
func TestHoldAtRestartKeepsFilledMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := preparePair(t, byDefault)
		upAndSettle(a, b)
		b.Write(t, 1, 10)
		nodetest.Pass(5 * time.Second)
		a.Down(false)
		a.Map.SetUses(storesClock)
		a.Write(t, 2, 20)
		upAndSettle(a)
		wantHeld(t, a, "value[0:8]: time", true)
		a.WantContent(t, map[int]int{1: 10, 2: 20})
		b.WantContent(t, map[int]int{1: 10})
	})
}

func TestRemovedFieldHoldsMapBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := preparePair(t, func(c *node.Config) { c.Maps[0].Fields = "value: same" })
		a.Map.SetUses(storesClock)
		a.Write(t, 1, 10)
		upAndSettle(a, b)
		declare(t, "", a)
		a.Write(t, 2, 20)
		nodetest.Pass(time.Minute)
		wantFinding(t, a.Member, status.CodeHeldBack, "value[0:8]: time")
		b.WantContent(t, map[int]int{1: 10})
	})
}

func TestOnlyStandbyIsUnfitByHold(t *testing.T) {
	for _, held := range []int{0, 1} {
		synctest.Test(t, func(t *testing.T) {
			active, standby := preparePair(t, func(c *node.Config) { c.Maps[0].Apply = node.ApplyTakeover })
			upAndSettle(active, standby)
			active.GiveRole(t, node.RoleActive)
			[]*nodetest.Host{active, standby}[held].Map.SetUses(storesClock)
			nodetest.Pass(time.Minute)
			nodetest.WantFit(t, active, "")
			nodetest.WantFit(t, standby, "is held back")
		})
	}
}

func TestUnreadableCodeHoldsNothingBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := preparePair(t, byDefault)
		a.Config.Kernel = &slowReader{Kernel: a.Config.Kernel, err: errors.New("the kernel hides the instructions")}
		a.Map.SetUses(storesClock)
		a.Write(t, 1, 10)
		upAndSettle(a, b)
		b.WantContent(t, map[int]int{1: 10})
		wantFinding(t, a.Member, status.CodeUnchecked, "the kernel hides the instructions")
		nodetest.WantVerdicts(t, a, 0, "could not check")
		declare(t, "value: same", a)
		wantFinding(t, a.Member, status.CodeUnchecked, "")
	})
}

// A hold loses no more than a stopped agent does.
func TestEditsDuringHoldCount(t *testing.T) {
	need.Long(t)
	for _, line := range []string{"value: same", "value.hits: count up", "value.hits: local"} {
		for _, restart := range []bool{false, true} {
			t.Run(fmt.Sprint(line, ", restart ", restart), func(t *testing.T) {
				nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
					hosts := startConverting(t, 1, 2, mode)
					a, b := hosts[0], hosts[1]
					for key := 1; key <= 5; key++ {
						a.write(key, map[string]uint64{"tenant": 1, "hits": 3})
					}
					nodetest.Pass(noticed)
					counts := addsInPlace
					counts.At = 8
					a.Map.SetUses(counts)
					nodetest.Pass(untilHeld)
					b.remove(4)
					nodetest.Pass(noticed)
					b.Map.SetUses(counts)
					nodetest.Pass(untilHeld)
					wantHeld(t, b.Host, "value.hits: count", true)
					a.add(1, "tenant", 8)
					b.add(2, "tenant", 8)
					b.remove(3)
					for i := 0; restart && i < 2; i++ {
						a.Down(false)
						b.Down(true)
						upAndSettle(a.Host, b.Host)
					}
					declare(t, line, a.Host, b.Host)
					awaitGreen(t, hosts)
					nodetest.Pass(noticed)
					wantColumn(t, "tenant", map[int]uint64{1: 9, 2: 9, 5: 1}, a, b)
				})
			})
		}
	}
}

func TestCountsOfHoldAddToZero(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts := startConverting(t, 1, 2)
		a, b := hosts[0], hosts[1]
		a.setTenant(1, 7)
		nodetest.Pass(noticed)
		counts := addsInPlace
		counts.At = 8
		a.Map.SetUses(counts)
		b.Map.SetUses(counts)
		nodetest.Pass(untilHeld)
		a.add(1, "hits", 5)
		b.add(1, "hits", 3)
		declare(t, "value.hits: count up", a.Host, b.Host)
		awaitGreen(t, hosts)
		nodetest.Pass(noticed)
		wantColumn(t, "hits", map[int]uint64{1: 8}, a, b)
	})
}

// slowCapture is a kernel that takes long to capture a map that has replaced another one.
type slowCapture struct{ mapwatch.Kernel }

func (k slowCapture) Watch(maps []mapwatch.Map, options mapwatch.Options) (mapwatch.Watch, error) {
	time.Sleep(3 * time.Second) // The time is virtual.
	w, err := k.Kernel.Watch(maps, options)
	return fixedWatch{w}, err
}

type fixedWatch struct{ mapwatch.Watch }

func (fixedWatch) Replace(int, mapwatch.Map) error { return errors.ErrUnsupported }

// The kernel map lacks the entries only because the agent has not written them yet.
func TestRestartInHoldOfUnfilledMapDeletesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := preparePair(t, byDefault)
		a.Config.Kernel = slowCapture{a.Config.Kernel}
		upAndSettle(a, b)
		b.Write(t, 1, 10)
		nodetest.Pass(5 * time.Second)
		a.ReplaceMap(mapwatch.Shape{})
		nodetest.Until(t, "the new map is open", func() bool { return a.MapStatus(t).ID == a.Map.Shape().ID })
		a.Map.SetUses(storesClock)
		nodetest.Pass(time.Minute)
		a.WantContent(t, map[int]int{})
		a.Down(false)
		a.Config.Maps[0].Fields = "value: same"
		upAndSettle(a)
		a.WantContent(t, map[int]int{1: 10})
		b.WantContent(t, map[int]int{1: 10})
	})
}
