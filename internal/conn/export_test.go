package conn

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
)

func (cs *Conns) Expire(e crdt.Entry, now int64) { cs.expire(e, now) }

func (u *Uses) Hidden() bool { return u.hidden() }

func (f *Preexisting) VersionOf(key []byte) crdt.Version { return f.versionOf(key) }

// UseTimes returns when a parent of an element was last used, when this host last used the element, and
// up to when all uses are known.
func (cs *Conns) UseTimes(slot crdt.Slot) (parent, here, watermark int64) {
	return cs.keys.last(parentUsedAt, slot), cs.keys.last(usedHere, slot), cs.Uses.watermark
}

func (s *Activity) Beside() int64 { return s.beside }

// Delay returns whether the delete of a key waits for a last lookup, whether that has spared the element,
// and since when it waits.
func Delay(u *engine.UnsettledKey) (waits, isSpared bool, since int64) {
	if d := engine.Note[delayedDelete](u); d != nil {
		since = d.endedAt
	}
	return heldOf(u) != 0, heldOf(u) == spared, since
}
