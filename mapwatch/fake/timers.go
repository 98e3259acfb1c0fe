package fake

import (
	"bytes"
	"fmt"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// elementTimer is the bpf_timer of one element. When it fires, it deletes the element, unless
// that has changed within idle.
type elementTimer struct {
	clock   *time.Timer
	idle    time.Duration // 0: the program that inserted the element started it
	content []byte        // when it last fired
	since   time.Time     // the element has held that
	stopped bool          // by Timers.Stop, and no program has started it since
}

// StartTimer starts the timer of an element, as a program does with each packet. With insert, the
// program has just inserted the element. Else the element must have a timer: the error is
// ErrInvalid if it has none, and mapwatch.ErrNotFound if the map does not have the key.
func (m *Map) StartTimer(key []byte, after time.Duration, insert bool) error {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	own, err := m.keyOf(key)
	if err != nil {
		return err
	}
	if _, there := m.values[own]; !there {
		return mapwatch.ErrNotFound
	}
	switch t := m.timers[own]; {
	case t != nil:
		t.clock.Reset(after)
		t.stopped = false
	case insert:
		m.addTimerLocked(own, 0, after)
	default:
		return ErrInvalid
	}
	return nil
}

// OnTimer sets what else a program does when a timer that it started with an element has deleted that.
func (m *Map) OnTimer(fn func(key, value []byte)) {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	m.onTimer = fn
}

func (m *Map) addTimerLocked(key string, idle, after time.Duration) {
	t := &elementTimer{idle: idle}
	t.clock = time.AfterFunc(after, func() {
		m.k.mu.Lock()
		defer m.k.mu.Unlock()
		if m.timers[key] != t { // it was stopped at this moment
			return
		}
		if value := m.values[key]; t.since.IsZero() || !bytes.Equal(value, t.content) {
			t.content = value
			t.since = time.Now()
		}
		if left := t.idle - time.Since(t.since); left > 0 {
			t.clock.Reset(left)
			return
		}
		value := m.values[key]
		m.deleteLocked(key)
		m.captureLocked(mapwatch.Deleted, []byte(key), nil, 0, false)
		if m.onTimer != nil && idle == 0 {
			go m.onTimer([]byte(key), value)
		}
	})
	if m.timers == nil {
		m.timers = make(map[string]*elementTimer)
	}
	m.timers[key] = t
}

func (m *Map) stopTimerLocked(key string) {
	if t := m.timers[key]; t != nil {
		t.clock.Stop()
		delete(m.timers, key)
	}
}

type timers struct {
	h    *handle
	idle time.Duration
}

// Timers implements mapwatch.Map. Each hash map has timers, whatever its values are.
func (h *handle) Timers(idle time.Duration, _ layout.Layout) (mapwatch.Timers, error) {
	if h.shape.IsArray() || h.shape.IsPerCPU() || h.shape.Type == mapwatch.TypeLPMTrie {
		return nil, fmt.Errorf("start timers in map %s: %w", h.shape.Target, mapwatch.ErrUnsupported)
	}
	return &timers{h, idle}, nil
}

func (t *timers) Forget([]byte) {}
func (t *timers) Close() error  { return nil }

func (t *timers) Start(keys [][]byte) error {
	return t.each(keys, func(_ int, key string) {
		if t.h.m.timers[key] == nil {
			t.start(key)
		}
	})
}

func (t *timers) Restart(keys [][]byte) error {
	return t.each(keys, func(_ int, key string) { t.start(key) })
}

func (t *timers) Stop(keys [][]byte) error {
	return t.each(keys, func(_ int, key string) { t.stop(key) })
}

func (t *timers) Running(keys [][]byte) (running []int, err error) {
	err = t.each(keys, func(i int, key string) {
		if t.stop(key) {
			t.start(key)
			running = append(running, i)
		}
	})
	return running, err
}

// Armed returns a function that is false for the keys whose timers are stopped now, and for later
// ones, as that of a real map does.
func (t *timers) Armed() (func(key []byte) bool, error) {
	t.h.k.mu.Lock()
	defer t.h.k.mu.Unlock()
	armed := make(map[string]bool)
	for key := range t.h.m.values {
		armed[key] = t.h.m.timers[key] == nil || !t.h.m.timers[key].stopped
	}
	return func(key []byte) bool { return armed[string(key)] }, t.h.goneLocked()
}

// each calls fn with the keys that the map has. It holds the kernel's lock.
func (t *timers) each(keys [][]byte, fn func(i int, key string)) error {
	t.h.k.mu.Lock()
	defer t.h.k.mu.Unlock()
	if err := t.h.goneLocked(); err != nil {
		return err
	}
	for i, key := range keys {
		if _, there := t.h.m.values[string(key)]; there {
			fn(i, string(key))
		}
	}
	return nil
}

func (t *timers) start(key string) {
	t.h.m.stopTimerLocked(key)
	t.h.m.addTimerLocked(key, t.idle, 0)
}

// stop reports whether the timer ran.
func (t *timers) stop(key string) bool {
	m := t.h.m
	had := m.timers[key]
	ran := had != nil && !had.stopped
	m.addTimerLocked(key, t.idle, time.Hour)
	m.timers[key].clock.Stop()
	m.timers[key].stopped = true
	return ran
}
