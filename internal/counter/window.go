package counter

import (
	"math"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// Some programs limit a client's rate by time windows: the value has a counter and the start or end
// of the window, and the program resets the counter with each window. Windows start at different
// moments on each host, so no single counter value is right on all hosts.
//
// Each host publishes the total that its own programs have counted. A Window adds the growth of
// other hosts' totals to the counter, under one rule: a count is added only if it was provably made
// during the window that is running here. The window's length is unknown, so the proof has two parts:
//
//   - The count was made after a read that found this window.
//   - The count arrived before a later packet that the program counted in this window.
//
// So no counter exceeds what the client sent during its window, and a client that moves is never
// counted twice. All other counts are dropped, which lets traffic through. The loss is a few times
// the interval between reads, so elements in which several hosts count are read often (Urgency).
//
// HAZARD: a member's clock is set, and an entry of that member is delayed before this member has
// measured the new clock offset. A window can then get counts from before its start, by at most the
// smaller of the clock step and the delay.

// A host is considered to be counting in an element for activeSpan after its latest count.
const activeSpan = int64(3 * time.Second)

// Window decides how much of other hosts' counts is added to one element. Its times are boot times.
type Window struct {
	Narrow uint16 // Narrow is as in Counting.

	cpus    []windowCPU // one for each CPU, or a single one if the map is not per-CPU
	reports []report    // the latest report of each other host
	own     []uint64    // the totals that programs of this host have counted; nil: not known yet
	fresh   []uint64    // what programs of this host have counted since the last Exchange
	rate    []float64   // for each counter, how much programs of this host have added in about the last second

	readAt     int64 // when the element was last read; 0: never
	countedAt  int64 // when a read last found new counts
	reportedAt int64 // the latest time at which another host has reported its totals, see Report
	polledAt   int64 // when the caller last chose the element to be read and published
}

// windowCPU is the window in the value of one CPU.
type windowCPU struct {
	since   uint64    // the start or end of the window, as the program writes it; 0: no window is running
	foundAt int64     // when a read first found this value of since
	counts  []uint64  // the counters after the last read
	weight  float64   // how much programs have counted lately, relative to the other CPUs
	arrived []float64 // counts of other hosts that arrived after the last read
	waiting []float64 // counts of other hosts that arrived before the last read, and wait for a packet
	// due are counts of other hosts that may be added, because a later packet has proven that the
	// window was still running.
	due []uint64
}

// report holds the totals that one author had counted at some moment.
type report struct {
	author Author
	at     int64 // a lower bound of when the author read totals; any further growth happened after this time
	totals []uint64
}

// NewWindow returns the Window of an element that has a value for each of cpus CPUs, with the given
// number of counters in each.
func NewWindow(counters, cpus int) *Window {
	w := &Window{cpus: make([]windowCPU, cpus), fresh: make([]uint64, counters), rate: make([]float64, counters)}
	for i := range w.cpus {
		w.cpus[i] = windowCPU{counts: make([]uint64, counters), due: make([]uint64, counters),
			arrived: make([]float64, counters), waiting: make([]float64, counters)}
	}
	return w
}

// Report takes the totals of another host. at must not be later than the moment at which that host read
// them. The Window retains the slice totals.
//
// Each CPU gets a share in proportion to its own counts, because all packets of a client may come
// to one CPU.
func (w *Window) Report(author Author, at int64, totals []uint64) {
	w.reportedAt = max(w.reportedAt, at)
	next := report{author, at, totals}
	i := slices.IndexFunc(w.reports, func(r report) bool { return r.author == author })
	if i < 0 {
		w.reports = append(w.reports, next)
		return
	}
	last := w.reports[i]
	weights := 0.0
	w.reports[i] = next
	for _, c := range w.cpus {
		weights += c.weight
	}
	for _, c := range w.cpus {
		if c.since == 0 || last.at < c.foundAt {
			continue
		}
		share := 1 / float64(len(w.cpus))
		if weights > 0 {
			share = c.weight / weights
		}
		for j := range c.arrived {
			c.arrived[j] += share * float64(w.growth(j, last.totals[j], totals[j]))
		}
	}
}

// growth returns how much another host has counted between two of its totals. A total falls if its
// host loses its state. In an LRU map, release 0.7.0 reads a counter of 4 bytes together with the 4
// bytes after it, if these end the value. Its total then leaps, which is no traffic.
func (w *Window) growth(counter int, before, after uint64) int64 {
	by := int64(after - before)
	isNarrow := w.Narrow>>counter&1 != 0
	if by < 0 || (isNarrow && by > math.MaxInt32) {
		return 0
	}
	return by
}

// Prepare fills in one operation for each CPU. The operation reads the element, and adds the counts
// of other hosts that are proven to belong to the current window.
func (w *Window) Prepare(ops []mapwatch.WindowOp) {
	for cpu, c := range w.cpus {
		ops[cpu].CPU = cpu
		ops[cpu].Only = c.since
		copy(ops[cpu].Add, c.due)
	}
}

// Read takes the results of the operations of Prepare, which ended before now. It reports whether
// counts of other hosts are ready to be added by the next operations.
func (w *Window) Read(ops []mapwatch.WindowOp, now int64) (due bool) {
	for i := range w.rate {
		w.rate[i] *= max(0, 1-time.Duration(now-w.readAt).Seconds())
	}
	for cpu, op := range ops {
		c := &w.cpus[cpu]
		counted := false
		same := op.Since == c.since
		for i, count := range op.Counts {
			// A program's non-atomic addition can undo the agent's, so a counter can fall within a
			// window.
			by := max(count, c.counts[i]) - c.counts[i]
			switch {
			// At the first read, the counter may include other hosts' counts, so none of it is
			// taken as this host's.
			case w.readAt == 0:
				by = 0
			case !same && count < c.counts[i]:
				by = count
			// The window's time has changed, but the counter has not fallen. Either the program
			// stores the time of the last packet there, or a new window has already counted as much
			// as the earlier one. Only the growth is certain, or at least one packet.
			case !same:
				by = max(by, min(count, 1))
			}
			c.counts[i] = count
			if same {
				c.counts[i] += op.Add[i]
			}
			w.fresh[i] += by
			w.rate[i] += float64(by)
			counted = counted || by > 0
			if i == 0 && by > 0 {
				w.weigh(cpu, by)
			}
		}
		if counted {
			w.countedAt = now
		}
		if same {
			due = c.advance(counted) || due
			continue
		}
		c.since = op.Since
		c.foundAt = now
		clear(c.arrived)
		clear(c.waiting)
		clear(c.due)
	}
	w.readAt = now
	return due
}

// weigh notes that programs have counted on a CPU. Older counts lose a tenth of their weight.
func (w *Window) weigh(cpu int, by uint64) {
	for i := range w.cpus {
		w.cpus[i].weight *= 0.9
	}
	w.cpus[cpu].weight += float64(by)
}

// advance is called after a read that found the same window as before. If the program has counted a
// packet since the previous read, the other hosts' counts that had arrived by that read become due
// to be added. It reports whether any counts are due.
func (c *windowCPU) advance(counted bool) (due bool) {
	for i := range c.due {
		c.due[i] = 0
		if counted {
			c.due[i] = uint64(c.waiting[i])
		}
		c.waiting[i] += c.arrived[i] - float64(c.due[i])
		c.arrived[i] = 0
		due = due || c.due[i] > 0
	}
	return due
}

// Exchange updates entry, the list of numbers that this host publishes for the element. The first
// half of the list has this host's total for each counter. The second half has the totals of about
// a second before. Nothing reads them, but they are part of the stored and shared form.
func (w *Window) Exchange(entry []uint64) {
	n := len(w.fresh)
	if w.own == nil {
		w.own = slices.Clone(entry[:n])
	}
	for i, by := range w.fresh {
		w.own[i] += by
	}
	clear(w.fresh)
	if slices.Equal(w.own, entry[:n]) {
		return
	}
	for i, total := range w.own {
		entry[i] = total
		entry[n+i] = total - min(total, uint64(math.Ceil(w.rate[i])))
	}
}

// Shared reports whether both this host and another host have added to the element's counters
// within the last activeSpan.
func (w *Window) Shared(now int64) bool {
	return min(w.countedAt, w.reportedAt) > max(0, now-activeSpan)
}

// Urgency estimates how much programs have counted since the last call of Polled. The caller reads
// the most urgent elements first.
func (w *Window) Urgency(now int64) float64 { return (w.rate[0] + 1) * float64(now-w.polledAt) }

// Polled notes that the caller is about to read and publish the element.
func (w *Window) Polled(now int64) { w.polledAt = now }

// Has reports whether nothing is left to read or publish for a CPU: its window time and counters
// are unchanged since the last Read, and this host's counts are published.
func (w *Window) Has(cpu int, since uint64, counts []uint64) bool {
	return w.countedAt <= w.polledAt && w.cpus[cpu].since == since && slices.Equal(w.cpus[cpu].counts, counts)
}
