package hostmap

import (
	"cmp"
	"hash/fnv"
	"slices"
	"sync"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/counter"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Windows is the mapwatch.Tally of a map whose programs reset their counters periodically, as a
// fixed-window rate limiter does. Hosts then never have the same sums, so each element receives
// only the counts that fall into its own window. Members exchange two numbers per counter, see
// counter.Window.Exchange.
//
// Windows keeps no state in the kernel. What a restart of the agent loses affects only the current
// window.
type Windows struct {
	kernel   mapwatch.Window
	shape    mapwatch.Shape
	since    schema.Counter
	counters []schema.Counter
	author   uint64
	now      func() int64 // the boot clock

	mu       sync.Mutex
	elements map[string]*counter.Window // by key, in host form
	shared   map[string]*counter.Window // the elements in which other hosts may be counting too
}

func openWindows(t *Translated, since mapwatch.Counter, counters []mapwatch.Counter, value layout.Layout, member string, now func() int64) (*Windows, error) {
	kernel, err := t.Map.Window(since, counters, value)
	if err != nil {
		return nil, err
	}
	author := fnv.New64a()
	author.Write([]byte(member))
	return &Windows{kernel: kernel, shape: t.Map.Shape(), since: schema.Counter(since), counters: t.counters, author: author.Sum64(), now: now,
		elements: make(map[string]*counter.Window), shared: make(map[string]*counter.Window)}, nil
}

// Windows returns the Tally of a map whose programs reset their counters periodically, or nil for
// any other map.
func (m *Translated) Windows() *Windows {
	w, _ := m.tally.(*Windows)
	return w
}

// Author implements mapwatch.Tally.
func (w *Windows) Author() uint64 { return w.author }

// Close implements mapwatch.Tally.
func (w *Windows) Close() error { return w.kernel.Close() }

// Forget implements mapwatch.Tally.
func (w *Windows) Forget(key []byte) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.forgetLocked(string(key))
	return nil
}

func (w *Windows) forgetLocked(key string) {
	delete(w.elements, key)
	delete(w.shared, key)
}

func (w *Windows) elementLocked(key []byte) *counter.Window {
	e := w.elements[string(key)]
	if e == nil {
		e = counter.NewWindow(len(w.counters), max(w.shape.CPUs, 1))
		e.Narrow = narrowOf(w.counters)
		w.elements[string(key)] = e
	}
	return e
}

// Report records the totals that another host has counted for a key, given in host form. at must
// not be later than the moment at which that host read them. The caller must then call Exchange,
// which adds the counts to the element.
func (w *Windows) Report(key []byte, author counter.Author, at int64, totals []uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.elementLocked(key).Report(author, at, totals)
}

// Redeclare does nothing, because counters with windows have no notes to void.
func (w *Windows) Redeclare(uint16) {}

// Noted finds nothing, because counters with windows have no notes.
func (w *Windows) Noted() (counters uint16, found bool) { return 0, false }

// Exchange implements mapwatch.Tally. It ignores TallyOp.Others, because a plain total does not say
// in which time window the other hosts counted. Their counts arrive through Report instead.
func (w *Windows) Exchange(ops []mapwatch.TallyOp) {
	w.mu.Lock()
	defer w.mu.Unlock()
	all := make([]*mapwatch.TallyOp, len(ops))
	for i := range ops {
		all[i] = &ops[i]
	}
	if due := w.readLocked(all); len(due) > 0 {
		w.readLocked(due)
	}
	now := w.now()
	for _, op := range ops {
		if op.Err != nil {
			continue
		}
		e := w.elements[string(op.Key)]
		e.Exchange(op.Own)
		if e.Shared(now) {
			w.shared[string(op.Key)] = e
		}
	}
}

// readLocked reads the elements, adds the pending remote counts to them, and sets each Err. It
// returns the elements that need another addition.
func (w *Windows) readLocked(elements []*mapwatch.TallyOp) (due []*mapwatch.TallyOp) {
	cpus := max(w.shape.CPUs, 1)
	n := len(w.counters)
	ops := make([]mapwatch.WindowOp, cpus*len(elements))
	numbers := make([]uint64, 2*n*len(ops))
	for i := range ops {
		ops[i] = mapwatch.WindowOp{Key: elements[i/cpus].Key, Add: numbers[2*i*n:][:n], Counts: numbers[(2*i+1)*n:][:n]}
	}
	for i, e := range elements {
		w.elementLocked(e.Key).Prepare(ops[i*cpus:][:cpus])
	}
	w.kernel.Add(ops)
	now := w.now()
	for i, e := range elements {
		results := ops[i*cpus:][:cpus]
		e.Err = nil
		for _, op := range results {
			e.Err = cmp.Or(e.Err, op.Err)
		}
		if e.Err != nil {
			w.forgetLocked(string(e.Key))
		} else if w.elements[string(e.Key)].Read(results, now) {
			due = append(due, e)
		}
	}
	return due
}

// Urgent returns up to limit keys, in host form, whose counts should be read and sent to the other
// members next. It considers only keys for which several hosts are counting, such as a client whose
// packets reach two hosts.
func (w *Windows) Urgent(limit int) (keys []string) {
	type candidate struct {
		key     string
		urgency float64
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	now := w.now()
	all := make([]candidate, 0, len(w.shared))
	for key, e := range w.shared {
		if e.Shared(now) {
			all = append(all, candidate{key, e.Urgency(now)})
		} else {
			delete(w.shared, key)
		}
	}
	slices.SortFunc(all, func(a, b candidate) int { return cmp.Compare(b.urgency, a.urgency) })
	for _, c := range all[:min(limit, len(all))] {
		w.shared[c.key].Polled(now)
		keys = append(keys, c.key)
	}
	return keys
}

// Has reports whether everything that this host's programs have counted in a kernel element has
// been published to the other members. If not, the caller must pass the key to Exchange and publish
// the result.
func (w *Windows) Has(key, element []byte) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	e := w.elements[string(key)]
	counts := make([]uint64, len(w.counters))
	for cpu := range max(w.shape.CPUs, 1) {
		value := w.shape.Slot(element, cpu)
		for i, c := range w.counters {
			counts[i] = c.Load(value)
		}
		if e != nil && !e.Has(cpu, w.since.Load(value), counts) || e == nil && slices.Max(counts) > 0 {
			w.elementLocked(key).Polled(w.now())
			return false
		}
	}
	return true
}
