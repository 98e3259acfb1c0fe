package policy

import (
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
)

// Packets look a dependent up without changing it. So the owner's LRU map spares the element, while
// the maps of other hosts evict their copies by age. The agent therefore writes the copy of a used
// element again before the kernel can evict it.
//
// HAZARD: if new elements replace a quarter of the map within one Options.Refresh, the kernel can
// evict a copy first. The copy is then missing until its parent gets a new version.

// RewriteCopy schedules the write of a dependent whose copy an LRU map has evicted, or soon will.
// The argument by is the version that the parent got for its latest use. A lookup comes first,
// because a program may have given the key to a new connection.
func (l *LRU) RewriteCopy(slot crdt.Slot, e crdt.Entry, by crdt.Version, now int64) {
	m := l.m
	c := &l.Cache
	o := &m.Options
	hasTimer := o.HasTimer || o.Timer > 0
	severalValues := o.Copies || o.PerCPU
	active := !m.Standby.now && m.Phase == Running
	switch {
	case !c.capacity.Evicts() || o.SendOnly || severalValues:
	case hasTimer: // A write would cancel the timer.
	case by.Member == m.Member || by.Member != e.Version.Member || !active:
	case c.keys.Waits(slot):
		l.reinsertCopy(slot, now)
	// The copy is far from eviction, even if every unreplicated element of the map is newer than
	// the copy.
	case c.since(c.position(slot))+c.capacity.private() < c.capacity.limit/4:
	case time.Duration(now-c.keys.History(slot).ApplyEnd) < o.Kept/4: // This use of the parent has caused a write already.
	default:
		engine.MakeNote[lruNote](m.Unsettled.Add(e.Key, now)).rewrite = true
	}
}
