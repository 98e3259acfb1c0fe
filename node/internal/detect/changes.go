package detect

import (
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/scan"
)

// onlyChanged begins a read that ignores unchanged elements, and returns the consumer of its chunks. Polls, quick scans and use
// scans all work this way; the argument changes defines what counts as a change. handle gets the changed elements of each chunk
// that has some, in shared form.
func onlyChanged(changes *hostmap.Changes, handle func(elements) error) func(scan.Chunk) error {
	changes.Begin()
	return func(c scan.Chunk) error {
		keys, values, n := changes.In(c)
		if n == 0 {
			return nil
		}
		return handle(elements{keys, values, n, c.ReadAt})
	}
}

// elements are n elements of a kernel map, in shared form.
type elements struct {
	keys, values []byte
	n            int
	readAt       int64 // The read of these elements began at this boot time.
}
