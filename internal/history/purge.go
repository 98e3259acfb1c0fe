package history

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

const (
	// Fewer losses than minPurge are routine, even if they empty a map.
	minPurge = 10
	// A window counts losses for purgeSpan, and a new one opens after windowStep.
	purgeSpan  = int64(time.Minute)
	windowStep = int64(time.Second)
	// purgeShown is how long a purge is reported unless it is repaired.
	purgeShown = int64(time.Hour)
	// maxWindows bounds the work for a member that catches up.
	maxWindows = 128
	// The losses are kept in pages of pageSlots, because copying a growing slice would cost more than counting.
	pageSlots = 1024
	// An author is named if its share is at least one in minorShare of the greatest one.
	minorShare = 20
)

// List is what Purges needs to know of a map.
type List interface {
	// Entries returns the number of live entries.
	Entries() int
	// Digest returns a hash of a value without its times, or 0 for a tombstone.
	Digest(e *crdt.Entry) uint32
	// IsRoutine reports whether the loss of the entry was is to be expected.
	IsRoutine(was, is *crdt.Entry) bool
}

// Purges notices that over half of a list is deleted or overwritten within a minute. It measures that
// minute by the versions, so a day of routine that reaches a returning member at once is no purge.
type Purges struct {
	windows []*window          // The windows are sorted by start.
	held    []*[pageSlots]loss // held has the latest loss of each slot while there are windows.
}

// window counts how many entries of the list were lost in the minute after start, and how many are back.
type window struct {
	start, opened int64 // start is the version of a loss, and opened is when Current first saw the window.
	entries       int
	lost, back    int
	authors       []author
	newest        int64 // newest is the time of the newest entry that was lost.
	first, since  int64 // These are the fields of Purge, or 0 unless the window shows one.
}

type author struct {
	member string
	losses int
	first  int64
}

// loss describes the value that a change has replaced.
type loss struct {
	digest uint32
	age    uint32 // age is in microseconds, rounded up.
}

// Purge says that some members have deleted or overwritten most entries.
type Purge struct {
	Members       []string
	Lost, Entries int
	// First is the time of the first loss. Since is up to windowStep earlier, because the same mistake may
	// have inserted keys before. It lies after the writes of the lost entries.
	First, Since int64
}

// Add counts the change of the key in slot. Call it before the store has the change.
func (p *Purges) Add(list List, slot crdt.Slot, c Change) {
	if c.Was.Deleted && len(p.windows) == 0 {
		return
	}
	was, at := c.Was.Version.Time.Wall, c.Is.Version.Time.Wall
	cell := p.lossAt(slot)
	held := *cell
	*cell = loss{}
	var counted []*window // These windows have counted the key's previous change as a loss.
	if held.digest != 0 {
		counted = p.between(was-int64(held.age)*int64(time.Microsecond), was)
	}
	switch {
	case c.Is.Version.Time.IsUndo() && !c.Is.Deleted:
		for _, w := range p.windows {
			w.back++
		}
	case c.Is.Version.Time.IsUndo():
	case len(counted) > 0 && held.digest == list.Digest(c.Is):
		for _, w := range counted {
			w.back++
		}
	case c.Was.Deleted && c.Is.Deleted: // An undo must select the last of several deletes, too.
		for _, w := range counted {
			w.credit(c.Is.Version)
			*cell = held
		}
	case !c.Was.Deleted && at > was && !list.IsRoutine(c.Was, c.Is):
		p.open(list, at)
		for _, w := range p.between(was, at) {
			w.lost++
			w.newest = max(w.newest, was)
			w.credit(c.Is.Version)
		}
		*cell = loss{list.Digest(c.Was), uint32(min((at-was)/int64(time.Microsecond)+1, math.MaxUint32))}
	}
}

func (p *Purges) lossAt(slot crdt.Slot) *loss {
	for len(p.held) <= int(slot/pageSlots) {
		p.held = append(p.held, nil)
	}
	page := &p.held[slot/pageSlots]
	if *page == nil {
		*page = new([pageSlots]loss)
	}
	return &(*page)[slot%pageSlots]
}

// between returns the windows that count the loss of an entry which was written at the time born.
func (p *Purges) between(born, lost int64) []*window {
	end := len(p.windows)
	for end > 0 && p.windows[end-1].start > lost {
		end--
	}
	first := end
	for first > 0 && p.windows[first-1].start > max(born, lost-purgeSpan) {
		first--
	}
	return p.windows[first:end]
}

// open makes sure that a window starts within windowStep before a loss at that time.
func (p *Purges) open(list List, at int64) {
	next := len(p.windows)
	for next > 0 && p.windows[next-1].start > at {
		next--
	}
	switch {
	case next > 0 && at-p.windows[next-1].start < windowStep:
	case next < len(p.windows) && p.windows[next].start-at < windowStep:
		p.windows[next].start = at
	case len(p.windows) == maxWindows:
		least := slices.MinFunc(p.windows, func(v, w *window) int { return cmp.Compare(v.lost, w.lost) })
		p.windows = slices.DeleteFunc(p.windows, func(w *window) bool { return w == least })
		p.open(list, at)
	default:
		p.windows = slices.Insert(p.windows, next, &window{start: at, entries: list.Entries()})
	}
}

func (w *window) credit(v crdt.Version) {
	for i := range w.authors {
		if a := &w.authors[i]; a.member == v.Member {
			a.losses++
			a.first = min(a.first, v.Time.Wall)
			return
		}
	}
	w.authors = append(w.authors, author{v.Member, 1, v.Time.Wall})
}

// Current returns the greatest purge of which less than nine tenths are back, or nil. Call it about
// once a second.
func (p *Purges) Current(now int64) *Purge {
	var greatest, previous *window
	for _, w := range p.windows {
		w.opened = cmp.Or(w.opened, now)
		isMost := w.missing() >= minPurge && 2*w.missing() > w.entries
		isOver := 10*w.missing() < w.lost || now-w.opened > purgeShown
		if isOver || (w.since == 0 && !isMost) {
			w.first, w.since = 0, 0
			continue
		}
		for a := range w.named {
			w.reachBack(a.first, max(a.first-windowStep, w.newest+1))
		}
		// A faulty program in a loop causes one purge after another, and only the first has replaced good values.
		if previous != nil && w.start-previous.start <= purgeSpan && w.culprit().member == previous.culprit().member {
			w.reachBack(previous.first, previous.since)
		}
		previous = w
		if greatest == nil || w.missing() >= greatest.missing() {
			greatest = w
		}
	}
	p.windows = slices.DeleteFunc(p.windows, func(w *window) bool { return w.since == 0 && now-w.opened > purgeSpan })
	if len(p.windows) == 0 {
		p.held = nil
	}
	if greatest == nil {
		return nil
	}
	purge := &Purge{Lost: greatest.missing(), Entries: max(greatest.entries, greatest.lost), First: greatest.first, Since: greatest.since}
	for a := range greatest.named {
		purge.Members = append(purge.Members, a.member)
	}
	slices.Sort(purge.Members)
	return purge
}

func (w *window) missing() int { return w.lost - w.back }

func (w *window) culprit() author {
	return slices.MaxFunc(w.authors, func(a, b author) int { return cmp.Compare(a.losses, b.losses) })
}

// named yields the authors, except those whose losses look like routine.
func (w *window) named(yield func(author) bool) {
	most := w.culprit().losses
	for _, a := range w.authors {
		if minorShare*a.losses >= most && !yield(a) {
			return
		}
	}
}

func (w *window) reachBack(first, since int64) {
	w.first = min(cmp.Or(w.first, first), first)
	w.since = min(cmp.Or(w.since, since), since)
}
