package disk

import (
	"path/filepath"
	"strings"

	"github.com/mapgossip/mapgossip/state"
)

// tailSuffix ends the text of a Mark which says that the state is complete together with its Tail.
// Releases up to 0.9.0 know no Tail, so they take that Mark for an ordinary one. The suffix is white
// space, because these releases decode the text as JSON.
const tailSuffix = " "

// Tail is the memory in which a Writer saves records without the disk. The zero Tail stands for none.
type Tail struct {
	Memory state.Tail
	// Release unmaps the memory. With remove, the next process does not find the memory either.
	Release func(remove bool) error
}

// TailPins returns the possible paths of the Tail that belongs to a Mark of MarkBeside.
func TailPins(mark Mark) (pins []string) {
	links, _ := mark.(linkMark)
	for _, link := range links {
		dir, name := filepath.Split(link)
		pins = append(pins, dir+"state_tail_"+strings.TrimPrefix(name, markPrefix))
	}
	return pins
}

// UsesTail reports whether records that follow the next Meta may be only in the Tail. The metadata
// must say so, for ExpectTail, because the Mark can be lost together with the Tail.
func (w *Writer) UsesTail() bool { return w.tail.Memory != nil && !w.tailEnded }

// ExpectTail says that the previous process used a Tail in this boot. If Open has not found that
// Tail whole, the state counts as behind. Call ExpectTail right after Open.
func (w *Writer) ExpectTail() {
	if isTailMark(w.note) {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.retireLocked(errBehind)
	w.behind = true
	w.reported = true
}

// EndTail makes UsesTail false, and lets Close remove the Tail. Call it before the last Meta.
func (w *Writer) EndTail() { w.tailEnded = true }

// SaysBehind reports whether the text of a Mark says that the state is behind even with its Tail.
func SaysBehind(note string) bool { return note != "" && !isTailMark(note) }

func isTailMark(note string) bool { return strings.HasSuffix(note, tailSuffix) }

// stash saves the next Batch in the Tail, and reports whether that has worked. Metadata always goes
// to the disk, so that the disk and the Mark have the latest if the Tail is lost.
func (w *Writer) stash() bool {
	if !w.UsesTail() || !isTailMark(w.note) || !w.hadMeta || w.next.hasMeta {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	caughtUp := w.dir != nil && w.broken == nil && len(w.queue) == 0
	return caughtUp && w.unmarked == nil && w.dir.Stash(&w.next.records)
}

// markComplete sets the Mark of a state that has all records.
func (w *Writer) markComplete() {
	if w.tail.Memory == nil {
		w.setMark("")
	} else if w.hadMeta { // Before, the caller may not have restored what the Note says.
		w.setMark(w.config.Note() + tailSuffix)
	}
}

// closeTail releases the Tail once no goroutine uses it. The Tail and its Mark stay for the next
// process if the journal has missed records, or if the saved metadata still asks for the Tail.
func (w *Writer) closeTail() error {
	tail := w.tail
	if tail.Memory == nil {
		return nil
	}
	if w.tailEnded && w.isComplete() {
		w.setMark("")
	}
	w.tail = Tail{}
	return tail.Release(w.note == "")
}
