// Package garbage tunes Go's garbage collector for a heap that consists mostly of stores.
package garbage

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

const (
	// A collection takes time for the memory that has pointers. Between two collections, Limit allows
	// garbagePerScanned times as much garbage, from minGarbageBytes to garbageBytes.
	garbagePerScanned             = 4
	minGarbageBytes, garbageBytes = 8 << 20, 32 << 20
	// A small heap may double, as usual in Go; no heap is collected each time it has grown
	// by less than minGarbagePercent.
	maxGarbagePercent, minGarbagePercent = 100, 5
)

// Limit bounds the garbage until ctx ends. By default, Go lets garbage grow to the size of all that is in use. But the
// stores of a Node have no pointers, so a collection costs the same for any number of entries.
// Less garbage takes less memory, and the same pages are used again sooner.
//
// It changes nothing if the environment has GOGC.
func Limit(ctx context.Context) {
	if os.Getenv("GOGC") != "" {
		return
	}
	heap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/total:bytes"}}
	for set := maxGarbagePercent; ; {
		collected := nextCollection()
		metrics.Read(heap)
		percent := garbagePercent(heap[0].Value.Uint64(), heap[1].Value.Uint64())
		if change := percent - set; change*8 > set || -change*8 > set { // each call stops all goroutines for a moment
			debug.SetGCPercent(percent)
			set = percent
		}
		select {
		case <-collected: // only then is it known what is in use
		case <-ctx.Done():
			return
		}
	}
}

// garbagePercent returns the value of GOGC for a heap, of which a collection reads scannedBytes.
func garbagePercent(liveBytes, scannedBytes uint64) int {
	allowed := max(minGarbageBytes, min(garbageBytes, garbagePerScanned*scannedBytes))
	return int(max(minGarbagePercent, min(maxGarbagePercent, 100*allowed/max(1, liveBytes))))
}

// nextCollection returns a channel that ends when the garbage has been collected.
func nextCollection() <-chan struct{} {
	collected := make(chan struct{})
	runtime.AddCleanup(new([64]byte), func(c chan struct{}) { close(c) }, collected)
	return collected
}
