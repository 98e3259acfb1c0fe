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
	// garbageBytes is how much garbage Limit allows between two collections.
	garbageBytes = 32 << 20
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
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	for set := maxGarbagePercent; ; {
		collected := nextCollection()
		metrics.Read(live)
		percent := int(100 * garbageBytes / max(1, live[0].Value.Uint64()))
		percent = max(minGarbagePercent, min(maxGarbagePercent, percent))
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

// nextCollection returns a channel that ends when the garbage has been collected.
func nextCollection() <-chan struct{} {
	collected := make(chan struct{})
	runtime.AddCleanup(new([64]byte), func(c chan struct{}) { close(c) }, collected)
	return collected
}
