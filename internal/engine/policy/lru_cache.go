package policy

import (
	"cmp"
	"math"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/slots"
)

// An LRU map is a cache of the most recent entries. The rank of an entry is the number of entries that
// are newer. LRU.Maintain decides by rank, as a fraction of max_entries:
//
//	below 1/4   the entry is recent: if the kernel evicted it, the host is unfit to take over
//	below 9/10  if the kernel evicted it out of order, it is written again
//	from 1/2    if a program of this host uses the element, it gets a new version
//	from 3/2    if the kernel map lacks it, it is dropped from the store: see lru_drop.go
//
// The kernel evicts in the order of insertion, and that is not the order of the versions: anti-entropy
// brings entries in any order, and a new version of the same value is not written. An entry was evicted
// out of order if the kernel map has had more insertions since than there are newer entries.
//
// With Options.Timer, the agent looks up each element that it writes, to set its timer, and the
// kernel takes that lookup for a use. If each rewrite of an evicted entry led to further ones, they
// would displace all live connections. So on a host with entries of its own, a rewrite does not
// count as an insertion, and causes no further rewrites.
//
// HAZARD: a connection that has moved here counts as this host's own only after a scan has seen its
// use.
//
// A program's lookup leaves only one trace: the kernel spares the element. So an element counts as
// used once it has outlasted max_entries insertions, and the kernel has evicted one that was
// inserted clearly later.
//
// A version with a new time would win over writes that this member has not received yet. So while
// it may lack writes of an unreachable member (Peers.Unheard), the new version of a used element
// keeps its wall time, and only says that the entry is in use: see crdt.Timestamp.InUse.
//
// HAZARD: the kernel also spares elements that were used long ago, in up to half of the map. They get
// new versions, too. These win over a write that another host makes before a partition is noticed.

const (
	rankSamples = 4096 // how many entries are sampled to estimate the ranks of all
	// A ranking pass reads each slot of the store, so it runs only after enough changes to pay for
	// it. It runs at once when Cache.values exceeds both entries/entriesPerValue and
	// slots/slotsPerValue. In the call of LRU.Maintain that is made once a second, it is enough
	// that Cache.changes exceeds slots/slotsPerChange.
	entriesPerValue, slotsPerValue, slotsPerChange = 12, 256, 1024
	// These constants limit how often one version is written again after an eviction. Recent
	// entries get more attempts, so that they are written last and remain if the map cannot hold
	// all rewritten entries.
	rewrites, recentRewrites = 1, 3
	// A map still counts as large enough if it is smaller than that of another member by
	// 1/sizeTolerance of that size.
	sizeTolerance = 20
)

// Peers is what a Cache must know of the members that have the map, this one included.
type Peers struct {
	Filled  bool // this member has completed its initial sync, and knows the sizes of the others' maps
	Living  int
	Largest int  // max_entries of the largest map of a living member
	Awaited int  // max_entries of the largest map of a member that is expected back
	Unheard bool // a member is or was unreachable, and this member may still lack its writes from that time
}

// Cache ranks the entries of an LRU map, and knows in which order the kernel map got them.
type Cache struct {
	// Owns reports whether only the given member may drop its entries from the store, because it
	// alone knows whether its kernel map still has the elements. If Owns is nil, any member may
	// drop any entry.
	Owns func(member string) bool

	options  *Options
	store    *crdt.Store
	keys     *engine.Keys
	capacity *Capacity

	peers Peers

	positions slots.Column[position]
	rankedAt  slots.Column[int64] // rankedAt has the recency of the entries whose version only says that they are in use.

	insertions uint32      // insertions into the kernel map minus deletes; it wraps around
	evictedAt  uint32      // the value of position.at for the most recently written element that the kernel has evicted
	evictions  []crdt.Slot // the entries that were evicted since the last LRU.Maintain
	overfilled bool        // the latest takeover had more entries than the kernel map holds
	credit     int         // limits renewUsed: each new key adds 1, and each renewal costs 1 per living member

	times    []int64 // the recency of the sampled entries at the latest ranking pass, in ascending order
	newest   int64   // wall time: the time of the newest live entry
	entries  int     // how many live entries there were at the latest ranking pass
	foreign  int     // how many live entries had another member as their writer at the latest ranking pass
	unranked int     // how many new keys were inserted since the latest ranking pass
	values   int     // how many entries other than tombstones were merged since the latest ranking pass
	changes  int     // how many entries were merged or evicted since the latest ranking pass
	stale    bool    // a ranking pass is due, however few the changes are

	// SweptMissed is how many recent entries were still missing after the latest check of all
	// deadlines (conn.Restorer.Sweep), which rules out expired connections.
	SweptMissed int

	horizon int64 // wall time: members may have dropped entries up to this time, see Horizon
	dropped int64 // wall time: the time of the newest entry that was dropped, see DroppedUpTo
}

// position is a key's place in the order in which elements were inserted into the kernel map. The
// zero value means that the element was already there at the first scan, or that the kernel map has
// never had it.
type position struct {
	at       uint32 // Cache.insertions when the element was last written
	state    residence
	rewrites uint8 // how often the entry's version was written again after an eviction
	own      bool  // this member wrote the key's latest entry, not counting tombstones
}

// residence is the stage of an element's life in an LRU map.
type residence uint8

const (
	unwritten residence = iota
	written
	inUse    // the kernel has kept the element while it evicted newer ones, so programs must be looking it up
	evicted  // the kernel has evicted the element, and whether it is written again is still open
	staysOut // the element is not written again until its entry gets a new version
)

// recency returns a number that orders entries from old to new, as their versions do. A version
// that only marks its entry as in use has an old wall time, so it counts as the newest entry at the
// moment at which this member first ranks it.
//
// The entries that one host had before its agent ran share a version, so their keys decide, in the
// same way on all members. Their recency is negative.
func (c *Cache) recency(slot crdt.Slot, e crdt.Entry) int64 {
	if e.Version.Time.IsInUse() {
		at := c.rankedAt.Edit(slot)
		*at = cmp.Or(*at, c.newest)
		return *at
	}
	if start, found := e.Version.Time.FoundAt(); found {
		return -start/1e9*crdt.Buckets - int64(crdt.BucketOf(e.Key)) - 1
	}
	return e.Version.Time.Wall
}

// position returns the place of a key in the order of insertion, for the caller to change.
func (c *Cache) position(slot crdt.Slot) *position { return c.positions.Edit(slot) }

func (c *Cache) freed(slot crdt.Slot) {
	c.positions.Reset(slot)
	c.rankedAt.Reset(slot)
}

// SetPeers replaces what is known of the members.
func (c *Cache) SetPeers(p Peers) {
	if p != c.peers {
		c.peers = p
		c.stale = true
	}
}

// changed notes that the store has the new entry e. It counts the change towards the next ranking
// pass, and updates the key's position. own means that this member wrote e.
func (c *Cache) changed(slot crdt.Slot, e crdt.Entry, own bool) {
	c.changes++
	switch {
	case e.IsDrop():
		c.noteDrop(e)
	case e.Deleted:
		c.Vacated(slot)
	default:
		c.values++
		c.noteValue(slot, e, own)
	}
}

// Vacated removes a deleted element from the order of insertion.
func (c *Cache) Vacated(slot crdt.Slot) {
	p := c.position(slot)
	// The delete frees the element's space, so its insertion has brought no other element closer to
	// eviction.
	if p.state == written || p.state == inUse {
		c.insertions--
	}
	*p = position{}
}

// noteValue notes that the store has the new live entry e. It resets the key's count of rewrites
// after evictions, and forgets the time that recency has assigned to the previous entry.
func (c *Cache) noteValue(slot crdt.Slot, e crdt.Entry, own bool) {
	p := c.position(slot)
	p.rewrites = 0
	p.own = own
	c.newest = max(c.newest, e.Version.Time.Wall)
	c.rankedAt.Reset(slot)
}

// wrote moves an element to the front of the order of insertion, because a program or the agent has
// written it.
func (c *Cache) wrote(slot crdt.Slot, content engine.Content) {
	if !c.capacity.lru || !content.Present {
		return
	}
	p := c.position(slot)
	if p.state == unwritten {
		c.unranked++
		c.credit = min(c.credit+1, c.capacity.limit*max(c.peers.Living, 1))
	}
	displacesOwn := p.rewrites > 0 && c.options.AdoptsTimers() && c.foreign < c.entries
	if p.state != written && p.state != inUse && !displacesOwn {
		c.insertions++
	}
	p.at = c.insertions
	p.state = written
}

// evicted notes that the kernel evicted an element.
func (c *Cache) evicted(slot crdt.Slot) {
	c.changes++
	c.left(slot)
	if !c.options.Apart {
		c.evictions = append(c.evictions, slot)
	}
}

// left notes that an element is gone from an LRU map, probably by eviction. A standby cannot tell
// an eviction from a delete.
func (c *Cache) left(slot crdt.Slot) {
	if !c.capacity.lru {
		return
	}
	p := c.position(slot)
	if p.state == written && int32(p.at-c.evictedAt) > 0 {
		c.evictedAt = p.at
	}
	p.state = evicted
}

// since returns a lower bound of how many elements the kernel map has gained since the element at p
// was written.
func (c *Cache) since(p *position) int { return int(int32(c.insertions - p.at)) }

// pushedOut reports whether a missing element was probably evicted by the latest takeover, which
// wrote more entries than the map holds.
func (c *Cache) pushedOut(slot crdt.Slot) bool {
	return c.overfilled && c.since(c.position(slot)) >= c.capacity.limit-c.capacity.limit/10
}

// uses reports whether programs of this host use an element that the kernel map has.
func (c *Cache) uses(slot crdt.Slot) bool {
	p := c.position(slot)
	later := c.capacity.limit / 8
	// The kernel adds a CPU's latest elements to its LRU list only when that CPU inserts more. Such
	// elements can outlast newer ones without being used, so the margin (the variable later) is
	// widened to allow for them.
	if c.capacity.evictsFrom > 0 {
		later = max(later, min(3*(c.capacity.limit-c.capacity.evictsFrom), c.capacity.limit))
	}
	if c.since(p) >= c.capacity.limit && int(int32(c.evictedAt-p.at)) > later {
		p.state = inUse
	}
	return p.state == inUse
}

// sample records the recency of about rankSamples entries, or of all entries in a small store.
func (c *Cache) sample() {
	c.entries, _ = c.store.Len()
	c.times = c.sampleBy(c.times[:0], c.recency)
	c.unranked = 0
	c.values = 0
	c.changes = 0
	c.stale = false
}

// sampleBy appends the sample's recencies by the given measure to the empty times, in ascending order.
func (c *Cache) sampleBy(times []int64, recency func(crdt.Slot, crdt.Entry) int64) []int64 {
	// The step is odd, because the two entries of a connection often have adjacent slots. An even
	// step would sample only one kind.
	step := crdt.Slot(c.entries/rankSamples) | 1
	for slot := crdt.Slot(0); slot < c.store.Slots(); slot += step {
		if e, known := c.store.At(slot); known && !e.Deleted {
			times = append(times, recency(slot, e))
		}
	}
	slices.Sort(times)
	return times
}

// cut returns the recency of the entry that had the given rank at the latest ranking pass, or
// math.MinInt64 if there were fewer entries.
func (c *Cache) cut(rank int) int64 { return c.cutIn(c.times, rank) }

// cutIn is cut for a result of sampleBy.
func (c *Cache) cutIn(times []int64, rank int) int64 {
	if rank >= c.entries || len(times) == 0 {
		return math.MinInt64
	}
	return times[len(times)-1-rank*len(times)/c.entries]
}

// line divides the entries into newer and older ones at some rank. The entries that one scan finds
// share a recency, so a line can pass through them. Their keys then decide, in the same way on all
// members.
type line struct {
	recency int64
	buckets int // breaks ties: an entry with exactly this recency counts as older if crdt.BucketOf(key) < buckets
}

// lineAt returns the line that separates the newest rank entries from all older ones, as of the
// latest ranking pass.
func (c *Cache) lineAt(rank int) line { return c.lineIn(c.times, rank) }

// lineIn is lineAt for a result of sampleBy.
func (c *Cache) lineIn(times []int64, rank int) line {
	cut := c.cutIn(times, rank)
	if cut == math.MinInt64 {
		return line{recency: cut}
	}
	first, _ := slices.BinarySearch(times, cut)
	end, _ := slices.BinarySearch(times, cut+1)
	behind := len(times) - rank*len(times)/c.entries - first
	return line{cut, crdt.Buckets * behind / (end - first)}
}

// passed reports whether e, the entry in a slot, is on the older side of the line l.
func (c *Cache) passed(l line, slot crdt.Slot, e crdt.Entry) bool {
	return l.follows(c.recency(slot, e), e.Key)
}

// follows reports whether an entry with the given recency and key is on the older side of the line.
func (l line) follows(recency int64, key []byte) bool {
	return recency < l.recency || (recency == l.recency && crdt.BucketOf(key) < l.buckets)
}

// rank estimates how many other entries are at least as new as an entry with the given recency.
func (c *Cache) rank(recency int64) int {
	older, _ := slices.BinarySearch(c.times, recency)
	if older == len(c.times) {
		return c.unranked
	}
	return (len(c.times)-older-1)*c.entries/len(c.times) + c.unranked
}

// outOfOrder reports whether the kernel has evicted an entry of the given rank only because older
// entries were inserted after it. Without records, a delete can look like an eviction, and must not be
// undone. So the element must have been there for some time, and the map must still be well filled.
func (c *Cache) outOfOrder(p *position, rank int) bool {
	since := c.since(p)
	return since > rank+c.capacity.limit/16 && since >= c.capacity.limit/4 && c.capacity.Elements() >= c.capacity.evictsFrom/2
}

// isRecent reports whether an entry with the given recency is so new that the kernel map must have
// it. Elements that no program has used yet can occupy only half of an LRU map, minus the free
// elements that the CPUs keep in reserve.
func (c *Cache) isRecent(recency int64) bool {
	recent := c.capacity.limit / 4
	if c.capacity.evictsFrom > 0 {
		recent = min(recent, c.capacity.evictsFrom/2)
	}
	cut := c.cut(max(recent, 1))
	return cut == math.MinInt64 || recency > max(cut, 0) // Pre-existing entries are never recent, because nobody knows when they were used.
}

// Demand returns how many entries the kernel map must hold if another member's map has the given
// size. A slightly smaller map is accepted: programs size their maps by the host's memory, which
// differs a little between equal hosts. That difference matters less than the kernel's inexact
// order of eviction.
func (c *Cache) Demand(size int) int {
	if size-size/sizeTolerance <= c.capacity.limit {
		return min(size, c.capacity.limit)
	}
	return size
}

// Missing returns how many recent entries the kernel has evicted. excess is how many entries of the
// largest map of another member do not fit here. They exceed either the size of this kernel map, or
// the part of it that the agent's writes can fill.
func (c *Cache) Missing() (recent, excess int) {
	if !c.capacity.lru || c.options.Apart {
		return 0, c.FallbackExcess()
	}
	entries, _ := c.store.Len()
	excess = max(0, min(entries, c.Demand(c.peers.Largest))-c.capacity.limit)
	// The agent can fill only a part of the map, such as the list of one CPU. This host's programs
	// can fill the rest, so only other members' entries must fit into that part.
	if c.capacity.writable < c.capacity.limit {
		unwritten := c.keys.Len() - c.keys.CountClass(engine.Evicted) - c.keys.CountClass(engine.Refused) // entries with no write attempt yet, as on a standby host
		excess = max(excess, min(unwritten, c.peers.Largest)-c.capacity.writable,
			min(min(c.foreign, c.peers.Largest)-c.capacity.writable, lost(c.keys)))
	}
	// When a program deletes expired connections from a full map, a scan mistakes the deletes for
	// evictions. So the result is capped at the number of entries that were still missing after the
	// latest check for expired connections.
	if c.options.Deadlines {
		return min(c.keys.Count(Missed), c.SweptMissed), excess
	}
	return c.keys.Count(Missed), excess
}

// IsOld reports whether the kernel map lacks e, the entry in a slot, and e is so old that a
// failover does not need it.
func (c *Cache) IsOld(slot crdt.Slot, e crdt.Entry) bool {
	if !c.capacity.lru || c.keys.Base(slot) != engine.Absent {
		return false
	}
	if c.options.Apart {
		return c.passed(c.lineAt(c.fallbackNeeds()), slot, e)
	}
	_, excess := c.Missing()
	if c.passed(c.lineAt(c.Demand(c.Capacity())), slot, e) {
		return true
	}
	return excess == 0 && c.keys.Is(slot, engine.Evicted) && c.keys.Reason(slot) != Missed
}

// MayEvict reports whether an eviction of e, the entry in a slot, is expected and would be no loss: the
// kernel map is full, and e is not among the recent entries that the map must have (see isRecent). The
// result is false with Options.Apart, or if the map is too small for another member's entries (see
// Missing). Unlike IsOld, MayEvict does not require the element to be missing.
func (c *Cache) MayEvict(slot crdt.Slot, e crdt.Entry) bool {
	_, excess := c.Missing()
	if c.options.Apart || excess != 0 {
		return false
	}
	full := c.hasOverflowed() && !c.capacity.EvictsNothing(c.capacity.MostElements())
	return full && !c.isRecent(c.recency(slot, e))
}

// Due reports whether LRU.Maintain has work that cannot wait for the call that is made once a second.
func (c *Cache) Due() bool { return len(c.evictions) > 0 || c.RankingDue() }

// RankingDue reports whether so many entries have changed that the next LRU.Maintain ranks the
// whole store again.
func (c *Cache) RankingDue() bool {
	entries, _ := c.store.Len()
	return (c.stale || c.values > max(entries/entriesPerValue, int(c.store.Slots())/slotsPerValue)) && c.hasOverflowed()
}

// hasOverflowed reports whether the kernel map is too small for all entries. Until then, ranks do
// not matter.
func (c *Cache) hasOverflowed() bool {
	entries, _ := c.store.Len()
	return c.capacity.Evicts() && (c.keys.CountClass(engine.Evicted) > 0 || entries > c.capacity.limit)
}

// Maintain keeps the most recent entries of an LRU map in the kernel map, and drops old entries to
// limit the size of the store. Call it whenever Cache.Due is true, and once a second with thorough
// set. It reads the whole store only in a thorough call, or after many changes.
func (l *LRU) Maintain(thorough bool, now int64) {
	m := l.m
	c := &l.Cache
	if !m.Capacity.Evicts() || m.Closed || m.Phase != Running {
		return
	}
	manyChanges := c.changes > int(m.Store.Slots())/slotsPerChange
	missedMayHaveAged := c.changes > 0 && m.Keys.Count(Missed) > 0
	worthRanking := thorough && (manyChanges || missedMayHaveAged)
	if c.RankingDue() || (worthRanking && c.hasOverflowed()) {
		l.rankAll(now)
	}
	for _, slot := range c.evictions {
		if e, known := m.Store.At(slot); known && !e.Deleted && m.Keys.Is(slot, engine.Evicted) {
			l.reviewEvicted(slot, e, now)
		}
	}
	c.evictions = c.evictions[:0]
}

// rankAll is the ranking pass: it ranks all entries, and renews, drops or rewrites each as its rank
// demands.
func (l *LRU) rankAll(now int64) {
	m := l.m
	c := &l.Cache
	c.sample()
	if cut := c.cut(m.Capacity.limit); cut != math.MinInt64 {
		c.horizon = max(c.horizon, cut, 1)
	}
	surplus := l.surplus()
	renewFrom := c.cut(m.Capacity.limit / 2)
	drops := 0
	var used []crdt.Slot
	c.foreign = 0
	for slot := range m.Store.Slots() {
		e, known := m.Store.At(slot)
		if known && !e.Deleted && e.Version.Member != m.Member {
			c.foreign++
		}
		switch {
		case !known:
		case m.Keys.Reason(slot) == Retained || l.isAging(slot, &e, renewFrom):
			if c.uses(slot) && l.isCounting(e.Key, renewFrom) && l.mayRenew(slot, e) {
				used = append(used, slot)
			}
		case e.Deleted:
		case surplus(slot, e):
			drops++
			if drops <= DropLimit {
				l.Drop(e, now)
			}
		case m.Keys.Is(slot, engine.Evicted) && !m.Options.Apart:
			l.reviewEvicted(slot, e, now)
		}
	}
	c.stale = drops > DropLimit
	l.renewUsed(used, now)
}

// isAging reports whether the kernel map has the live entry e of a slot, and its recency is at most
// renewFrom.
func (l *LRU) isAging(slot crdt.Slot, e *crdt.Entry, renewFrom int64) bool {
	return !e.Deleted && !l.m.Keys.Waits(slot) && l.Cache.recency(slot, *e) <= renewFrom
}

// isCounting reports whether programs have counted in an element after the wall time since. It is true
// in a map without sums. With sums, the kernel takes each exchange of the agent for a use, so an
// element can outlast newer ones although no packet has used it.
func (l *LRU) isCounting(key []byte, since int64) bool {
	return l.Counted == nil || l.Counted(key).Time.Wall > since
}

// reviewEvicted decides whether an evicted entry is written again, counts as missing, or is too old
// to matter.
func (l *LRU) reviewEvicted(slot crdt.Slot, e crdt.Entry, now int64) {
	m := l.m
	c := &l.Cache
	p := c.position(slot)
	leftOut := p.state == staysOut && m.Keys.Reason(slot) != Missed
	if leftOut || m.Keys.Reason(slot) == Lapsed {
		return // An entry that was left out does not become recent again when newer entries are deleted.
	}
	recency := c.recency(slot, e)
	recent := c.isRecent(recency)
	// Before the initial sync is done, the store lacks newer entries, so each entry would seem more
	// recent than it is.
	if p.state != staysOut && c.peers.Filled && !m.Options.SendOnly {
		rank := c.rank(recency)
		limit := m.Capacity.limit
		fits := rank < limit-limit/10
		retriesRecent := recent && p.rewrites < recentRewrites
		wanted := retriesRecent || (fits && p.rewrites < rewrites)
		if wanted && !e.Version.Time.IsFound() && c.outOfOrder(p, rank) {
			p.rewrites++
			m.Keys.Release(slot, engine.Evicted)
			m.Unsettled.Add(e.Key, now) // a lookup comes first: a program may have inserted the key since
			m.Postpone(slot)
			return
		}
		p.state = staysOut
	}
	if recent {
		m.Keys.SetReason(slot, Missed)
	} else {
		m.Keys.SetReason(slot, engine.Evicted)
	}
}

// mayRenew reports whether an element may get a new version only because it is in use here. If only the
// owner may delete an entry, this member renews only its own entries, because a new version would make
// it the owner. In a map where the age of entries matters (Options.ages), a version already shows the
// last use. There, this member renews only its own entries that were dropped from the store.
func (l *LRU) mayRenew(slot crdt.Slot, e crdt.Entry) bool {
	m := l.m
	own := e.Version.Member == m.Member || (e.Deleted && l.Cache.position(slot).own)
	switch {
	case m.Options.Updates != FateSpread || m.Standby.Idle() || m.Unsettled.Find(e.Key) != nil:
		return false
	// The entry was dropped from the store. Restoring it would give it a new time, which could win
	// over a write that this member has not received.
	case e.Deleted && l.Cache.peers.Unheard:
		return false
	case m.Options.Ages():
		return own && e.Deleted
	}
	return own || m.Options.Deletes != FateOwn
}

// renewUsed gives new versions to old entries whose elements are in use here, the oldest first.
// Other members then write these entries again, which evicts further entries. To end this chain
// reaction, all members together renew at most one entry for each new key.
func (l *LRU) renewUsed(slots []crdt.Slot, now int64) {
	m := l.m
	c := &l.Cache
	price := max(c.peers.Living, 1)
	// A renewed entry gets the time of a fairly new entry, not the present time, so that another
	// member's write that has not arrived yet still wins.
	wall := c.cut(m.Capacity.limit / 16)
	if wall <= 0 || c.credit < price {
		return
	}
	c.sortByRecency(slots)
	for _, slot := range slots[:min(len(slots), c.credit/price, DropLimit)] {
		c.credit -= price
		e, _ := m.Store.At(slot)
		switch {
		case e.Deleted:
			l.UndoDrop(slot, e.Key, now)
		case c.peers.Unheard:
			// The renewal keeps the entry's time, so that it wins over no write on the other side
			// of a partition.
			m.Renew(slot, e, crdt.Version{Time: e.Version.Time.InUse(), Member: m.Member}, now)
		default:
			m.Renew(slot, e, m.Stamps.Version(wall, e.Version.Time), now)
		}
	}
}

// OrderFill sorts the entries that a takeover writes. If not all fit, an LRU map retains the last ones.
func (c *Cache) OrderFill(slots []crdt.Slot) {
	if c.capacity.lru {
		c.sortByRecency(slots)
		c.overfilled = c.capacity.Elements() > c.capacity.limit
	}
}

// sortByRecency puts the slots of the most recent entries last.
func (c *Cache) sortByRecency(slots []crdt.Slot) {
	type ranked struct {
		recency int64
		slot    crdt.Slot
	}
	all := make([]ranked, len(slots))
	for i, slot := range slots {
		e, _ := c.store.At(slot)
		all[i] = ranked{c.recency(slot, e), slot}
	}
	slices.SortFunc(all, func(a, b ranked) int { return cmp.Or(cmp.Compare(a.recency, b.recency), cmp.Compare(a.slot, b.slot)) })
	for i := range all {
		slots[i] = all[i].slot
	}
}
