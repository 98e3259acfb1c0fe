package fake

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// Loss is a way in which records of changes get lost.
type Loss int

const (
	Dropped Loss = iota // no room in the ring: counted for the map, which needs a rescan
	Missed              // recursion guard: counted for all maps of a watch, which need a rescan
	Silent              // not detected; only a periodic scan finds the change
)

// faults affect the next operations of a map. Tests set them; Kernel.mu guards
// them.
type faults struct {
	frozen    bool
	lose      int
	loss      Loss
	reverse   int
	misread   int
	failApply int
	applyErr  error
	noInPlace error
	stall     int
	stallFor  time.Duration
	scanDelay time.Duration
}

// Stall stops the writer of each of the next n writes for d between the write
// and its record, like a preempted thread. Write returns at once: the caller
// must simulate what else the thread would do later.
func (m *Map) Stall(n int, d time.Duration) {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	m.faults.stall, m.faults.stallFor = n, d
}

// stallLocked runs record after d. It gives the change a Context of its own,
// because other writes on the same CPU continue.
func (k *Kernel) stallLocked(d time.Duration, change *mapwatch.Change, record func()) {
	k.stalls++
	change.Context = mapwatch.Context(1<<20 + k.stalls)
	write := &stalledWrite{since: k.nowLocked()}
	k.stalled = append(k.stalled, write)
	write.timer = time.AfterFunc(d, func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		record()
		k.stalled = slices.DeleteFunc(k.stalled, func(other *stalledWrite) bool { return other == write })
		for _, c := range k.captures { // a Barrier may wait for this write
			c.wakeLocked()
		}
	})
}

// Stalled reports whether any thread stands still between its write and the record.
func (m *Map) Stalled() bool {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	return len(m.k.stalled) > 0
}

// WakeAll lets all stopped writers continue at once.
func (m *Map) WakeAll() {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	for _, write := range m.k.stalled {
		if write.timer.Stop() { // otherwise it is about to run
			write.timer.Reset(0)
		}
	}
}

// stalledWrite is a write without a record yet.
type stalledWrite struct {
	since int64
	timer *time.Timer
}

// provenLocked returns a time before which every write has its record.
func (k *Kernel) provenLocked() int64 {
	if len(k.stalled) > 0 {
		return k.stalled[0].since
	}
	return k.nowLocked()
}

// Lose loses the records of the next n writes of programs to this map. The
// writes themselves happen. As with all faults, a new n replaces the old one.
func (m *Map) Lose(n int, loss Loss) {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	m.faults.lose, m.faults.loss = n, loss
}

// Reverse puts each of the next n records before those of them that are already
// in the ring. This happens when writers on several CPUs reach the ring in
// another order than the map. The times show the order of the writes.
func (m *Map) Reverse(n int) {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	m.faults.reverse = n
	for _, c := range m.k.captures {
		for i, watched := range c.maps {
			if watched == m {
				c.reversed[i] = -1
			}
		}
	}
}

// RefuseInPlace makes mapwatch.Map.InPlace return err. With nil, it depends on the type of
// the map again.
func (m *Map) RefuseInPlace(err error) {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	m.faults.noInPlace = err
}

func (m *Map) noInPlaceLocked() error {
	if m.faults.noInPlace == nil && m.shape.Type == mapwatch.TypeLPMTrie {
		return fmt.Errorf("update map %s in place: %w: a trie finds shorter prefixes", m.shape.Target, mapwatch.ErrUnsupported)
	}
	return m.faults.noInPlace
}

// Misread makes the next n successful Lookups return the value of another key,
// if the map has one. This is the race that mapwatch.Map.Lookup warns of.
func (m *Map) Misread(n int) {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	m.faults.misread = n
}

// FailApply makes the next n ops of Apply fail with err, without doing them.
// err should be a sentinel of mapwatch.Op.Err, such as mapwatch.ErrBusy.
func (m *Map) FailApply(n int, err error) {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	m.faults.failApply, m.faults.applyErr = n, err
}

// DelayScans makes each later Scan wait for d before it reads the map, as if the map were large.
// The end of the Scan's context ends the wait.
func (m *Map) DelayScans(d time.Duration) {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	m.faults.scanDelay = d
}

// Freeze makes every later Apply fail with mapwatch.ErrFrozen. Programs can
// still write.
func (m *Map) Freeze() {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	m.faults.frozen = true
}

// strike reports whether a fault affects this operation, and counts n down.
func strike(n *int) bool {
	if *n == 0 {
		return false
	}
	*n--
	return true
}

// otherValueLocked returns the value of the first key, in key order, that is
// not key.
func (m *Map) otherValueLocked(key string) ([]byte, bool) {
	keys := m.keysLocked()
	i := slices.IndexFunc(keys, func(k string) bool { return k != key })
	if i < 0 {
		return nil, false
	}
	return m.values[keys[i]], true
}

// limit is the best available capture mode, and why there is no better one. The
// zero value means ModeFexit.
type limit struct {
	mode   mapwatch.Mode
	reason string
}

// rank orders the modes. fexit needs the most from a host, scan nothing.
func rank(mode mapwatch.Mode) int {
	return slices.Index([]mapwatch.Mode{mapwatch.ModeScan, mapwatch.ModeFentry, mapwatch.ModeFexit}, cmp.Or(mode, mapwatch.ModeFexit))
}

// LimitCapture makes mode the best one for later Watches, and gives the reason.
// mode must not be ModeAuto.
func (k *Kernel) LimitCapture(mode mapwatch.Mode, reason string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.limit = limit{mode, reason}
}

// SilenceHooks makes the kernel call no hooks, for the reason why, until it is
// called with "".
func (k *Kernel) SilenceHooks(why string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.silent = why
}

// limitLocked returns the lowest limit for the host.
func (k *Kernel) limitLocked() limit {
	if k.silent != "" {
		return limit{mapwatch.ModeScan, k.silent}
	}
	return k.limit
}

// LimitTypeCapture is LimitCapture for maps of one type, like a kernel without
// the functions to hook. With ModeAuto, other maps can still have a better
// mode.
func (k *Kernel) LimitTypeCapture(mapType string, mode mapwatch.Mode, reason string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.limits[mapType] = limit{mode, reason}
}

// LimitCapture is Kernel.LimitCapture for one map.
func (m *Map) LimitCapture(mode mapwatch.Mode, reason string) {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	m.limit = limit{mode, reason}
}

// limitLocked returns the lowest limit for m.
func (m *Map) limitLocked() limit {
	return slices.MinFunc([]limit{m.k.limitLocked(), m.k.limits[m.shape.Type], m.limit}, func(a, b limit) int {
		return cmp.Compare(rank(a.mode), rank(b.mode))
	})
}

// chooseLimitsLocked chooses the mode of each map, and returns the best one as
// well. If the caller asked for a mode, all maps get that one or the watch is
// refused.
func (k *Kernel) chooseLimitsLocked(asked mapwatch.Mode, maps []*Map) (best limit, each []limit, err error) {
	auto := asked == "" || asked == mapwatch.ModeAuto
	host := k.limitLocked()
	switch {
	case !auto && rank(asked) < 0:
		return limit{}, nil, fmt.Errorf("watch: mode %q is none of auto, fexit, fentry, scan", asked)
	case !auto && rank(asked) > rank(host.mode):
		return limit{}, nil, fmt.Errorf("watch by %s: %w: %s", asked, mapwatch.ErrUnsupported, host.reason)
	}
	for _, m := range maps {
		l := m.limitLocked()
		if !auto && rank(asked) > rank(l.mode) {
			return limit{}, nil, fmt.Errorf("watch map %s by %s: %w: %s", m.shape.Target, asked, mapwatch.ErrUnsupported, l.reason)
		}
		each = append(each, l.within(asked, auto))
	}
	best = host.within(asked, auto)
	if len(each) > 0 {
		best = slices.MaxFunc(each, func(a, b limit) int { return cmp.Compare(rank(a.mode), rank(b.mode)) })
	}
	return best, each, nil
}

// within returns the mode for a map with limit l, which allows asked.
func (l limit) within(asked mapwatch.Mode, auto bool) limit {
	l.mode = cmp.Or(l.mode, mapwatch.ModeFexit)
	switch {
	case auto:
		return l
	case asked == mapwatch.ModeFexit:
		return limit{asked, ""}
	}
	return limit{asked, fmt.Sprintf("capture mode %s was asked for", asked)}
}
