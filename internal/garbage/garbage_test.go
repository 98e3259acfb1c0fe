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
	percent := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	for end := time.Now().Add(time.Minute); ; time.Sleep(time.Millisecond) {
		runtime.GC()
		if metrics.Read(percent); percent[0].Value.Uint64() <= 100/8 {
			break
		}
		if time.Now().After(end) {
			t.Fatalf("%d %% of a large heap", percent[0].Value.Uint64())
		}
	}
	runtime.KeepAlive(entries)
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
		if got := garbagePercent(100<<20, scannedMiB<<20); got != want {
			t.Errorf("%d of 100 MiB have pointers: %d %%, want %d", scannedMiB, got, want)
		}
	}
}
