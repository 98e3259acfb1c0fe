package reconcile

import (
	"cmp"

	"github.com/mapgossip/mapgossip/crdt"
)

// Writers is a set of members whose programs change maps.
type Writers map[string]bool

// Add adds the members that have written or used a live entry of a store. Members with equal stores
// get the same result.
func (w Writers) Add(store *crdt.Store) {
	last := ""
	for slot := range store.Slots() {
		e, known := store.At(slot)
		if !known || e.Deleted || e.Version.Member == last {
			continue
		}
		if !isPreexisting(e.Version) && !isRecalled(e.Version) {
			last = e.Version.Member
			w[last] = true
		}
	}
}

// evidence is the kind of observation that decides between two pre-existing elements. The strongest
// kind comes first.
type evidence uint8

const (
	byContent evidence = iota // one element is a blank: it has zeros where the other one has data, see fuller
	byWrites                  // programs change this map on one of the two hosts only
	byTraffic                 // only one of the two hosts has programs that change any map at all
	byBytes                   // one element is a blank if single bytes are compared, instead of words of 4 bytes
	// One value has the later time. That is weak, because a loader may write the present time into
	// unused elements.
	byTime
	byName // there is no evidence, and the member whose name sorts first wins
)

// weigh decides between the values a and b, which memberA and memberB had under one key before
// their agents ran. order is positive if a wins. writers has the members whose programs change this
// map, and anywhere those whose programs change any map. weigh reads only replicated data, because
// two members with different results would outbid each other indefinitely.
func weigh(values *Values, a, b []byte, memberA, memberB string, writers, anywhere Writers) (order int, by evidence) {
	orders := [...]int{
		byContent: fuller(a, b, false),
		byWrites:  compareBools(writers[memberA], writers[memberB]),
		byTraffic: compareBools(anywhere[memberA], anywhere[memberB]),
		byBytes:   fuller(a, b, true),
		byTime:    cmp.Compare(values.latest(a), values.latest(b)),
		byName:    cmp.Compare(memberB, memberA),
	}
	for by, order := range orders {
		if order != 0 {
			return order, evidence(by)
		}
	}
	return 0, byName
}

// fuller returns 1 if b looks like a blank of a, a value that a loader has prepared and no program
// has filled in. That is so if a is nonzero in each word of 4 bytes in which b is, and in at least
// one more. Nonzero words may differ, as an ID or the time of loading does. fuller returns -1 if a
// is a blank of b, and else 0.
//
// With inWords, a word also counts as zero if it is the other value's word with some bytes zeroed.
// Two numbers can look like that by chance.
func fuller(a, b []byte, inWords bool) int {
	var moreA, moreB bool
	for at := 0; at < min(len(a), len(b)); at += 4 {
		var x, y [4]byte
		copy(x[:], a[at:])
		copy(y[:], b[at:])
		if x != y {
			moreA = moreA || isBlank(y, x, inWords)
			moreB = moreB || isBlank(x, y, inWords)
		}
	}
	return compareBools(moreA, moreB)
}

// isBlank reports whether word counts as zero beside the other value's word. See fuller.
func isBlank(word, other [4]byte, inWords bool) bool {
	return word == [4]byte{} || (inWords && zeroed(word, other))
}

// zeroed reports whether part differs from whole only by bytes that are zero.
func zeroed(part, whole [4]byte) bool {
	for i, b := range part {
		if b != 0 && b != whole[i] {
			return false
		}
	}
	return true
}

// compareBools orders false before true.
func compareBools(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}
