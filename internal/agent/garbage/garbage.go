// Package garbage tunes Go's garbage collector for a heap that consists mostly of pointer-free stores of map entries.
package garbage

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

const (
	// The cost of a collection depends on the memory that contains pointers. Between two collections, Limit allows
	// garbagePerScanned times that much garbage, clamped between minGarbageBytes and garbageBytes.
	garbagePerScanned             = 4
	minGarbageBytes, garbageBytes = 8 << 20, 32 << 20
	// A heap with many pointers, as counters in windows have, gets more: one byte for each
	// scannedPerGarbage bytes. Collections would otherwise cost more than the work that makes the garbage.
	scannedPerGarbage = 2
	// These constants bound GOGC. A small heap may double, as is usual in Go, and a large heap may grow by at least 5%.
	maxGarbagePercent, minGarbagePercent = 100, 5
	// A start parses the kernel's types and meets all members, which makes much garbage beside a tiny
	// heap. So startPercent replaces maxGarbagePercent for startPeriod. It does not stay, because an
	// idle agent would keep the memory.
	startPercent = 400
	startPeriod  = time.Minute
)

// Limit adjusts GOGC to bound the amount of garbage, until ctx is done. By default, Go lets garbage
// grow to the size of the live heap. But the stores of a Node have no pointers, so a collection
// costs the same for any number of entries. Collecting more often saves memory, and reuses the same
// pages sooner. Only in the first minute may a small heap grow further than usual.
//
// Limit does nothing if the environment sets GOGC.
func Limit(ctx context.Context) {
	if os.Getenv("GOGC") != "" {
		return
	}
	limit(ctx, time.After(startPeriod))
}

// limit is Limit for a start that lasts until started delivers.
func limit(ctx context.Context, started <-chan time.Time) {
	ceiling := startPercent
	heap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/total:bytes"}}
	for set := maxGarbagePercent; ; {
		collected := nextCollection()
		metrics.Read(heap)
		percent := garbagePercent(heap[0].Value.Uint64(), heap[1].Value.Uint64(), ceiling)
		if change := percent - set; change*8 > set || -change*8 > set { // SetGCPercent stops the world, so small changes are skipped.
			debug.SetGCPercent(percent)
			set = percent
		}
		select {
		case <-collected: // The size of the live heap is known only after a collection.
		case <-started:
			ceiling = maxGarbagePercent
			debug.FreeOSMemory() // An idle agent would take minutes to collect the garbage of its start.
		case <-ctx.Done():
			return
		}
	}
}

// garbagePercent returns the value of GOGC for a live heap of liveBytes, of which a collection scans scannedBytes.
// The value is at most ceiling.
func garbagePercent(liveBytes, scannedBytes uint64, ceiling int) int {
	allowed := max(minGarbageBytes, min(garbageBytes, garbagePerScanned*scannedBytes), scannedBytes/scannedPerGarbage)
	return int(max(minGarbagePercent, min(uint64(ceiling), 100*allowed/max(1, liveBytes))))
}

// nextCollection returns a channel that is closed after the next garbage collection.
func nextCollection() <-chan struct{} {
	collected := make(chan struct{})
	runtime.AddCleanup(new([64]byte), func(c chan struct{}) { close(c) }, collected)
	return collected
}
