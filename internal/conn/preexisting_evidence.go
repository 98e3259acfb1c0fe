package conn

import (
	"cmp"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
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
		if !e.Version.Time.IsPreexisting() && !e.Version.Time.IsRecalled() {
			last = e.Version.Member
			w[last] = true
		}
	}
}

// hasOnly reports whether member is a writer, and other is not.
func (w Writers) hasOnly(member, other string) bool { return w[member] && !w[other] }

// evidence is the kind of observation that decides between two pre-existing elements. A greater
// value is stronger evidence.
type evidence uint8

const (
	noEvidence    evidence = iota // the member whose name sorts first wins
	laterTime                     // one value has the later time, which a loader may have written into an unused element
	blankBytes                    // one value is a blank of the other if single bytes are compared, which may be chance
	trafficOnHost                 // only one of the two hosts has programs that change any map at all
	writesToMap                   // programs change this map on one of the two hosts only
	blankWords                    // one value is a blank of the other: it has words of zeros where the other one has data
)

// isStrong reports whether the evidence shows which element is in use.
func (e evidence) isStrong() bool { return e >= trafficOnHost }

// isWeak reports whether the evidence may be chance.
func (e evidence) isWeak() bool { return !e.isStrong() }

// A contender is a member, with the value that its host had under a key before its agent ran.
type contender struct {
	member string
	value  []byte
}

// A ruling says whether this host wins, and on which evidence.
type ruling struct {
	wins     bool
	evidence evidence
}

// weigh decides between two contenders by the strongest evidence that tells them apart. writers has the
// members whose programs change this map, and anywhere those whose programs change any map. weigh
// reads only replicated data, because two members with different results would outbid each other
// indefinitely.
func weigh(values *policy.Values, ours, theirs contender, writers, anywhere Writers) ruling {
	// A lead is positive if that evidence favours ours, and negative if it favours theirs.
	leads := [...]int{
		laterTime:     cmp.Compare(values.Latest(ours.value), values.Latest(theirs.value)),
		blankBytes:    fuller(ours.value, theirs.value, true),
		trafficOnHost: compareBools(anywhere[ours.member], anywhere[theirs.member]),
		writesToMap:   compareBools(writers[ours.member], writers[theirs.member]),
		blankWords:    fuller(ours.value, theirs.value, false),
	}
	for strongest, lead := range slices.Backward(leads[:]) {
		if lead != 0 {
			return ruling{wins: lead > 0, evidence: evidence(strongest)}
		}
	}
	return ruling{wins: ours.member < theirs.member, evidence: noEvidence}
}

// isBlankOf reports whether value looks like a blank of other, by whole words. See fuller.
func isBlankOf(value, other []byte) bool { return fuller(value, other, false) < 0 }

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
