package hostmap

import (
	"hash/fnv"
	"slices"
	"sync"

	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// stepLimit is how many elements Step handles while it holds the mutex, for which the event loop may wait.
const stepLimit = 512

// Windows is the mapwatch.Tally of a map whose programs begin to count again and again. Two hosts
// never have the same sums then, so it gives each element what its own window needs. For each
// counter it exchanges two numbers, see reconcile.Window.Exchange.
//
// It needs no notes in the kernel. What the agent does not know after a restart goes with the window
// that is running.
type Windows struct {
	kernel   mapwatch.Window
	shape    mapwatch.Shape
	since    schema.Counter
	counters []schema.Counter
	author   uint64

	mu       sync.Mutex
	elements map[string]*reconcile.Window // by key, in host form
	inUse    map[string]struct{}          // elements that need steps
	read     bool                         // the map was read once, so an element without a Window is new
}

func openWindows(t *Translated, since mapwatch.Counter, counters []mapwatch.Counter, value layout.Layout, member string) (*Windows, error) {
	kernel, err := t.Map.Window(since, counters, value)
	if err != nil {
		return nil, err
	}
	author := fnv.New64a()
	author.Write([]byte(member))
	return &Windows{kernel: kernel, shape: t.Map.Shape(), since: schema.Counter(since), counters: t.counters, author: author.Sum64(),
		elements: make(map[string]*reconcile.Window), inUse: make(map[string]struct{})}, nil
}

// Windows returns the Tally of a map whose programs begin to count again and again; nil: they do not.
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
	delete(w.inUse, key)
}

// Exchange implements mapwatch.Tally.
func (w *Windows) Exchange(ops []mapwatch.TallyOp) {
	w.mu.Lock()
	defer w.mu.Unlock()
	var idle []string
	for _, op := range ops {
		key := string(op.Key)
		if w.elements[key] == nil {
			w.elements[key] = reconcile.NewWindow(len(w.counters), max(w.shape.CPUs, 1), w.read)
		}
		if _, is := w.inUse[key]; !is {
			idle = append(idle, key)
		}
	}
	failed := w.stepLocked(idle)
	for i := range ops {
		op := &ops[i]
		if op.Err = failed[string(op.Key)]; op.Err == nil {
			w.elements[string(op.Key)].Exchange(op)
			w.inUse[string(op.Key)] = struct{}{}
		}
	}
}

// stepLocked does a step of some elements. It returns the errors, by key.
func (w *Windows) stepLocked(keys []string) (failed map[string]error) {
	cpus, n := max(w.shape.CPUs, 1), len(w.counters)
	ops := make([]mapwatch.WindowOp, 0, cpus*len(keys))
	numbers := make([]uint64, 2*n*cap(ops))
	for _, key := range keys {
		add, counts := numbers[:n*cpus], numbers[n*cpus:2*n*cpus]
		numbers = numbers[2*n*cpus:]
		w.elements[key].Next(add)
		for cpu := range cpus {
			ops = append(ops, mapwatch.WindowOp{Key: []byte(key), CPU: cpu, Add: add[cpu*n:][:n], Counts: counts[cpu*n:][:n]})
		}
	}
	w.kernel.Add(ops)
	for i, key := range keys {
		element := w.elements[key]
		for _, op := range ops[i*cpus:][:cpus] {
			if op.Err == nil {
				element.Stepped(op.CPU, op.Since, op.Counts, op.Add)
				continue
			}
			if failed == nil {
				failed = make(map[string]error)
			}
			failed[key] = op.Err
			w.forgetLocked(key)
		}
	}
	return failed
}

// Step does a step of all elements in use, and returns their keys.
func (w *Windows) Step() []string {
	w.mu.Lock()
	var keys []string
	for key := range w.inUse {
		if w.elements[key].Idle() {
			delete(w.inUse, key)
		} else {
			keys = append(keys, key)
		}
	}
	w.mu.Unlock()
	for some := range slices.Chunk(keys, stepLimit) {
		w.mu.Lock()
		some = slices.DeleteFunc(slices.Clone(some), func(key string) bool { return w.elements[key] == nil })
		w.stepLocked(some)
		w.mu.Unlock()
	}
	return keys
}

// Has reports whether programs have not counted in an element, in host form, since its last step. Of
// elements in use, Step will tell; in a hurry, they have.
func (w *Windows) Has(key, element []byte, hurry bool) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, is := w.inUse[string(key)]; is {
		return !hurry
	}
	e := w.elements[string(key)]
	counts := make([]uint64, len(w.counters))
	for cpu := range max(w.shape.CPUs, 1) {
		value := w.shape.Slot(element, cpu)
		for i, c := range w.counters {
			counts[i] = c.Load(value)
		}
		if e != nil && !e.Has(cpu, w.since.Load(value), counts) || e == nil && slices.Max(counts) > 0 {
			return false
		}
	}
	return true
}

// WasRead notes that all elements have been read.
func (w *Windows) WasRead() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.read = true
}
