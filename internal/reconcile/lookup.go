package reconcile

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
)

// DueLookups returns at most limit unsettled keys that must be looked up now. The caller passes the
// results to LookedUp.
func (m *Map) DueLookups(limit int, now int64) (keys []string) {
	m.due = m.due[:0]
	for len(keys) < limit {
		key, u := m.Unsettled.NextLookup(now)
		if u == nil {
			break
		}
		if !m.Conns.LastLookups.Delays(u, now) {
			keys, m.due = append(keys, key), append(m.due, u)
		}
	}
	return keys
}

// LookedUp takes the contents of the keys of DueLookups, as engine.Unsettled.LookedUp does, with nil
// for an unreadable key. It reports whether policy.Map.SuspectsDelete is true of any key.
func (m *Map) LookedUp(keys []string, contents [][]engine.Content, at int64) (suspectsDelete bool) {
	for i, u := range m.due {
		if contents[i] == nil {
			m.Unsettled.Failed(u, at)
			continue
		}
		m.Unsettled.LookedUp(u, contents[i], at)
		suspectsDelete = suspectsDelete || m.SuspectsDelete(keys[i], u)
	}
	clear(m.due)
	return suspectsDelete
}

// Settle is that of the engine.
func (m *Map) Settle(watermark, now int64, wall func(boot int64) int64) {
	m.Standby.Pass(watermark)
	m.Engine.Settle(watermark, now, wall)
}

// Precedes reports whether a content is the base of the entry in a slot. If so, Expects is true, too,
// but Precedes need not search for the key.
func (m *Map) Precedes(slot crdt.Slot, kernel engine.Content) bool {
	return m.Keys.Base(slot) == m.Values.Fingerprint(kernel)
}

// Waits reports whether the kernel map lacks the entry of a key.
func (m *Map) Waits(key []byte) bool {
	slot, known := m.Store.Find(key)
	return known && m.Keys.Waits(slot)
}
