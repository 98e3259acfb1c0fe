package fake

import (
	"bytes"
	"slices"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// capture is the kernel's part of a watch: the hooks and the ring. With
// Options.Pins it exists also without a watch. k.mu guards all fields.
type capture struct {
	k     *Kernel
	maps  []*Map
	modes []mapwatch.Mode // by map
	ring  int             // bytes
	pins  string          // where it is pinned; empty: it ends with the watch

	watch    *watch            // reads the ring; nil: none
	number   uint64            // of the current or last watch, counted from 1
	finished uint64            // number of the last watch that left nothing unhandled
	records  []mapwatch.Change // that were not read
	used     int               // bytes of records in the ring
	reversed []int             // by map: index in records where its reversed ones start; -1: none
	rescan   []bool
	drained  []bool // part of rescan
	counts   []mapwatch.Counts
	named    bool // records name the writer

	// For a pinned capture. Positions count records.
	held     []*span // read and still in the ring, oldest first
	released int     // position of the first record in the ring
	read     int     // position of the first one of records
	active   int     // a watch may have delivered the records before this position, or an apply overwritten them
	earlier  int     // active, when the watch began
	dropsEnd []int   // by map: position of the latest drop
	gaps     []bool  // by map: when the watch began, the ring had records from before a drop
}

// span is the part of a pinned ring that one batch was read from.
type span struct {
	records  []mapwatch.Change
	bytes    int
	released bool
}

// captureForLocked takes over the capture that is pinned there, or replaces it
// by a new one. It requests a rescan of everything that may be incomplete.
func (k *Kernel) captureForLocked(w *watch, maps []*Map, ring int, pins string) *capture {
	modes := make([]mapwatch.Mode, len(maps))
	for i, l := range w.each {
		modes[i] = l.mode
	}
	old := k.pinnedLocked(pins)
	if old != nil && slices.Equal(old.modes, modes) && old.ring == ring && slices.Equal(old.maps, maps) {
		old.watch, old.named = w, false
		if old.finished == old.number {
			old.freeReleasedLocked()
		} else {
			old.rescanAllLocked()
		}
		old.rewindLocked()
		old.number++
		if slices.Contains(old.rescan, true) || len(old.records) > 0 {
			wake(w.kick)
		}
		return old
	}
	k.endLocked(old)
	c := &capture{
		k: k, maps: maps, modes: modes, ring: ring, watch: w, number: 1,
		reversed: slices.Repeat([]int{-1}, len(maps)),
		rescan:   make([]bool, len(maps)),
		drained:  make([]bool, len(maps)),
		dropsEnd: make([]int, len(maps)),
		gaps:     make([]bool, len(maps)),
		counts:   make([]mapwatch.Counts, len(maps)),
	}
	if pins != "" && w.best.mode != mapwatch.ModeScan {
		c.pins = pins
		c.rescanAllLocked()
		if len(maps) > 0 {
			wake(w.kick)
		}
	}
	k.captures = append(k.captures, c)
	return c
}

// pinnedLocked returns the capture that is pinned there, or nil.
func (k *Kernel) pinnedLocked(pins string) *capture {
	i := slices.IndexFunc(k.captures, func(c *capture) bool { return pins != "" && c.pins == pins })
	if i < 0 {
		return nil
	}
	return k.captures[i]
}

func (k *Kernel) endLocked(c *capture) {
	k.captures = slices.DeleteFunc(k.captures, func(other *capture) bool { return other == c })
}

// leaveLocked removes the watch from the capture.
func (c *capture) leaveLocked() {
	c.watch, c.named = nil, false
	if c.pins == "" {
		c.k.endLocked(c)
	}
}

func (c *capture) rescanAllLocked() {
	for i := range c.rescan {
		c.rescan[i] = true
	}
}

// replaceLocked watches m instead of another map. Records of the old map arrive
// before the rescan of m, or with it.
func (c *capture) replaceLocked(slot int, m *Map) {
	c.maps = slices.Clone(c.maps)
	c.maps[slot] = m
	c.reversed[slot] = -1
	c.drained[slot] = false
	c.rescan[slot] = true
	c.wakeLocked()
}

func (c *capture) wakeLocked() {
	if c.watch != nil {
		wake(c.watch.kick)
	}
}

// freeReleasedLocked takes the records of released batches out of the ring, up to
// the first batch that was not released.
func (c *capture) freeReleasedLocked() {
	for len(c.held) > 0 && c.held[0].released {
		c.released, c.used = c.released+len(c.held[0].records), c.used-c.held[0].bytes
		c.held = c.held[1:]
	}
}

// rewindLocked makes a new watch begin at the first record in the ring.
func (c *capture) rewindLocked() {
	var again []mapwatch.Change
	for _, s := range c.held {
		again = append(again, s.records...)
	}
	c.records, c.held, c.read, c.earlier = append(again, c.records...), nil, c.released, c.active
	for i := range c.maps {
		c.gaps[i], c.reversed[i] = c.dropsEnd[i] > c.released, -1
	}
}

// holdLocked reads the records of a pinned ring, and leaves them in it.
func (c *capture) holdLocked() (changes []mapwatch.Change, held *span) {
	held = &span{records: c.records}
	for _, change := range c.records {
		held.bytes += recordHeader + len(change.Key) + len(change.Value) + len(change.LastValue)
		change.Key, change.Value, change.Inherited = bytes.Clone(change.Key), bytes.Clone(change.Value), c.read < c.earlier
		change.LastValue = bytes.Clone(change.LastValue)
		if c.read++; !change.Inherited || !c.gaps[change.Map] {
			changes = append(changes, change)
		}
	}
	c.held, c.active = append(c.held, held), max(c.active, c.read)
	return changes, held
}

// takeLocked reads all records. held is nil unless they stay in the ring.
func (c *capture) takeLocked() (batch mapwatch.Batch, held *span) {
	batch = mapwatch.Batch{Changes: c.records, Upto: c.k.provenLocked()}
	if c.pins == "" {
		c.used = 0
	} else {
		batch.Changes, held = c.holdLocked()
	}
	c.records = nil
	for i := range c.maps {
		if c.rescan[i] {
			batch.Rescan = append(batch.Rescan, i)
		}
		if c.drained[i] {
			batch.Drained = append(batch.Drained, i)
		}
		c.rescan[i], c.drained[i], c.reversed[i] = false, false, -1
	}
	return batch, held
}
