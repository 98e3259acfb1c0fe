package hostmap

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/hostmap/scan"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Timers manages the bpf_timer fields in the elements of one kernel map.
type Timers struct {
	mapwatch.Timers
	Idle time.Duration   // the time after which a timer deletes an unchanged element
	Due  map[string]bool // the keys, in host form, whose timers have yet to be started
	Err  error           // why the timers in Due could not be started

	Unasked error // why the latest poll for running timers failed, so that it may have missed elements in use
	Unread  error // why the latest scan could not find out which timers are running
	Scanned bool  // whether a complete scan has read the timers
}

// Armed reads the whole map, and returns a function that reports whether the timer of a key, in
// host form, may be running. A scan calls Running only for those keys, because Running marks the
// elements of an LRU map as used.
func (t *Timers) Armed() (func(key []byte) bool, error) {
	armed, err := t.Timers.Armed()
	if armed != nil || err != nil {
		return armed, err
	}
	return func([]byte) bool { return true }, nil
}

// FindStopped returns the keys in a scanned chunk whose bpf_timer is not running, and notes them in
// r. armed is the result of Timers.Armed.
func (m *Translated) FindStopped(r *reconcile.Map, c scan.Chunk, armed func(key []byte) bool, now int64) (stopped [][]byte) {
	for i := range c.Len {
		if own, err := m.HostKey(c.Key(i)); err == nil && !armed(own) && r.Conns.Preexisting.NoteStopped(c.Key(i), now) {
			stopped = append(stopped, bytes.Clone(c.Key(i)))
		}
	}
	return stopped
}

// ConfirmStopped rechecks the stopped timers after the scan, because the first read of the timers
// missed the elements that programs inserted during the scan.
func (m *Translated) ConfirmStopped(r *reconcile.Map, stopped [][]byte) {
	if len(stopped) == 0 || m.timers == nil {
		return
	}
	armed, unread := m.timers.Armed()
	for _, key := range stopped {
		if own, err := m.HostKey(key); unread != nil || err != nil || armed(own) {
			r.Conns.Preexisting.NoteRunning(key)
		}
	}
}

// HostKeysOf returns the keys, in host form, of the entries in the given slots.
func (m *Translated) HostKeysOf(store *crdt.Store, slots []crdt.Slot) (keys [][]byte) {
	for _, slot := range slots {
		if e, known := store.At(slot); known {
			if own, err := m.HostKey(e.Key); err == nil {
				keys = append(keys, own)
			}
		}
	}
	return keys
}

// impliedTimerValue returns the layout of the map's values if they have a bpf_timer that the agent
// may manage because of the option "idle-timeout" alone, without the option "timer". Otherwise it
// returns nil.
func impliedTimerValue(c option.Parsed, m mapwatch.Map) *layout.Layout {
	if c.ImpliedTimer() == 0 || !option.HasPlainKeys(m.Shape()) {
		return nil
	}
	if _, value, err := option.HostTypes(c.MapConfig, m); err == nil && hasTimer(value.Layout) {
		return &value.Layout
	}
	return nil
}

func hasTimer(l layout.Layout) bool {
	return l.Type == "struct bpf_timer" || slices.ContainsFunc(l.Fields, func(f layout.Field) bool { return hasTimer(f.Layout) })
}

// openTimers prepares to manage the bpf_timer of each element, which deletes the element after the
// idle time. It returns nil if idle is 0.
func openTimers(idle time.Duration, m mapwatch.Map, value layout.Layout) (*Timers, error) {
	if idle == 0 {
		return nil, nil
	}
	t, err := m.Timers(idle, value)
	if err != nil {
		return nil, err
	}
	return &Timers{Timers: t, Idle: idle, Due: make(map[string]bool)}, nil
}

// MayImplyTimers reports whether the values have a bpf_timer that the agent may start and stop
// because of the option "idle-timeout" alone, without the option "timer". m may be nil.
func (m *Translated) MayImplyTimers() bool { return m != nil && m.timedValue != nil }

// ImplyTimers makes the agent manage the timers with this idle time, or stop managing them if idle
// is 0. MayImplyTimers must be true. After an error, the timers are unchanged.
func (m *Translated) ImplyTimers(idle time.Duration) error {
	t, err := openTimers(idle, m.Map, *m.timedValue)
	if err != nil {
		return err
	}
	old := m.timers
	m.timers = t
	if old == nil {
		return nil
	}
	if t != nil {
		t.Due = old.Due
	}
	_ = old.Close() // Running timers keep their callback.
	return nil
}

// TimerIdle returns the idle time of the timers that the agent manages, or 0. m may be nil.
func (m *Translated) TimerIdle() time.Duration {
	if t := m.ManagedTimers(); t != nil {
		return t.Idle
	}
	return 0
}

// ManagedTimers returns the timers that the agent stops and starts, or nil. m may be nil.
func (m *Translated) ManagedTimers() *Timers {
	if m == nil {
		return nil
	}
	return m.timers
}

// References gives access to the reference count field in the elements of one kernel map.
type References struct {
	mapwatch.Window
	Place mapwatch.Counter
}

// openReferences returns nil if the map has no reference count field.
func openReferences(c option.MapConfig, m *Translated, value layout.Layout) (*References, error) {
	place := mapwatch.Counter(m.schema.Value.References())
	if place.Bytes == 0 {
		return nil, nil
	}
	if m.Map.Shape().CPUs > 0 || option.HasCopies(c) {
		return nil, fmt.Errorf("%w: references are for a map with one value for each key: leave the word out", option.ErrConfig)
	}
	w, err := m.Window(place, []mapwatch.Counter{place}, value)
	if err != nil {
		return nil, fmt.Errorf("count references: %w", err)
	}
	return &References{Window: w, Place: place}, nil
}

// References returns the map's reference count field, or nil if it has none. m may be nil.
func (m *Translated) References() *References {
	if m == nil {
		return nil
	}
	return m.references
}
