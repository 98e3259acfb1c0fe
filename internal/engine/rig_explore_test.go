package engine_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"math"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/maptest"
)

// This file has the model checker: its states (world), their transitions (step), and the hash that recognises a visited state.

// An exploration runs the Map's own code through every interleaving of local writes, their records, remote entries, the agent's
// writes, lookups and a scan. A record is submitted after its write, so records arrive in any order, and one may be lost. Remote
// entries have old, present or future timestamps. Once all is quiet and a last scan has run, kernel and store must be equal, and
// no local write may have lost to one that had ended before it began. At no moment may a remote value have been stamped as a
// local one.
//
// Time is an order and nothing else: any step may take a microsecond or a year.

// All states of an exploration share one Map, in which each state has a key of its own. That makes a state cheap to copy,
// although the store is the real one.

// story describes the events that one exploration interleaves.
type story struct {
	name    string
	writes  []engine.Content // one content for each writer; the writers begin in this order, on separate CPUs
	lost    int              // the writer whose record is lost; -1: none
	remotes []remoteWrite
	scans   int  // how many scans may run between the other events
	base    bool // a remote entry was applied long ago
	refusal bool // the kernel may refuse one write
	touched bool // records name the key without its value
	fields  bool // the second byte of a value is not replicated, see policy.Fields
	options policy.Options
	standby bool // the map starts on standby, until the step "take over"
	copies  bool // odd writers write to a second copy of the key, see policy/copies.go
	// evicts is the index of the write that is an eviction, or 0 for none. An index beyond the last write gives an LRU map that
	// evicts nothing.
	evicts int
	roomy  bool // the map could evict, but has too few elements for that
	late   bool // a lookup precedes the write of each remote entry that replaces an element, see receive.go
}

// shape returns the shape of the story's kernel map.
func (s *story) shape() mapwatch.Shape {
	shape := mapwatch.Shape{Type: mapwatch.TypeHash, KeyBytes: 8, ValueBytes: 2}
	if s.evicts != 0 || s.options.Apart || s.roomy {
		shape.Type = mapwatch.TypeLRUHash
	}
	if s.roomy {
		shape.EvictsFrom = math.MaxInt
	}
	return shape
}

// same reports whether two contents are the same for this host.
func (s *story) same(a, b engine.Content) bool {
	if s.fields && a.Present && b.Present {
		return a.Value[0] == b.Value[0]
	}
	return a.Equal(b)
}

type remoteWrite struct {
	Content engine.Content
	time    string // "old", "now" or "ahead"
}

// world is one state of a story.
type world struct {
	story  *story
	now    int64
	kernel engine.Content
	second engine.Content // with story.copies: the second copy
	apart  engine.Content // with Options.Apart: what the fallback map holds
	wrote  int            // how many writers have written
	// open lists the writers that have done only one of their two steps: the write and its record. See story.announces.
	open      []int
	ring      []int   // writers whose record waits in the ring buffer
	begun     []int64 // when each writer began
	times     []int64 // when each record was captured
	ended     []int64 // when each writer was done
	watermark int64   // the value of Unsettled.watermark in this world
	remotes   []int   // the remote entries that are not delivered yet
	scans     int
	ops       []mapwatch.Op // a write of the agent that is in progress
	start     int64
	written   int     // how many kernel maps have received the write in ops
	spared    [2]bool // with story.copies: the write in ops leaves this copy alone
	refused   bool
	standby   policy.Standby // the value of Map.Standby in this world
	took      int64          // when the standby ended; 0: not yet
	filling   bool           // Conns.Fill is still to come
	held      bool           // the key's entry was unwritten at the takeover, so Conns.Fill gets its slot
	m         *reconcile.Map
	keys      *uint64 // how many keys of the shared Map are taken
	key       string  // the key of this world
	parent    *world
	by        string // the step that led here
}

func value(s string) engine.Content { return engine.Element([]byte(s)) }

func (s *story) begin() *world {
	n := len(s.writes)
	w := &world{story: s, now: int64(time.Hour), begun: make([]int64, n), times: make([]int64, n), ended: make([]int64, n), scans: s.scans}
	for i := range s.remotes {
		w.remotes = append(w.remotes, i)
	}
	w.m = reconcile.New(s.shape(), s.options, "self", crdt.NewClock(time.Hour), maphash.MakeSeed())
	if s.fields {
		w.m.SetFields(policy.Fields{Normal: func(dst, value []byte) []byte { return append(dst, value[0]) }})
	}
	w.keys = new(uint64)
	w.key = w.newKey()
	if s.base {
		w.deliver(w.entry(value("b0"), w.now))
		for w.ops != nil {
			w.apply()
		}
		w.now += int64(time.Minute)
	}
	if s.late {
		w.m.SetLastRead(math.MaxInt64)
	}
	if s.standby {
		w.m.NoValues = s.touched
		w.m.StandBy(w.now, w.now)
		w.now++
	}
	w.standby = w.m.Standby
	return w
}

func (w *world) newKey() string {
	*w.keys++
	return string(binary.BigEndian.AppendUint64(nil, *w.keys))
}

// entry returns an entry that another member has made for this world's key.
func (w *world) entry(c engine.Content, wall int64) crdt.Entry {
	return crdt.Entry{Key: []byte(w.key), Value: c.Value, Deleted: !c.Present,
		Version: crdt.Version{Time: crdt.Timestamp{Wall: wall}, Member: "other"}}
}

// then copies the world and takes a step in the copy.
func (w *world) then(next step) (*world, error) {
	c := *w
	c.parent, c.by = w, next.name
	c.open, c.ring, c.remotes = slices.Clone(w.open), slices.Clone(w.ring), slices.Clone(w.remotes)
	c.begun, c.times, c.ended = slices.Clone(w.begun), slices.Clone(w.times), slices.Clone(w.ended)
	c.key = c.newKey()
	if e, ok := w.m.Store.Get([]byte(w.key)); ok {
		e.Key = []byte(c.key)
		if _, _, err := w.m.Store.Merge(e); err != nil {
			return nil, err
		}
	}
	if slot, ok := w.slot(); ok {
		own, _ := c.slot()
		w.m.Keys.Copy(slot, own)
		if all := w.levellings(); all.Len() > 0 {
			all.SetMapIndex(reflect.ValueOf(own), all.MapIndex(reflect.ValueOf(slot)))
		}
	}
	if u := w.unsettled(); u != nil {
		w.m.Unsettled.Copy(u, c.key)
	}
	if w.ops != nil {
		c.ops = slices.Clone(w.ops)
		c.ops[0].Key = []byte(c.key)
	}
	c.now++
	c.m.Unsettled.SetWatermark(c.watermark)
	c.m.Standby = c.standby
	if err := next.do(&c); err != nil {
		return nil, fmt.Errorf("%w after: %s", err, c.trace())
	}
	c.standby = c.m.Standby
	return &c, nil
}

// slot returns the slot of this world's key, and whether the store knows the key.
func (w *world) slot() (crdt.Slot, bool) { return w.m.Store.Find([]byte(w.key)) }

// waits reports whether the entry of this world's key still has to be written to the kernel map.
func (w *world) waits() bool {
	slot, known := w.slot()
	return known && w.m.Keys.IsPending(slot)
}

// evicted reports whether the Map knows that the kernel evicted the key.
func (w *world) evicted() bool {
	slot, known := w.slot()
	return known && w.m.Keys.Is(slot, engine.Evicted)
}

// unsettled returns this world's key, or nil if it is settled.
func (w *world) unsettled() *engine.UnsettledKey { return w.m.Unsettled.Find([]byte(w.key)) }

// levellings returns what the policy for copies notes about each slot.
func (w *world) levellings() reflect.Value {
	return engine.Unlock(reflect.ValueOf(w.m.Map).Elem().FieldByName("cpus").FieldByName("levellings"))
}

// fieldOf returns an unexported field of a Standby.
func fieldOf(s *policy.Standby, name string) reflect.Value {
	return engine.Unlock(reflect.ValueOf(s).Elem().FieldByName(name))
}

// trace returns the steps that led to this world.
func (w *world) trace() string {
	var steps []string
	for ; w.parent != nil; w = w.parent {
		steps = append(steps, w.by)
	}
	slices.Reverse(steps)
	return strings.Join(steps, ", ")
}

// deliver merges a remote entry and starts to apply it.
func (w *world) deliver(e crdt.Entry) {
	if err := w.m.Stamps.Clock.Observe(e.Version.Time, w.now); err != nil {
		panic(err)
	}
	if _, _, err := w.m.Receive(&e, "other", false, w.now); err != nil {
		panic(err)
	}
	w.confirm()
	w.due()
}

// confirm makes the lookups that the Map has asked for.
func (w *world) confirm() {
	for _, slot := range w.m.TakeChecks() {
		w.m.Confirm(slot, []engine.Content{w.read()}, w.now)
	}
}

// due starts the writes that the Map has queued after a merge or a lookup.
func (w *world) due() {
	if ops := maptest.Next(w.m, 1).Write; len(ops) > 0 {
		op := ops[0]
		op.Key, op.Value = slices.Clone(op.Key), slices.Clone(op.Value)
		w.ops, w.start, w.written = []mapwatch.Op{op}, w.now, 0
		w.spared = [2]bool{}
		if selects := w.m.SelectCopies(op.Key, []engine.Content{w.kernel, w.second}); selects != nil && !op.Delete {
			w.spared = [2]bool{!selects(0, w.kernel), !selects(1, w.second)}
		}
	}
}

// apply advances the agent's write that is in progress by one step.
func (w *world) apply() {
	maps := []*engine.Content{&w.kernel}
	if w.story.copies {
		maps = append(maps, &w.second)
	}
	if w.story.options.Apart {
		maps = append(maps, &w.apart)
	}
	if w.written < len(maps) {
		at := maps[w.written]
		spared := at != &w.apart && w.spared[w.written]
		w.written++
		if spared {
			return
		}
		before := *at
		if w.story.options.Apart && at != &w.apart && !before.Present {
			return
		}
		*at = engine.Content{Present: !w.ops[0].Delete, Value: slices.Clone(w.ops[0].Value)}
		if w.story.fields && at.Present { // The local byte of a new element is zero.
			at.Value[1] = '0'
			if before.Present {
				at.Value[1] = before.Value[1]
			}
		}
		return
	}
	ops := w.ops
	w.ops = nil
	w.ran(ops)
}

// copies returns the copies of the key that the kernel holds.
func (w *world) copies() (all []engine.Content) {
	for _, c := range []engine.Content{w.kernel, w.second} {
		if c.Present {
			all = append(all, c.Clone())
		}
	}
	return all
}

// read returns the copy that a lookup would choose.
func (w *world) read() engine.Content {
	if all := w.copies(); len(all) > 0 {
		return w.m.Newest([]byte(w.key), all)
	}
	return engine.Content{}
}

// refuse fails the agent's write that is in progress, as a full map does.
func (w *world) refuse() {
	ops := w.ops
	ops[0].Err = mapwatch.ErrFull
	w.ops, w.refused = nil, true
	w.ran(ops)
}

// ran passes the results of the agent's writes to the Map.
func (w *world) ran(ops []mapwatch.Op) {
	slot, _ := w.slot()
	w.m.SetWriting(slot, ops[0])
	w.m.Written(w.start, w.now, w.now)
	w.due()
}

// step is one thing that can happen next.
type step struct {
	name string
	do   func(*world) error
}

func (w *world) steps() []step {
	w.m.Standby = w.standby
	var steps []step
	write := func(w *world, i int) {
		if w.story.copies && i%2 == 1 {
			w.second = w.story.writes[i]
		} else {
			w.kernel = w.story.writes[i]
		}
	}
	record := func(w *world, i int) {
		w.times[i] = w.now
		if i != w.story.lost {
			w.ring = append(w.ring, i)
		}
	}
	if i := w.wrote; i < len(w.story.writes) {
		steps = append(steps, step{fmt.Sprintf("begin %d", i), func(w *world) error {
			w.wrote++
			w.begun[i] = w.now
			if i != 0 && i == w.story.evicts && !w.kernel.Present {
				return nil // there is nothing to evict
			}
			if w.story.announces(i) {
				record(w, i)
			} else {
				write(w, i)
			}
			w.open = append(w.open, i)
			return nil
		}})
	}
	for at, i := range w.open {
		steps = append(steps, step{fmt.Sprintf("end %d", i), func(w *world) error {
			w.open = slices.Delete(w.open, at, at+1)
			w.ended[i] = w.now
			if w.story.announces(i) {
				write(w, i)
			} else {
				record(w, i)
			}
			return nil
		}})
	}
	if w.ops != nil { // The event loop does one thing at a time.
		if w.story.refusal && !w.refused && (w.written == 0 || w.story.copies) {
			steps = append(steps, step{"refuse", func(w *world) error { w.refuse(); return nil }})
		}
		return append(steps, step{"apply", func(w *world) error { w.apply(); return nil }})
	}
	if w.story.standby && w.took == 0 {
		steps = append(steps, step{"take over", func(w *world) error { w.takeOver(); return nil }})
	}
	if w.filling {
		steps = append(steps, step{"fill", func(w *world) error { w.fill(); return nil }})
	}
	if slot, _ := w.slot(); w.waits() && w.unsettled() == nil && !w.m.Backlog.HoldsBack(slot) && !w.filling {
		steps = append(steps, step{"retry", func(w *world) error {
			if !w.m.IsPostponed(slot) {
				return errors.New("an entry waits that no lookup is due for")
			}
			w.m.Unsettled.Add([]byte(w.key), w.now) // Map.Retry does the same once it comes to this key.
			return nil
		}})
		if w.m.IsRefusedInsert(slot) {
			steps = append(steps, step{"retry at once", func(w *world) error {
				own, _ := w.slot()
				w.m.CheckInsert(own)
				w.confirm()
				w.due()
				return nil
			}})
		}
	}
	if len(w.ring) > 0 {
		steps = append(steps, step{fmt.Sprintf("process %d", w.ring[0]), func(w *world) error {
			i := w.ring[0]
			w.ring = slices.Delete(w.ring, 0, 1)
			c := w.story.writes[i]
			change := mapwatch.Change{Kind: mapwatch.Updated, Key: []byte(w.key), Value: c.Value, Captured: w.times[i], Context: mapwatch.Context(i + 1)}
			if w.story.copies {
				change.Map = i % 2
			}
			if !c.Present {
				change.Kind = mapwatch.Deleted
			}
			if w.story.touched && (c.Present || !w.story.standby) {
				change.Kind, change.Value = mapwatch.Touched, nil
			}
			if i != 0 && i == w.story.evicts {
				change.Kind = mapwatch.Evicted
			}
			w.m.Record(&change, change.Captured, w.now)
			w.confirm()
			w.due()
			return nil
		}})
	}
	for at, i := range w.remotes {
		steps = append(steps, step{fmt.Sprintf("remote %d", i), func(w *world) error {
			w.remotes = slices.Delete(w.remotes, at, at+1)
			r := w.story.remotes[i]
			wall := map[string]int64{"old": 5, "now": w.now, "ahead": w.now + int64(time.Minute)}[r.time]
			w.deliver(w.entry(r.Content, wall))
			return nil
		}})
	}
	u := w.unsettled()
	if u != nil && u.Lookup == nil && (u.Touched == 0 || u.Touched < w.watermark) {
		steps = append(steps, step{"lookup", func(w *world) error {
			maptest.LookedUp(w.m, w.key, w.now, w.read())
			return nil
		}})
	}
	if proven := w.proven(); w.covered(proven) != w.covered(w.watermark) {
		steps = append(steps, step{"prove", func(w *world) error {
			w.watermark = proven
			w.m.Unsettled.SetWatermark(proven)
			if u := w.unsettled(); u != nil && u.Lookup != nil && u.LookupAt < proven {
				return w.settle()
			}
			return nil
		}})
	}
	if w.scans > 0 {
		steps = append(steps, step{"scan", func(w *world) error { w.scans--; w.scan(); return nil }})
	}
	return steps
}

// takeOver is Map.TakeOver for the world's key.
func (w *world) takeOver() {
	w.took, w.filling = w.now, true
	if slot, known := w.slot(); known {
		w.held = w.m.Keys.IsPending(slot)
	}
	fieldOf(&w.m.Standby, "changes").SetZero() // Other worlds share that memory.
	w.m.Standby.End(w.now)
	if u := w.unsettled(); u != nil {
		u.Removed.HeldBack = true
	}
}

// fill is Conns.Fill for the world's key.
func (w *world) fill() {
	w.filling = false
	if slot, known := w.slot(); known && w.held {
		w.m.Conns.Fill([]crdt.Slot{slot})
	}
	w.due()
	w.m.Standby.Filled(w.now)
}

// endsOnStandby reports whether a write is a delete that was made on standby.
func (w *world) endsOnStandby(i int) bool {
	return w.story.standby && !w.story.writes[i].Present && (w.took == 0 || w.times[i] < w.took)
}

// mayEnd reports whether the key may rightly end up deleted. A removal on standby is not enough for that, unless a program has
// also written the key: programs on a standby may delete what they wrote there.
func (w *world) mayEnd() bool {
	for i, written := range w.story.writes {
		if written.Present || !w.endsOnStandby(i) {
			return true
		}
	}
	return slices.ContainsFunc(w.story.remotes, func(r remoteWrite) bool { return !r.Content.Present })
}

// announces reports whether the record of write i precedes the write itself.
func (s *story) announces(i int) bool {
	return s.touched && s.writes[i].Present
}

// covered returns which of the key's remembered times lie before a watermark, the time up to which all records have arrived.
// The Map's behaviour depends on the watermark only in that way.
func (w *world) covered(watermark int64) (covers [4]bool) {
	var r engine.History
	if slot, known := w.slot(); known {
		r = w.m.Keys.History(slot)
	}
	covers = [4]bool{r.Captured < watermark, r.ApplyEnd < watermark}
	if u := w.unsettled(); u != nil {
		covers[2], covers[3] = u.Lookup != nil && u.LookupAt < watermark, u.Touched < watermark
	}
	return covers
}

// proven returns the time before which the record of every write has reached the Map, or is lost.
func (w *world) proven() int64 {
	proven := w.now
	for _, i := range w.open {
		proven = min(proven, w.begun[i])
	}
	for _, i := range w.ring {
		proven = min(proven, w.begun[i])
	}
	return proven
}

func (w *world) scan() {
	all := w.copies()
	scan := new(reconcile.Scan)
	scan.Began = w.now
	for _, c := range all {
		w.m.Scanned(scan, []byte(w.key), c.Value, 1, false, w.now, w.now)
	}
	if slot, known := w.slot(); known && len(all) == 0 {
		scan.MissOnly(slot)
		w.m.Unseen(scan, w.now)
	}
	w.m.Standby.Scanned(w.now)
	w.standby = w.m.Standby
}

func (w *world) settle() error {
	w.now++
	before := w.m.Counters.Local
	w.m.SettleKey([]byte(w.key), w.unsettled(), w.now, maptest.Wall)
	stamped := w.m.Counters.Local != before
	w.due()
	if e, _ := w.m.Store.Get([]byte(w.key)); stamped && !w.story.wrote(engine.ContentOf(e)) {
		return fmt.Errorf("remote content %q (deleted: %t) was stamped as a local write", e.Value, e.Deleted)
	}
	return nil
}

// wrote reports whether a program, and not an eviction, writes the content c.
func (s *story) wrote(c engine.Content) bool {
	for i, written := range s.writes {
		if s.same(written, c) && (i == 0 || i != s.evicts) {
			return true
		}
	}
	return false
}

// finish runs the world until it is quiet, scans once more, and checks the final state.
func (w *world) finish() (err error) {
	w.scans = 0
	for range 3 {
		w.now += int64(time.Second)
		w.scan()
		for rounds := 0; ; rounds++ {
			steps := w.steps()
			if len(steps) == 0 { // A key can be settled only once the clock has passed the start of its lookup.
				w.now++
				steps = w.steps()
			}
			if len(steps) == 0 {
				break
			}
			if rounds > 100 {
				return fmt.Errorf("does not come to rest after: %s", w.trace())
			}
			if w, err = w.then(steps[0]); err != nil {
				return err
			}
		}
	}
	e, known := w.m.Store.Get([]byte(w.key))
	entry := engine.Content{}
	if known {
		entry = engine.ContentOf(e)
	}
	couldEvict := !w.story.roomy && (w.story.options.Apart || w.story.evicts < len(w.story.writes) || w.story.lost >= 0)
	elsewhere := w.evicted() || w.story.options.Apart && w.second.Present
	if !w.story.same(w.kernel, entry) && !(couldEvict && elsewhere && !w.kernel.Present) {
		return fmt.Errorf("kernel holds %q (%t), store %q (%t) of %v after: %s", w.kernel.Value, w.kernel.Present, entry.Value, entry.Present, e.Version, w.trace())
	}
	if w.story.copies && !w.story.same(w.second, entry) && !(w.story.options.Apart && !w.second.Present) {
		return fmt.Errorf("the second copy is %q (%t), store %q (%t) of %v after: %s", w.second.Value, w.second.Present, entry.Value, entry.Present, e.Version, w.trace())
	}
	if w.story.options.Apart && !w.story.same(w.apart, entry) {
		return fmt.Errorf("the other map holds %q (%t), store %q (%t) of %v after: %s", w.apart.Value, w.apart.Present, entry.Value, entry.Present, e.Version, w.trace())
	}
	if w.waits() {
		return fmt.Errorf("the entry still waits to be applied after: %s", w.trace())
	}
	if w.evicted() && w.kernel.Present {
		return fmt.Errorf("an entry that the kernel holds counts as evicted after: %s", w.trace())
	}
	if w.story.standby && !entry.Present && !w.mayEnd() {
		return fmt.Errorf("a removal on standby became a delete after: %s", w.trace())
	}
	if e.Version.Member != w.m.Member && slices.ContainsFunc(w.story.remotes, func(r remoteWrite) bool { return w.story.same(r.Content, entry) }) {
		return nil // A remote entry won. A local write may have had the same content, but needs no check.
	}
	return w.newest(entry)
}

// newest fails if the local write that won had ended before another local write began. Writes of the same content count as one
// write.
func (w *world) newest(winner engine.Content) (err error) {
	for i, written := range w.story.writes {
		if !w.story.same(written, winner) || !written.Present {
			continue
		}
		err = nil
		for j, other := range w.story.writes {
			if !other.Present && w.story.options.Deletes == policy.FateUndo {
				continue
			}
			if j != w.story.lost && j != w.story.evicts && !w.endsOnStandby(j) && w.begun[j] > w.ended[i] && !w.story.same(other, winner) {
				err = fmt.Errorf("write %d won over write %d, which began after its end: %s", i, j, w.trace())
			}
		}
		if err == nil {
			return nil
		}
	}
	return err
}

// fingerprint identifies a state regardless of absolute times: two worlds in which all times have the same order behave alike.
func (w *world) fingerprint() string {
	e, known := w.m.Store.Get([]byte(w.key))
	u := w.unsettled()
	var r engine.History
	var prior engine.Fingerprint
	failed := false
	if slot, ok := w.slot(); ok {
		r, prior, failed = w.m.Keys.History(slot), w.m.Keys.Base(slot), w.m.Keys.Is(slot, engine.Refused)
	}
	if w.evicted() {
		prior++ // This marks the key as evicted. No real fingerprint equals absence+1.
	}
	var b strings.Builder
	times := []int64{w.now, w.start, e.Version.Time.Wall, r.ApplyStart, r.ApplyEnd, r.Since, r.Captured}
	for _, i := range w.ring {
		times = append(times, w.begun[i], w.times[i])
	}
	for _, i := range w.open {
		times = append(times, w.begun[i])
	}
	b.WriteString(fmt.Sprint(w.covered(w.watermark)))
	for i, end := range w.ended { // The method newest depends on this order.
		for _, begin := range w.begun[i+1:] {
			fmt.Fprint(&b, end != 0 && (begin == 0 || begin > end))
		}
	}
	fmt.Fprintf(&b, "%t%s%v%v|%d%v%v%v%d%d%t|%s%t%t%d%s|%v%d|%v%t", w.kernel.Present, w.kernel.Value, w.second, w.apart, w.wrote, w.open, w.ring, w.remotes, w.scans, w.written, w.refused,
		e.Value, e.Deleted, known, e.Version.Time.Logical, e.Version.Member, r.Applied, r.Context(), prior, failed)
	for _, op := range w.ops {
		fmt.Fprintf(&b, "|%s%t%v", op.Value, op.Delete, w.spared)
	}
	if u != nil {
		fmt.Fprintf(&b, "|u%t%v%t%s", u.TouchedAgain, u.Removed, r.Deleted, u.Contents())
		fmt.Fprint(&b, u.Older != nil)
		if u.Lookup != nil {
			fmt.Fprintf(&b, "%t%s", u.Lookup.Present, u.Lookup.Value)
		}
		b.WriteByte(';')
		times = append(times, u.LookupAt, u.Touched)
		if u.Read != 0 {
			fmt.Fprint(&b, u.Read)
			times = append(times, u.ReadAt)
		}
	}
	if w.story.standby {
		fmt.Fprint(&b, w.standby.On(), w.standby.TrustsRemovals(), fieldOf(&w.standby, "changes").Len(), w.filling, w.held)
		times = append(times, w.took, fieldOf(&w.standby, "from").FieldByName("Wall").Int())
	}
	sorted := slices.Clone(times)
	slices.Sort(sorted)
	sorted = slices.Compact(sorted)
	for _, t := range times {
		rank, _ := slices.BinarySearch(sorted, t)
		b.WriteByte(byte('a' + rank))
	}
	return b.String()
}

// explore visits every state that the story can reach.
func explore(s *story) (states int, err error) {
	seen := make(map[string]bool)
	stack := []*world{s.begin()}
	for len(stack) > 0 {
		w := stack[len(stack)-1]
		stack = stack[:len(stack)-1]
		steps := w.steps()
		busy := w.wrote < len(s.writes) || len(w.open)+len(w.ring)+len(w.remotes) > 0 || w.ops != nil ||
			w.unsettled() != nil || w.waits() || s.standby && w.took == 0 || w.filling
		if !busy {
			end, err := w.then(step{"end", func(*world) error { return nil }})
			if err == nil {
				err = end.finish()
			}
			if err != nil {
				return states, err
			}
		}
		for _, next := range steps {
			c, err := w.then(next)
			if err != nil {
				return states, err
			}
			if f := c.fingerprint(); !seen[f] {
				seen[f] = true
				states++
				stack = append(stack, c)
			}
		}
		w.drop()
	}
	return states, nil
}

// drop makes the shared Map forget the key of a world that is finished.
func (w *world) drop() {
	if slot, known := w.slot(); known {
		w.m.Keys.Synced(slot)
		if all := w.levellings(); all.Len() > 0 {
			all.SetMapIndex(reflect.ValueOf(slot), reflect.Value{})
		}
	}
	if u := w.unsettled(); u != nil {
		w.m.Unsettled.Remove(u)
	}
	maptest.Next(w.m, 0) // This discards the pending Ready, which no step carries out.
}
