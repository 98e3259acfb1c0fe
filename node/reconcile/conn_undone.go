package reconcile

import (
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// The cleanups of two hosts race, so the agent undoes one or two deletes of many elements. It reports that only once it has
// undone undoneDeletes deletes of the same element.
const undoneDeletes = 3

const (
	// Undone counts the deletes of at most undoneElements elements. It starts over with others once it has watched these for
	// long enough.
	undoneElements = 4096
	// The undoing is reported for undoingLasts after the latest delete, because some cleanups run only every few minutes.
	undoingLasts = 10 * time.Minute
)

// Undone detects that the agent keeps restoring the same elements, which a cleanup on this host keeps deleting.
type Undone struct {
	options *Options
	owners  *Owners

	deletes map[crdt.Slot]changes
	began   int64 // boot time: when deletes was last emptied
	latest  struct {
		slot crdt.Slot
		at   int64 // boot time: when the element's delete was last undone; 0: there is nothing to report
	}
}

// note counts an undone delete of the entry in a slot.
func (u *Undone) note(slot crdt.Slot, now int64) {
	if u.options.Deletes != FateOwn {
		return
	}
	c, counted := u.deletes[slot]
	if !counted {
		full := len(u.deletes) >= undoneElements
		if u.deletes == nil || full && time.Duration(now-u.began) > 2*undoneDeletes*undoingLasts {
			u.deletes, u.began = make(map[crdt.Slot]changes), now
		} else if full {
			return
		}
		c.since = now
	}
	c.count++
	u.deletes[slot] = c
	// This host's times are up to two refreshes behind those of a living owner, so its cleanup is early by that much.
	early := 2 * max(u.options.Refresh, u.options.Kept/2)
	if c.count >= undoneDeletes && (u.owners.isAbsent(u.owners.store.VersionAt(slot).Member) || time.Duration(now-c.since) > early) {
		u.latest.slot, u.latest.at = slot, now
	}
}

// ended stops counting for the entry in a slot, which has been deleted.
func (u *Undone) ended(slot crdt.Slot) {
	if len(u.deletes) == 0 {
		return
	}
	if delete(u.deletes, slot); u.latest.slot == slot {
		u.latest.at = 0
	}
}

// Owner returns the owner of an element whose deletes the agent keeps undoing, or "" if there is no such element.
func (u *Undone) Owner(now int64) string {
	if u.latest.at == 0 || time.Duration(now-u.latest.at) > undoingLasts || u.options.Deletes != FateOwn {
		return ""
	}
	member := u.owners.store.VersionAt(u.latest.slot).Member
	if member == u.owners.member || u.owners.Presence(member).Gone {
		return "" // The next delete will count, so the undoing is over.
	}
	return member
}
