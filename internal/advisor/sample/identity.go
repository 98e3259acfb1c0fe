package sample

import (
	"math/bits"
	"slices"
)

// isIdentity reports whether a number of at most 4 bytes identifies its element, as ports and
// addresses do. Load generators and resolvers increment such numbers at a steady rate, so they can
// look like a clock.
func (w *Watched) isIdentity(of word, all [][]timedNumber) bool {
	repeatsKey := func() bool { return !of.inKey() && w.isInKey(of) }
	return of.bytes <= 4 && (isSequence(all, of.bytes) || repeatsKey())
}

// isInKey reports whether two bytes of a word in the value are repeated in the key of every element.
func (w *Watched) isInKey(of word) bool {
	for at := of.at; at < of.at+of.bytes; at += 2 {
		for in := 0; in+2 <= w.Key.Bytes; in += 2 {
			same := true
			distinct := make(map[string]bool)
			for key, e := range w.elements {
				part := string(e.last()[at:][:2])
				same = part == key[in:][:2]
				if !same {
					break
				}
				distinct[part] = true
			}
			if same && len(distinct) > 2*FewElements {
				return true
			}
		}
	}
	return false
}

// isSequence reports whether each element has its own constant number, and the numbers are evenly
// spaced. Timestamps of inserts are not spaced so evenly.
func isSequence(all [][]timedNumber, bytes int) bool {
	for _, swap := range []bool{false, true} {
		var numbers []uint64
		for _, of := range all {
			if len(of) > 1 {
				return false
			}
			n := of[0].n
			if swap {
				n = bits.ReverseBytes64(n) >> (64 - 8*bytes)
			}
			numbers = append(numbers, n)
		}
		slices.Sort(numbers)
		distances := make(map[uint64]int)
		most := 0
		for i := 1; i < len(numbers); i++ {
			if d := numbers[i] - numbers[i-1]; d > 0 {
				distances[d]++
				most = max(most, distances[d])
			}
		}
		if most >= 2*FewElements && 10*most >= 8*(len(numbers)-1) {
			return true
		}
	}
	return false
}
