package node

import (
	"iter"
	"slices"

	"github.com/mapgossip/mapgossip/internal/counter"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/hostmap/scan"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// Scans find the elements whose counters differ from their sums. A change scan passes only what has
// changed since its previous read, and that is not enough if the sum has changed meanwhile. For
// example, a counter is 0, the agent adds another host's 5, and a program resets it: the element is
// as it was, and yet differs from its sum. So the next change scan also gets the recounts.
//
// HAZARD: in a map with a direction, a counter changes after a scan has read it, and a program then
// restores the number that was read. Only the counter's next change or a full scan shows that.

// leastRecountBytes is how many bytes of recounts even a small map may have.
const leastRecountBytes = 1 << 20

// recounts are the elements whose sums may differ from what the latest change scan has read.
type recounts struct {
	keys []byte // keys are in host form, and lie end to end.
	all  bool   // keys has grown so large that a read of all elements is cheaper.
}

// recount adds an element to the recounts.
func (c *counts) recount(element []byte) {
	r, t := &c.recounts, c.of.Translation()
	if r.all || t == nil {
		return
	}
	r.keys = t.AppendHostKey(r.keys, element)
	if len(r.keys) > max(leastRecountBytes, int(c.sums.Store.Slots())*len(element)) {
		*r = recounts{all: true}
	}
}

// postpone implements counter.Counts.Postpones.
func (c *counts) postpone(element []byte) bool {
	c.recount(element)
	return true
}

// countScan is the part of one scan that compares counters with their sums.
type countScan struct {
	x       *countsFeature
	c       *counts
	kernel  *hostmap.Translated
	how     counter.Counting
	kind    feature.CountingScan
	judges  bool                // The scan is the last one for which the Provenance of the numbers matters.
	recount []byte              // recount has the keys of the recounts that this scan has taken.
	seen    map[string]struct{} // seen has the elements of an array that the scan has passed.
	key     []byte              // key is memory for sharedKey.

	// These fields say how far done has come.
	keysPassed int // nextKeys has returned this many bytes.
	zeros      counter.Walk
	deferred   counter.Walk
}

// beginScan implements detect.Config.Counting.
func (x *countsFeature) beginScan(m *feature.Map, kind feature.CountingScan) feature.CountHooks {
	c := x.maps.counts[m]
	x.startWindows(c)
	s := &countScan{x: x, c: c, kernel: m.Translation(), how: x.counting(c), kind: kind}
	// The entries that earlier scans could bring have come, unless lookups are still pending.
	if m.State.Unsettled.Len() == 0 || len(c.awaitedNew) > m.Shape.MaxEntries {
		c.awaitedNew = nil
	}
	if m.Shape.IsArray() {
		s.seen = make(map[string]struct{})
	}
	s.judges = s.how.Synced && c.sums.Provenance() != nil
	hooks := feature.CountHooks{Whole: s.judges, Read: s.read, Done: s.done}
	if kind.Changes {
		s.recount = c.recounts.keys
		hooks.Recounts = c.recounts.keys
		hooks.All = c.recounts.all || s.judges
		c.recounts = recounts{keys: make([]byte, 0, len(s.recount))}
	}
	return hooks
}

// sharedKey returns the shared form of a key, which is valid until the next call. known is false if
// the key means nothing on other hosts.
func (s *countScan) sharedKey(key []byte) (shared []byte, known bool) {
	s.key, known = s.kernel.AppendSharedKey(s.key[:0], key)
	return s.key, known
}

// differs reports whether element i of a chunk needs an exchange. key is its key in shared form.
func (s *countScan) differs(chunk *scan.Chunk, i int, key []byte) bool {
	postponed := s.c.sums.IsPostponed(key)
	if w := s.kernel.Windows(); w != nil {
		return !w.Has(chunk.Key(i), chunk.Value(i)) || postponed
	}
	want := s.c.sums.Sum(key)
	if s.how.SendOnly {
		want = s.c.sums.OwnShare(key)
	}
	if !postponed && s.kernel.HasSum(chunk.Value(i), want) {
		return false
	}
	// The next change scan passes the element again once its entry has changed or was written.
	return !s.c.sums.AwaitsEntry(key, &s.how)
}

// read exchanges those elements of a chunk whose counters differ from their sums.
func (s *countScan) read(chunk scan.Chunk) {
	c := s.c
	s.x.exchange(c, c.recount) // Only the chunk's elements may be in the exchange below.
	var differing []int
	element := func(i int) []byte {
		key, _ := s.sharedKey(chunk.Key(i))
		return key
	}
	for i := range c.sums.Prefetched(chunk.Len, element) {
		key, known := s.sharedKey(chunk.Key(i))
		if known && s.differs(&chunk, i, key) {
			c.sums.Read(key)
			differing = append(differing, i)
		} else if known && s.kind.Awaited && c.sums.AwaitsEntry(key, &s.how) {
			c.awaitNew(key)
		}
		if s.seen != nil {
			s.seen[string(key)] = struct{}{}
		}
	}
	s.x.exchange(c, func([]byte) {})
	// With a direction, an exchange may leave a counter different. Until the sums are known, the
	// elements stay queued, and become recounts with their exchange.
	if s.how.SendOnly || s.how.ReceiveOnly || !s.x.hasWholeSums(c) {
		return
	}
	for _, i := range differing {
		key := element(i)
		// Change scans do not know what a full scan has read.
		isSettled := s.kind.Changes && !s.differs(&chunk, i, key)
		if !isSettled && !c.sums.Waits(key) {
			c.recount(key)
		}
	}
}

// done implements feature.CountHooks.Done.
func (s *countScan) done(read feature.CountsRead) (finished bool) {
	c := s.c
	if s.judges && c.missingSums() > 0 && s.x.hasWholeSums(c) {
		// A copy that had its first exchange after the end of the Provenance would count twice.
		s.x.step(c)
		return false
	}
	finished = true
	if s.seen != nil {
		finished = s.readZeros(read)
	} else if s.how.LocalDeletes {
		finished = s.touchDeleted(read.Gone)
	}
	if finished {
		c.sums.ReadDeferred(&s.deferred)
		finished = s.deferred.Done
	}
	if finished {
		c.sums.EndOrphans(&s.how)
	}
	s.x.exchange(c, c.recount)
	if finished && s.judges {
		c.sums.SetProvenance(nil)
	}
	return finished
}

// nextKeys returns the part of some keys that the present call of done handles.
func (s *countScan) nextKeys(keys []byte) (part iter.Seq[[]byte], isLast bool) {
	keyBytes := s.kernel.Shape().KeyBytes
	from := s.keysPassed
	s.keysPassed = min(from+counter.WalkStep*keyBytes, len(keys))
	return slices.Chunk(keys[from:s.keysPassed], keyBytes), s.keysPassed == len(keys)
}

// touchDeleted queues the elements that programs have deleted on this host only. The exchange removes
// their notes, so that all of the next element with the same key counts.
func (s *countScan) touchDeleted(keys []byte) (finished bool) {
	part, finished := s.nextKeys(keys)
	for key := range part {
		if element, known := s.sharedKey(key); known {
			s.c.sums.Touch(element)
		}
	}
	return finished
}

// readZeros queues the elements of an array that have counts, and that the scan has left out because
// they are all zeros. The keys of an array are the same in both forms.
func (s *countScan) readZeros(read feature.CountsRead) (finished bool) {
	check := func(element []byte) {
		_, seen := s.seen[string(element)]
		hasCounts := slices.ContainsFunc(s.c.sums.Sum(element), func(n uint64) bool { return n != 0 })
		switch {
		case seen || !hasCounts:
		case read.Took(element):
			s.c.sums.Read(element)
		default:
			s.c.recount(element)
		}
	}
	if read.All {
		for element := range s.c.sums.NextElements(&s.zeros) {
			check(element)
		}
		return s.zeros.Done
	}
	if s.keysPassed == 0 {
		s.recount = slices.Concat(read.Gone, s.recount)
	}
	part, finished := s.nextKeys(s.recount)
	for element := range part {
		check(element)
	}
	return finished
}

// awaitNew makes readAwaited read a new element of an LRU map.
func (c *counts) awaitNew(element []byte) {
	if c.awaitedNew == nil {
		c.awaitedNew = make(map[string]struct{})
	}
	c.awaitedNew[string(element)] = struct{}{}
}

// readAwaited queues the new elements that a caller waits for, as soon as they get their entries.
// That caller waits for the lookups that make the entries, but not for another scan.
func (c *counts) readAwaited(r reconcile.Ready) {
	if len(c.awaitedNew) == 0 {
		return
	}
	for _, slot := range r.Save {
		e, known := c.of.State.Store.At(slot)
		_, awaited := c.awaitedNew[string(e.Key)]
		if known && awaited && !e.Deleted {
			delete(c.awaitedNew, string(e.Key))
			c.sums.Read(e.Key)
		}
	}
}
