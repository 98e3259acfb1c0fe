package mapwatch

import "context"

// Skimmer is a Map that can confirm its known contents for less than a Scan costs. That works for
// LPM tries, which a Scan reads twice.
type Skimmer interface {
	// HasLen reports whether the kernel counts exactly so many elements in the map now. It returns
	// false if it cannot tell: for an empty map, for any map but a trie, and before Linux 6.4.
	HasLen(elements int) bool
	// Skim is a Scan that reads each element once. While programs change the map, it may skip
	// elements or pass wrong values. n may be 0. Call Skim only if HasLen has returned true.
	Skim(ctx context.Context, fn func(keys, values []byte, n int) error) error
}
