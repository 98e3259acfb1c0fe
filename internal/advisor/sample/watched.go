package sample

import (
	"bytes"
	"encoding/binary"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// Watched has the samples of one map. It is ready to use once Key, Value and, for a per-CPU map, CPUs are set. It is not safe
// for concurrent use.
type Watched struct {
	Key, Value schema.Type
	CPUs       int        // CPUs is the number of values per element in a per-CPU map, each padded to 8 bytes. It is 0 for other maps.
	NoCounts   bool       // NoCounts is true if the map cannot have Count fields.
	Array      bool       // Array is true for an array or global variables.
	Uses       []code.Use // Uses is what programs do with the elements, if that is known. See SetUses.

	elements          map[string]*element
	changes           int
	inserted, deleted int // inserted and deleted count the elements that appeared or vanished between two reads.
	host              *schema.Host

	// Times are nanoseconds of the monotonic clock.
	until int64 // until is when the read of the latest Add ended.
	full  int64 // full is when an element was first ignored because of MostWatched, or 0.

	// The following fields describe the completed reads; see EndRead.
	reads int
	whole bool  // whole is true if the last read covered all elements of the map.
	began int64 // began is when the last read began.

	// The following fields describe the read in progress.
	begins int64      // begins is when this read began, or 0 before its first Add.
	fresh  []*element // fresh has the elements that this read saw first. They may have been in the map before.
	place  int        // place counts the elements of this read so far.
	// reach is the furthest position in the previous read's order that this read has passed. An element before that position
	// counts as deleted if this read has not found it.
	reach int
}

// element is the history of one key: each sampled value that differed from the previous value.
type element struct {
	values  []reading
	seen    int64 // seen is the monotonic start time of the latest read that found the element.
	read    int   // read is the value of Watched.reads during that read.
	place   int   // place is the element's position in that read.
	deleted bool  // deleted is true if a later read did not find the element.
}

// last returns the latest value.
func (e *element) last() []byte { return e.values[len(e.values)-1].value }

// before returns the value that the i-th reading has replaced, or that reading for the first.
func (e *element) before(i int) []byte { return e.values[max(i-1, 0)].value }

// reading is a value that was written between two moments of the monotonic clock.
type reading struct {
	value    []byte
	from, to int64 // from is 0 if unknown, because the value may be older than the sampling.
}

// MostWatched is the number of elements that a Watched remembers. It ignores further elements.
const MostWatched = 1024

// MostRead is how many of a map's first elements each read should add. It leaves half of MostWatched for new elements.
const MostRead = MostWatched / 2

// Add records n elements in host form that were read between two moments of the monotonic clock. keys and values hold the
// elements back to back, and Add does not retain these slices.
func (w *Watched) Add(keys, values []byte, n int, began, ended time.Duration, h *schema.Host) {
	if w.elements == nil {
		w.elements = make(map[string]*element)
	}
	w.host, w.until = h, int64(ended)
	if w.begins == 0 {
		w.begins = int64(began)
	}
	slots, slotBytes := 1, w.Value.Bytes
	if w.CPUs > 0 {
		slots, slotBytes = w.CPUs, (w.Value.Bytes+7)&^7
	}
	for i := range n * slots {
		key, value := keys[i/slots*w.Key.Bytes:][:w.Key.Bytes], values[i*slotBytes:][:w.Value.Bytes]
		if w.CPUs > 0 { // The value of each CPU counts as a separate element.
			key = binary.NativeEndian.AppendUint32(slices.Clip(key), uint32(i%slots))
		}
		e := w.elements[string(key)]
		switch {
		case e == nil && len(w.elements) >= MostWatched:
			if w.full == 0 {
				w.full = int64(began)
			}
			continue
		case e == nil:
			e = &element{values: []reading{{value: bytes.Clone(value), to: int64(ended)}}, read: -1}
			w.elements[string(key)] = e
			w.fresh = append(w.fresh, e)
		case !bytes.Equal(e.last(), value):
			e.values = append(e.values, reading{value: bytes.Clone(value), from: e.seen, to: int64(ended)})
			w.changes++
		}
		if e.read >= 0 && e.read == w.reads-1 {
			w.markInserted()
			w.reach = max(w.reach, e.place)
		}
		e.seen, e.read, e.place, e.deleted = int64(began), w.reads, w.place, false
		w.place++
	}
}

// EndRead ends a read that began at the first element of the map. whole means that the read covered all elements. For an empty
// map, call Add with no elements first.
//
// Maps are always read in the same order. So a new element that precedes an element of the previous read was inserted between
// the two reads.
func (w *Watched) EndRead(whole bool) {
	if w.reads > 0 && w.whole {
		w.markInserted()
	}
	for _, e := range w.elements {
		wasInPreviousRead := w.reads > 0 && e.read == w.reads-1
		wasPassed := whole || e.place < w.reach
		if wasInPreviousRead && wasPassed {
			e.deleted = true
			w.deleted++
		}
	}
	w.fresh = w.fresh[:0]
	w.place, w.reach = 0, 0
	w.reads, w.whole, w.began, w.begins = w.reads+1, whole, w.begins, 0
}

// markInserted notes that the new elements of this read were inserted after the previous read began.
func (w *Watched) markInserted() {
	for _, e := range w.fresh {
		e.values[0].from = w.began
	}
	w.inserted += len(w.fresh)
	w.fresh = w.fresh[:0]
}

// Len returns the number of known elements, and the total number of changes to their values.
func (w *Watched) Len() (elements, changes int) { return len(w.elements) / max(w.CPUs, 1), w.changes }

// InPart reports whether the map had more elements than were read. RefersTo can then miss a reference.
func (w *Watched) InPart() bool { return w.reads > 0 && !w.whole }
