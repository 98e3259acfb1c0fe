package reconcile

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
)

// Reveal starts to replicate an element that the option "only" had excluded, because another entry
// refers to the element now. The argument by is the version of that entry. If the version is from
// before the agents ran, or from before a change of the map's fields, the element counts as
// pre-existing. Such an element may be a standby's old copy, which would win over the owner's
// element if it got the present time.
func (m *Map) Reveal(key, value []byte, by crdt.Version, now int64) {
	switch _, known := m.Store.Find(key); {
	case !by.Time.IsPreexisting() && (known || !by.Time.IsRecalled()):
		m.Unsettled.Again(key, now)
		m.Unsettled.Touch(key, now, now) // A standby replicates only recorded changes, so simulate a record.
	case !known && m.Options.Updates == policy.FateSpread:
		m.Conns.Preexisting.Import(key, engine.Element(value))
	default:
		m.Unsettled.Add(key, now)
	}
}
