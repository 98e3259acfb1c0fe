package node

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

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/schema"
)

const (
	// studyInterval is the time between two reads of a map in Study. Limits have windows of a second and more, and
	// two reads in one window show that a counter grows in it.
	studyInterval = 700 * time.Millisecond
	// Above studyBudget of CPU time in each interval, the maps that take longest are read less often.
	studyBudget = studyInterval / 50
	// Of an array with more than longArray elements, only the first ones are read: a scan also reads all that are 0.
	longArray = 1 << 18
)

// watcher reads maps again and again, one after the other. So it is known what was read before what, also if the
// process stands still.
type watcher struct {
	view      *hostView
	queues    pools
	maps      []*watchedMap
	intervals int // that have begun
}

// watchedMap is a map, or all inner maps of one.
type watchedMap struct {
	*study
	kernel       []mapwatch.Map
	cost, credit time.Duration // CPU time: of a read, and what it has got since the last one
	last         time.Duration // CPU time of the last read
	reads        int
	err          error // why it is no longer read
}

// Below fewReads, times and counters can look like any other number.
const fewReads = 8

// isSlow reports whether a map was read too seldom because that takes so long.
func (w *watcher) isSlow(m *watchedMap) bool {
	elements, _ := m.Len()
	return elements > 0 && m.reads < min(fewReads, w.intervals)
}

func (w *watcher) add(s *study, kernel ...mapwatch.Map) *watchedMap {
	m := &watchedMap{study: s, kernel: kernel}
	w.maps = append(w.maps, m)
	return m
}

// run reads the maps until some time has passed or ctx ends. It reads each once in any case, also on a host that is so
// busy that this takes longer.
func (w *watcher) run(ctx context.Context, duration time.Duration) error {
	if err := w.view.begin(false); err != nil {
		return err
	}
	runtime.LockOSThread() // for its CPU time
	defer runtime.UnlockOSThread()
	for end := time.Now().Add(duration); ; {
		w.intervals++
		w.view.readInterfaces()
		w.view.takeMoved()
		for _, m := range due(w.maps) {
			w.queues.look()
			before := threadTime()
			m.err = m.read(ctx)
			m.took(threadTime() - before)
		}
		if !slices.ContainsFunc(w.maps, func(m *watchedMap) bool { return m.err == nil }) ||
			sleep(ctx, min(studyInterval, time.Until(end))) != nil || !time.Now().Before(end) {
			return nil
		}
	}
}

// took notes the CPU time of a read. Of the last two, the shorter one counts: the first one also gets memory, and any one can be disturbed.
// Only a first read that takes more than the whole budget counts at once.
func (m *watchedMap) took(d time.Duration) {
	if m.reads == 0 && d > studyBudget {
		m.last = d
	}
	m.cost, m.last = min(d, m.last), d
	m.reads++
}

// needs returns how much the map should get in each interval. A large map that has always been empty can wait.
func (m *watchedMap) needs() time.Duration {
	if elements, _ := m.Len(); elements == 0 {
		return min(m.cost, studyBudget/20)
	}
	return m.cost
}

// due shares out the budget of one interval, and returns the maps that have enough for a read. Each gets as much as
// any other one, or what it needs.
func due(all []*watchedMap) (now []*watchedMap) {
	all = slices.DeleteFunc(slices.Clone(all), func(m *watchedMap) bool { return m.err != nil })
	left := studyBudget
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

var errStudied = errors.New("these elements are enough")

// read reads the first elements once. Of a key that several inner maps have, the first one counts.
func (m *watchedMap) read(ctx context.Context) error {
	began, err := readMonotonic()
	if err != nil {
		return err
	}
	host, had := m.view.host.Load(), make(map[string]bool)
	m.Add(nil, nil, 0, began, began, host)
	for _, of := range m.kernel {
		shape := of.Shape()
		err = scanFirst(ctx, of, func(keys, values []byte, n int) error {
			ended, err := readMonotonic()
			for i := 0; i < n && err == nil; i++ {
				key := keys[i*shape.KeyBytes:][:shape.KeyBytes]
				if had[string(key)] {
					continue
				}
				m.Add(key, values[i*shape.ElementBytes():], 1, began, ended, host)
				if had[string(key)] = true; len(had) == schema.MostRead {
					err = errStudied
				}
			}
			return err
		})
		if err != nil && !errors.Is(err, errStudied) && !errors.Is(err, mapwatch.ErrBusy) && ctx.Err() == nil {
			return fmt.Errorf("read map %s: %w", shape.Target, err)
		} else if err != nil {
			break
		}
	}
	if ctx.Err() == nil { // else this read is not over
		m.EndRead(err == nil)
	}
	return nil
}

// scanFirst is Map.Scan, but takes the first elements of a long array for all of them.
func scanFirst(ctx context.Context, m mapwatch.Map, fn func(keys, values []byte, n int) error) error {
	if shape := m.Shape(); !shape.IsArray() || shape.MaxEntries <= longArray {
		return m.Scan(ctx, fn)
	}
	for index := range uint32(schema.MostWatched) {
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
