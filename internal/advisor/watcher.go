package advisor

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/field/host"
	"github.com/mapgossip/mapgossip/internal/sched/throttle"
	"github.com/mapgossip/mapgossip/internal/sys/clock"
	"github.com/mapgossip/mapgossip/mapwatch"
)

const (
	// readInterval is the time between two reads of a map. Rate limits have windows of a second or
	// more, and it takes two reads within one window to see a counter grow.
	readInterval = 700 * time.Millisecond
	// readBudget is the CPU time for all reads of one interval. Beyond it, the most expensive maps
	// are read less often.
	readBudget = readInterval / 50
	// longArray is the length above which only the first elements of an array are read, because a
	// scan would also read every unused element.
	longArray = 1 << 18
)

// watcher reads maps repeatedly. It reads them in sequence, so the order of the reads is known even
// if the process stalls.
type watcher struct {
	view      *host.View
	queues    []queue
	maps      []*watchedMap
	intervals int // intervals counts the read intervals that have begun.
}

// watchedMap is a map that the watcher reads, or all inner maps of a map of maps.
type watchedMap struct {
	samples      *sample.Watched
	kernel       []mapwatch.Map
	cost, credit time.Duration // cost is the CPU time of a read, and credit is the map's unspent share of readBudget.
	last         time.Duration // last is the CPU time of the last read.
	reads        int
	err          error // err is the error that has stopped the reads.
}

// fewReads is the number of reads below which timestamps and counters can look like any other number.
const fewReads = 8

// isSlow reports whether a map was read too seldom, because a read takes long.
func (w *watcher) isSlow(m *watchedMap) bool {
	elements, _ := m.samples.Len()
	return elements > 0 && m.reads < min(fewReads, w.intervals)
}

// newWatcher returns a watcher that gets the host's clock and interfaces from view.
func newWatcher(view *host.View) *watcher {
	w := &watcher{view: view}
	_ = w.view.Begin(true) // Reading jiffies needs a privilege. If that fails, run starts the view without jiffies.
	return w
}

// queue is a BPF queue or stack that is sampled along with the maps, by peeking at its next item.
type queue struct {
	list mapwatch.FreeList
	*sample.Pool
}

// addQueue starts sampling a queue, and returns its samples. It returns nil if the target is not a
// queue or stack.
func (w *watcher) addQueue(kernel mapwatch.Kernel, target string) *sample.Pool {
	list, err := kernel.FreeList(target)
	if err != nil {
		return nil
	}
	q := queue{list, &sample.Pool{Bytes: list.Shape().ValueBytes}}
	w.queues = append(w.queues, q)
	return q.Pool
}

// pollQueues samples the front of each queue. It runs before each read of a map, to show which
// ports were free at that time.
func (w *watcher) pollQueues() {
	for _, q := range w.queues {
		next, err := q.list.Next()
		if errors.Is(err, mapwatch.ErrNotFound) {
			next = nil
		} else if err != nil {
			continue
		}
		if now, err := w.view.Monotonic(); err == nil {
			q.See(next, now)
		}
	}
}

func (w *watcher) closeQueues() {
	for _, q := range w.queues {
		q.list.Close()
	}
}

func (w *watcher) add(samples *sample.Watched, kernel ...mapwatch.Map) *watchedMap {
	m := &watchedMap{samples: samples, kernel: kernel}
	w.maps = append(w.maps, m)
	return m
}

// run reads the maps until duration has passed or ctx ends. It reads each map at least once,
// however busy the host is.
func (w *watcher) run(ctx context.Context, duration time.Duration) error {
	if err := w.view.Begin(false); err != nil {
		return err
	}
	runtime.LockOSThread() // The cost of a read is measured as the CPU time of this thread.
	defer runtime.UnlockOSThread()
	for end := time.Now().Add(duration); ; {
		w.intervals++
		w.view.ReadInterfaces()
		w.view.TakeMoved()
		for _, m := range due(w.maps) {
			w.pollQueues()
			before := clock.Read(unix.CLOCK_THREAD_CPUTIME_ID)
			m.err = m.read(ctx, w.view)
			m.took(clock.Read(unix.CLOCK_THREAD_CPUTIME_ID) - before)
		}
		if !slices.ContainsFunc(w.maps, func(m *watchedMap) bool { return m.err == nil }) ||
			throttle.Sleep(ctx, min(readInterval, time.Until(end))) != nil || !time.Now().Before(end) {
			return nil
		}
	}
}

// took records the CPU time of a read. The cost is the shorter of the last two times, because the
// first read also allocates memory and any read can be disturbed. A first read counts at once only
// if it exceeds the whole budget.
func (m *watchedMap) took(d time.Duration) {
	if m.reads == 0 && d > readBudget {
		m.last = d
	}
	m.cost = min(d, m.last)
	m.last = d
	m.reads++
}

// needs returns the CPU time that the map should get in each interval. A large map that has always
// been empty gets little.
func (m *watchedMap) needs() time.Duration {
	if elements, _ := m.samples.Len(); elements == 0 {
		return min(m.cost, readBudget/20)
	}
	return m.cost
}

// due divides the CPU budget of one interval among the maps, and returns the maps that have enough
// credit for a read. The shares are max-min fair: equal, but no more than a map needs.
func due(all []*watchedMap) (now []*watchedMap) {
	all = slices.DeleteFunc(slices.Clone(all), func(m *watchedMap) bool { return m.err != nil })
	left := readBudget
	for i, m := range slices.SortedStableFunc(slices.Values(all), func(a, b *watchedMap) int { return cmp.Compare(a.needs(), b.needs()) }) {
		share := min(m.needs(), left/time.Duration(len(all)-i))
		m.credit += share
		left -= share
	}
	for _, m := range all {
		if m.credit >= m.cost {
			m.credit -= m.cost
			now = append(now, m)
		}
	}
	return now
}

var errEnough = errors.New("these elements are enough")

// read samples the first elements of the map once. If several inner maps have the same key, the
// first inner map counts.
func (m *watchedMap) read(ctx context.Context, view *host.View) error {
	facts := view.Host()
	began, err := view.Monotonic()
	if err != nil {
		return err
	}
	had := make(map[string]bool)
	m.samples.Add(nil, nil, 0, began, began, facts)
	for _, of := range m.kernel {
		shape := of.Shape()
		err = scanFirst(ctx, of, func(keys, values []byte, n int) error {
			ended, err := view.Monotonic()
			for i := 0; i < n && err == nil; i++ {
				key := keys[i*shape.KeyBytes:][:shape.KeyBytes]
				if had[string(key)] {
					continue
				}
				m.samples.Add(key, values[i*shape.ElementBytes():], 1, began, ended, facts)
				had[string(key)] = true
				if len(had) == sample.MostRead {
					err = errEnough
				}
			}
			return err
		})
		endedEarly := errors.Is(err, errEnough) || errors.Is(err, mapwatch.ErrBusy) || ctx.Err() != nil
		if err != nil && !endedEarly {
			return fmt.Errorf("read map %s: %w", shape.Target, err)
		} else if err != nil {
			break
		}
	}
	if ctx.Err() == nil { // A canceled read is incomplete.
		m.samples.EndRead(err == nil)
	}
	return nil
}

// scanFirst is like Map.Scan, but reads only the first elements of a long array.
func scanFirst(ctx context.Context, m mapwatch.Map, fn func(keys, values []byte, n int) error) error {
	if shape := m.Shape(); !shape.IsArray() || shape.MaxEntries <= longArray {
		return m.Scan(ctx, fn)
	}
	for index := range uint32(sample.MostWatched) {
		key := binary.NativeEndian.AppendUint32(nil, index)
		value, err := m.Lookup(key)
		if err == nil {
			err = fn(key, value, 1)
		}
		if err != nil && !errors.Is(err, mapwatch.ErrNotFound) {
			return err
		}
	}
	return nil
}
