package detect

import (
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/scan"
)

// onlyChanged begins one read of a kernel map, and returns the function that takes its chunks. That
// function passes on only the elements that have changed since the previous read. Polls, quick
// scans and use scans all work this way. The hostmap.Changes remembers the previous read, and
// defines what counts as a change. handle is called for each chunk that has changed elements, and
// gets them in shared form (as the store has them).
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

// elements are n elements of a kernel map, packed one after the other, in shared form (as the store
// has them).
type elements struct {
	keys, values []byte
	n            int
	readAt       int64 // The read of these elements began at this boot time.
}
