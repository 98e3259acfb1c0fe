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
	"github.com/mapgossip/mapgossip/internal/host"
	"github.com/mapgossip/mapgossip/internal/throttle"
	"github.com/mapgossip/mapgossip/mapwatch"
)

const (
	// readInterval is the time between two reads of a map. Limits have windows of a second and more, and
	// two reads in one window show that a counter grows in it.
	readInterval = 700 * time.Millisecond
	// Above readBudget of CPU time in each interval, the maps that take longest are read less often.
	readBudget = readInterval / 50
	// Of an array with more than longArray elements, only the first ones are read: a scan also reads all that are 0.
	longArray = 1 << 18
)

// watcher reads maps again and again, one after the other. So it is known what was read before what, also if the
// process stalls.
type watcher struct {
	view      *host.View
	queues    []queue
	maps      []*watchedMap
	intervals int // that have begun
}

// watchedMap is a map, or all inner maps of one.
type watchedMap struct {
	samples      *sample.Watched
	kernel       []mapwatch.Map
	cost, credit time.Duration // CPU time: of a read, and the share of the budget that is not spent yet
	last         time.Duration // CPU time of the last read
	reads        int
	err          error // why it is no longer read
}

// Below fewReads, times and counters can look like any other number.
const fewReads = 8

// isSlow reports whether a map was read too seldom, because a read takes long.
func (w *watcher) isSlow(m *watchedMap) bool {
	elements, _ := m.samples.Len()
	return elements > 0 && m.reads < min(fewReads, w.intervals)
}

// newWatcher returns a watcher on the host that view shows.
func newWatcher(view *host.View) *watcher {
	w := &watcher{view: view}
	_ = w.view.Begin(true) // jiffies take a privilege: without it, run reads the other facts
	return w
}

// queue is a queue or stack beside the maps. Its front can be read without taking it out.
type queue struct {
	list mapwatch.FreeList
	*sample.Pool
}

// addQueue returns the samples of a queue, or nil if the target is none.
func (w *watcher) addQueue(kernel mapwatch.Kernel, target string) *sample.Pool {
	list, err := kernel.FreeList(target)
	if err != nil {
		return nil
	}
	q := queue{list, &sample.Pool{Bytes: list.Shape().ValueBytes}}
	w.queues = append(w.queues, q)
	return q.Pool
}

// pollQueues samples the front of each queue. It runs before each read of a map, so it is known what was free then.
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

// run reads the maps until duration has passed or ctx ends. It reads each map at least once, however busy the host is.
func (w *watcher) run(ctx context.Context, duration time.Duration) error {
	if err := w.view.Begin(false); err != nil {
		return err
	}
	runtime.LockOSThread() // for its CPU time
	defer runtime.UnlockOSThread()
	for end := time.Now().Add(duration); ; {
		w.intervals++
		w.view.ReadInterfaces()
		w.view.TakeMoved()
		for _, m := range due(w.maps) {
			w.pollQueues()
			before := threadTime()
			m.err = m.read(ctx, w.view)
			m.took(threadTime() - before)
		}
		if !slices.ContainsFunc(w.maps, func(m *watchedMap) bool { return m.err == nil }) ||
			throttle.Sleep(ctx, min(readInterval, time.Until(end))) != nil || !time.Now().Before(end) {
			return nil
		}
	}
}

// took notes the CPU time of a read. The shorter of the last two counts: the first read also allocates memory, and any read can be disturbed.
// Only a first read that takes more than the whole budget counts at once.
func (m *watchedMap) took(d time.Duration) {
	if m.reads == 0 && d > readBudget {
		m.last = d
	}
	m.cost, m.last = min(d, m.last), d
	m.reads++
}

// needs returns how much the map should get in each interval. A large map that has always been empty can wait.
func (m *watchedMap) needs() time.Duration {
	if elements, _ := m.samples.Len(); elements == 0 {
		return min(m.cost, readBudget/20)
	}
	return m.cost
}

// due shares out the budget of one interval, and returns the maps that have enough for a read. The shares are
// max-min fair: equal, but no more than a map needs.
func due(all []*watchedMap) (now []*watchedMap) {
	all = slices.DeleteFunc(slices.Clone(all), func(m *watchedMap) bool { return m.err != nil })
	left := readBudget
	for i, m := range slices.SortedStableFunc(slices.Values(all), func(a, b *watchedMap) int { return cmp.Compare(a.needs(), b.needs()) }) {
		share := min(m.needs(), left/time.Duration(len(all)-i))
		m.credit, left = m.credit+share, left-share
	}
	for _, m := range all {
		if m.credit >= m.cost {
			m.credit -= m.cost
			now = append(now, m)
		}
	}
	return now
}

// threadTime returns the CPU time of this thread, or 0 if it is not known.
func threadTime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t)
	return time.Duration(t.Nano())
}

var errEnough = errors.New("these elements are enough")

// read reads the first elements once. Of a key that several inner maps have, the first one counts.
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
				if had[string(key)] = true; len(had) == sample.MostRead {
					err = errEnough
				}
			}
			return err
		})
		if err != nil && !errors.Is(err, errEnough) && !errors.Is(err, mapwatch.ErrBusy) && ctx.Err() == nil {
			return fmt.Errorf("read map %s: %w", shape.Target, err)
		} else if err != nil {
			break
		}
	}
	if ctx.Err() == nil { // else this read is not over
		m.samples.EndRead(err == nil)
	}
	return nil
}

// scanFirst is Map.Scan, but takes the first elements of a long array for all of them.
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
