package counter

import (
	"iter"
	"math"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// A counter can be declared while other counters of its element are in use. Each host then finds
// about the same number, which must count once. A reset would do that, but it would also end the
// shares of the other counters, to which hosts with the former configuration still add.
//
// A seed is a reset of single counters: of those for which it has a number other than 0. That number
// may include shares from an earlier time as a counter, which a host that was away still has.
//
//   - Each member clears the seeded counters in all entries that are older than the seed.
//   - A member that receives a seed also clears them in its own later entries, which it has written
//     without knowing the seed.
//   - A cleared share tells its author that the kernel's note is outdated, too. The larger of the
//     kernel's number and the sum then wins, and the author publishes its share again.
//
// Release 0.8.0 adds a seed like any share, and takes a cleared entry for a later version. Its hosts
// would publish their cleared counts again, so only a counter without a sum gets a seed.
//
// HAZARD: a host publishes counts before it has received a seed. On other hosts, its share adds to the
// seed until that host has cleared it, which follows its next sync.
//
// HAZARD: a member starts alone and without state. It takes each seed that it then receives for a new
// one, so its own counts in the seeded counters are lost.

// excessAuthor is in the key of the share by which numbers have won over sums other than 0. All
// members write this share, and the last writer wins, so that the excess counts once.
var excessAuthor = Author{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xfe}

// seedAuthor returns what is in the key of an element's seed. Counters that are declared at different
// times have different seeds, so n is below mapwatch.CountersLimit.
func seedAuthor(n int) Author { return Author{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xfe, byte(n)} }

func (a Author) isSeed() bool { return a == seedAuthor(int(a[len(a)-1])) }

// markProbe is the mark of no element. An operation that expects it reads the element's note.
const markProbe = math.MaxUint32

// nonzero returns a bit for each number other than 0.
func nonzero(numbers []uint64) (bits uint16) {
	for i, n := range numbers {
		if n != 0 {
			bits |= 1 << i
		}
	}
	return bits
}

// seeds returns the seeds of an element.
func (c *Counts) seeds(element []byte) iter.Seq[crdt.Entry] {
	return func(yield func(crdt.Entry) bool) {
		for n := range c.seedAuthors {
			if e, known := c.entry(element, seedAuthor(n)); known && !e.Deleted && !yield(e) {
				return
			}
		}
	}
}

// seeded returns a bit for each counter of an element that has a seed.
func (c *Counts) seeded(element []byte) (counters uint16) {
	for seed := range c.seeds(element) {
		counters |= nonzero(numbers(seed.Value))
	}
	return counters
}

// sow raises the sums of an element, and leaves the shares of its other counters as they are.
func (c *Counts) sow(element []byte, raised []uint64, wall int64) {
	inUse := nonzero(c.Sum(element))
	seed := make([]uint64, c.counters)
	excess := c.totals(element, excessAuthor)
	for i, n := range raised {
		if inUse>>i&1 == 0 {
			seed[i] = n
		} else {
			excess[i] += n
		}
	}
	g := c.sumOf(element).generation
	write := func(a Author, totals []uint64, wall int64) {
		c.publish(crdt.Entry{Key: keyOf(element, a), Value: valueOf(totals), Version: inGeneration(g, c.stamp(element, a, wall))})
	}
	if nonzero(raised)&inUse != 0 {
		write(excessAuthor, excess, c.afterSeeds(element, wall))
	}
	if nonzero(seed) == 0 {
		return
	}
	// Members that sow at the same time choose the same key.
	n := 0
	for nonzero(c.totals(element, seedAuthor(n))) != 0 {
		n++
	}
	write(seedAuthor(n), seed, max(wall, c.Latest(element).Time.Wall+1))
}

// afterSeeds returns the earliest time from wall on at which no seed of an element clears an entry.
func (c *Counts) afterSeeds(element []byte, wall int64) int64 {
	for seed := range c.seeds(element) {
		wall = max(wall, seed.Version.Time.Wall+1)
	}
	return wall
}

// afterClearing returns e as the later seeds of its element leave it.
func (c *Counts) afterClearing(e crdt.Entry) crdt.Entry {
	if c.seedAuthors == 0 || len(e.Value) != countBytes*c.counters {
		return e
	}
	g, _ := e.Version.Time.Generation()
	var counters uint16
	for seed := range c.seeds(elementOf(e.Key)) {
		seedGeneration, _ := seed.Version.Time.Generation()
		isOther := authorOf(seed.Key) != authorOf(e.Key)
		if isOther && g <= seedGeneration && e.Version.Compare(seed.Version) < 0 {
			counters |= nonzero(numbers(seed.Value))
		}
	}
	return cleared(e, counters)
}

// cleared returns an entry with 0 in these counters. If that changes the entry, its version is the
// next one, so that all members make the same entry, and any later one of its author wins.
func cleared(e crdt.Entry, counters uint16) crdt.Entry {
	if counters == 0 {
		return e
	}
	totals := numbers(e.Value)
	was := e.Version
	author := authorOf(e.Key)
	_, named := was.Time.Generation()
	if named && author != baseAuthor && author != excessAuthor && !author.isSeed() {
		e.Version.Time = e.Version.Time.Amended()
	}
	if e.Version == was && nonzero(totals)&counters == 0 {
		return e
	}
	for i := range totals {
		if counters>>i&1 != 0 {
			totals[i] = 0
		}
	}
	e.Value = valueOf(totals)
	e.Version.Time.Wall++
	return e
}

// rewrite replaces each entry of an element by the result of change, if that is a later one.
func (c *Counts) rewrite(element []byte, send bool, change func(crdt.Entry) crdt.Entry) {
	for e := range c.entries(element) {
		e.Key = slices.Clone(e.Key)
		slot, won, _ := c.store(change(e))
		c.note(slot, won, send)
	}
}

// newlySeeded returns a bit for each counter that a received entry gives another seed. A store that
// began empty is only getting back what its member knew before.
func (c *Counts) newlySeeded(e crdt.Entry) (counters uint16) {
	fits := len(e.Key) == len(c.key) && len(e.Value) == countBytes*c.counters
	if !fits || !authorOf(e.Key).isSeed() || c.provenance.stateless {
		return 0
	}
	before := c.totals(elementOf(e.Key), authorOf(e.Key))
	for i, n := range numbers(e.Value) {
		if n != 0 && n != before[i] {
			counters |= 1 << i
		}
	}
	return counters
}

// clearOwn clears some counters in the shares of an element that this member has written.
func (c *Counts) clearOwn(element []byte, counters uint16) {
	c.rewrite(element, true, func(e crdt.Entry) crdt.Entry {
		author := authorOf(e.Key)
		if e.Version.Member != c.member || author == baseAuthor || author.isSeed() {
			return e
		}
		return cleared(e, counters)
	})
}

// isCleared reports whether a seed has cleared a share, which marks the share as amended.
func isCleared(share crdt.Entry) bool {
	return !share.Deleted && share.Version.Time.IsAmended()
}

// mayPredateSeeds reports whether the kernel's note about an element may be older than its seeds.
// After a loss of state, there may be no share to say so.
func (c *Counts) mayPredateSeeds(element []byte) bool {
	if c.seedAuthors == 0 || c.seeded(element) == 0 {
		return false
	}
	share, known := c.entry(element, c.author)
	return isCleared(share) || (!known && c.provenance.stateless)
}

// outdatedBySeeds returns a bit for each counter of an element whose note is older than its seed.
func (c *Counts) outdatedBySeeds(op *mapwatch.TallyOp, note *mapwatch.TallyMismatch) (counters uint16) {
	if note.Mark != op.Mark || !c.mayPredateSeeds(op.Key) {
		return 0
	}
	share, _ := c.entry(op.Key, c.author)
	for seed := range c.seeds(op.Key) {
		for i, n := range numbers(seed.Value) {
			lacksSeed := isCleared(share) || note.Others[i] < n
			if n != 0 && op.Own[i] == 0 && lacksSeed {
				counters |= 1 << i
			}
		}
	}
	return counters &^ note.Unnoted
}
