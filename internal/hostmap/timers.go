package hostmap

import (
	"fmt"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
)

// Timers are the timers of the elements of one kernel map.
type Timers struct {
	mapwatch.Timers
	Due map[string]bool // keys, in host form
	Err error           // why these have no timer yet

	Unasked error // why the latest poll may have missed a use
	Unread  error // why Armed failed for the latest scan
}

// Armed reads the whole map, and returns a function that is false for the keys, in host form, whose timers were
// stopped. A scan asks only about the others, because Running marks the elements of an LRU map as used.
func (t *Timers) Armed() (func(key []byte) bool, error) {
	if reader, can := t.Timers.(interface {
		Armed() (func(key []byte) bool, error)
	}); can {
		if armed, err := reader.Armed(); armed != nil || err != nil {
			return armed, err
		}
	}
	return func([]byte) bool { return true }, nil
}

// managesTimers reports whether the agent stops and starts the timers in a map.
func managesTimers(c option.MapConfig) bool { return c.Timer != 0 }

// openTimers returns nil if the agent manages no timers in the map.
func openTimers(c option.MapConfig, m mapwatch.Map, value layout.Layout) (*Timers, error) {
	if !managesTimers(c) {
		return nil, nil
	}
	t, err := m.Timers(c.Timer, value)
	if err != nil {
		return nil, err
	}
	return &Timers{Timers: t, Due: make(map[string]bool)}, nil
}

// ManagedTimers returns the timers that the agent stops and starts, or nil. m may be nil.
func (m *Translated) ManagedTimers() *Timers {
	if m == nil {
		return nil
	}
	return m.timers
}

// References is the field in which the elements of one kernel map count their references.
type References struct {
	mapwatch.Window
	Place mapwatch.Counter
}

// openReferences returns nil if the map counts none.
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

// References returns nil if the elements count none. m may be nil.
func (m *Translated) References() *References {
	if m == nil {
		return nil
	}
	return m.references
}
