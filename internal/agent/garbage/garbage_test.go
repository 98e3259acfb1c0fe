package garbage

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"testing"
	"time"
)

// TestLimitFollows checks that Limit lowers GOGC if the live heap grows while it runs.
func TestLimitFollows(t *testing.T) {
	t.Setenv("GOGC", "")
	before := debug.SetGCPercent(maxGarbagePercent)
	defer debug.SetGCPercent(before)
	ctx, cancel := context.WithCancel(t.Context())
	var limiting sync.WaitGroup
	defer limiting.Wait()
	defer cancel()
	limiting.Go(func() { Limit(ctx) })
	entries := make([]byte, 8*garbageBytes) // The pages are never touched, so they take no memory.
	awaitPercent(t, "a large heap", func(percent uint64) bool { return percent <= 100/8 })
	runtime.KeepAlive(entries)
}

func TestSmallHeapGrowsFurtherOnlyDuringStart(t *testing.T) {
	before := debug.SetGCPercent(maxGarbagePercent)
	defer debug.SetGCPercent(before)
	ctx, cancel := context.WithCancel(t.Context())
	var limiting sync.WaitGroup
	defer limiting.Wait()
	defer cancel()
	started := make(chan time.Time)
	limiting.Go(func() { limit(ctx, started) })
	awaitPercent(t, "a small heap during the start", func(percent uint64) bool { return percent > maxGarbagePercent })
	started <- time.Now()
	awaitPercent(t, "a small heap after the start", func(percent uint64) bool { return percent == maxGarbagePercent })
}

func TestEndOfStartCollectsGarbage(t *testing.T) {
	before := debug.SetGCPercent(maxGarbagePercent)
	defer debug.SetGCPercent(before)
	var during, after runtime.MemStats
	runtime.ReadMemStats(&during)
	ctx, cancel := context.WithCancel(t.Context())
	started := make(chan time.Time)
	go func() {
		started <- time.Now()
		cancel()
	}()
	limit(ctx, started)
	runtime.ReadMemStats(&after)
	if forced := after.NumForcedGC - during.NumForcedGC; forced != 1 {
		t.Errorf("%d collections at the end of the start, want 1", forced)
	}
}

// awaitPercent collects garbage until GOGC has a wanted value.
func awaitPercent(t *testing.T, heap string, wanted func(percent uint64) bool) {
	t.Helper()
	percent := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	for end := time.Now().Add(time.Minute); ; time.Sleep(time.Millisecond) {
		runtime.GC()
		metrics.Read(percent)
		if wanted(percent[0].Value.Uint64()) {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("%d %% of %s", percent[0].Value.Uint64(), heap)
		}
	}
}

// TestLimit checks that GOGC is lower for a large heap than for a small heap, and is left alone if the environment sets it.
func TestLimit(t *testing.T) {
	t.Setenv("GOGC", "")
	before := debug.SetGCPercent(maxGarbagePercent)
	defer debug.SetGCPercent(before)
	once, cancel := context.WithCancel(t.Context())
	cancel()
	runtime.GC()
	Limit(once)
	small := debug.SetGCPercent(maxGarbagePercent)
	entries := make([]byte, 8*garbageBytes) // The pages are never touched, so they take no memory.
	runtime.GC()
	Limit(once)
	large := debug.SetGCPercent(maxGarbagePercent)
	runtime.KeepAlive(entries)
	if large > 100/8 || small <= large {
		t.Errorf("%d %% of a small heap, %d %% of a large one", small, large)
	}
	t.Setenv("GOGC", "70")
	Limit(once)
	if got := debug.SetGCPercent(maxGarbagePercent); got != maxGarbagePercent {
		t.Errorf("%d %% although GOGC is set", got)
	}
}

func TestPointersAllowMoreGarbage(t *testing.T) {
	for scannedMiB, want := range map[uint64]int{1: 8, 4: 16, 50: 32, 90: 45} {
		if got := garbagePercent(100<<20, scannedMiB<<20, startPercent); got != want {
			t.Errorf("%d of 100 MiB have pointers: %d %%, want %d", scannedMiB, got, want)
		}
	}
}
