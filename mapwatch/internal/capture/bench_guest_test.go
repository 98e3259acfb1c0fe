//go:build guest

package capture_test

import (
	"testing"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// BenchmarkUpdate measures an update by system call of a map without hooks, of
// a map that is not watched, and of one that is watched.
func BenchmarkUpdate(b *testing.B) {
	h := openTestHost(b)
	m, opened := newTestMap(b, h, 13, 77, 1000)
	_, otherOpened := newTestMap(b, h, 13, 77, 1000)
	key, value := make([]byte, 13), make([]byte, 77)
	b.Run("bare", func(b *testing.B) {
		for b.Loop() {
			must(b, m.Put(key, value))
		}
	})
	watched := func(b *testing.B, watch mapwatch.Map) {
		w, err := h.Watch([]mapwatch.Map{watch}, mapwatch.Options{Mode: mapwatch.ModeFexit})
		must(b, err)
		read := make(chan int)
		go func() {
			changes := 0
			for batch := range w.Batches() {
				changes += len(batch.Changes)
			}
			read <- changes
		}()
		for b.Loop() {
			must(b, m.Put(key, value))
		}
		counts := w.Counts(0)
		must(b, w.Close())
		<-read
		b.ReportMetric(float64(counts.Dropped)/float64(b.N), "dropped/op")
	}
	b.Run("unwatched", func(b *testing.B) { watched(b, otherOpened) })
	b.Run("watched", func(b *testing.B) { watched(b, opened) })
}
