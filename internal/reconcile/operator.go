package reconcile

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
)

// An edit is a write that a person or a script requests of the agent.
//
// It is a local change that the kernel map does not have yet. The rules that undo a program's
// changes do not apply, and its version has the present time. All members therefore
// accept it, whoever owns the entry.

// Effect is what an edit does to the entry of its key.
type Effect uint8

const (
	EffectAbsent  Effect = iota // The write deletes a key that has no value.
	EffectDeleted               // The write deletes a value.
	EffectAdded                 // The key had no value.
	EffectChanged               // The key had another value.
	EffectRenewed               // The key had the same value, and only gets a new version.
)

// PreviewEdit returns the Effect that Edit would have, and changes nothing.
func (m *Map) PreviewEdit(key []byte, c engine.Content) Effect {
	cur, known := m.Store.Get(key)
	return m.effect(engine.Content{Present: known && !cur.Deleted, Value: cur.Value}, c)
}

func (m *Map) effect(was, is engine.Content) Effect {
	switch {
	case !is.Present && !was.Present:
		return EffectAbsent
	case !is.Present:
		return EffectDeleted
	case !was.Present:
		return EffectAdded
	case m.Values.Holds(was, is):
		return EffectRenewed
	}
	return EffectChanged
}

// EditDeletesCount reports whether an operator's delete would take lasting effect. It returns false
// on standby if the agent manages the map's timers, because the active host lets only its own
// timers delete elements.
func (m *Map) EditDeletesCount() bool {
	return !m.Standby.On() || !m.Options.AdoptsTimers()
}

// Edit gives a key a new version with the content c, and queues the entry for the kernel map. wall
// is now as wall time. The first scan must be over. Edit does not retain the memory of its
// arguments, and fails only if a size is wrong.
func (m *Map) Edit(key []byte, c engine.Content, wall, now int64) (crdt.Slot, Effect, error) {
	return m.EditAs(key, c, m.EditVersion(key, c, wall, false), now)
}

// EditVersion returns the version that Edit gives a write, or that of an undo.
func (m *Map) EditVersion(key []byte, c engine.Content, wall int64, undoes bool) crdt.Version {
	cur, _ := m.Store.Get(key)
	// If a tombstone is only one logical step after the entry, the owner treats it as an automatic
	// delete and may refuse it. So the edit gets a later wall time than the entry, even if this
	// host's clock is behind.
	version := m.Stamps.Version(max(wall, cur.Version.Time.Wall+1), cur.Version.Time)
	if c.Present && m.IsBare(c) {
		return m.AsZeroing(version)
	}
	if undoes {
		version.Time = version.Time.AsUndo()
	}
	return version
}

// EditAs is Edit with a version, which must be later than that of the key's entry. The error is
// crdt.ErrDeleted if the store has had that version, and has collected the key's tombstone.
func (m *Map) EditAs(key []byte, c engine.Content, version crdt.Version, now int64) (crdt.Slot, Effect, error) {
	effect := m.PreviewEdit(key, c)
	slot, err := m.Put(crdt.Entry{Key: key, Value: c.Value, Deleted: !c.Present, Version: version}, now)
	return slot, effect, err
}
