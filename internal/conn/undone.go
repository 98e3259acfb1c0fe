package conn

import (
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
)

// undoneDeletes is how often the agent must have restored the same connection after a local delete
// before it reports that. One or two such deletes are normal: this host's cleanup is often just
// ahead of the owner's.
const undoneDeletes = 3

const (
	// undoneElements limits for how many elements Undone counts deletes. When the limit is reached,
	// Undone starts over with other elements once it has watched these for long enough.
	undoneElements = 4096
	// undoingLasts is how long after the latest undone delete the problem is still reported. Some
	// cleanups run only every few minutes.
	undoingLasts = 10 * time.Minute
)

// Undone detects that the agent keeps restoring the same connections, which a cleanup on this host
// keeps deleting. In a map without Options.IdleTimeout it reports the first undone delete, because
// an operator lifts a ban only once.
type Undone struct {
	options *policy.Options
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
	if u.options.Deletes != policy.FateOwn {
		return
	}
	if u.options.IdleTimeout == 0 {
		u.latest.slot = slot
		u.latest.at = now
		return
	}
	c, counted := u.deletes[slot]
	if !counted {
		full := len(u.deletes) >= undoneElements
		outdated := time.Duration(now-u.began) > 2*undoneDeletes*undoingLasts
		if u.deletes == nil || (full && outdated) {
			u.deletes = make(map[crdt.Slot]changes)
			u.began = now
		} else if full {
			return
		}
		c.since = now
	}
	c.count++
	u.deletes[slot] = c
	// The last-packet times that are replicated to this host lag behind the owner's by up to twice
	// Options.Refresh. So this host's cleanup may delete an element that much earlier than the
	// owner's cleanup does. While the owner is alive, that is normal and is not reported.
	early := 2 * max(u.options.Refresh, u.options.Kept/2)
	if c.count >= undoneDeletes && (u.owners.isAbsent(u.owners.store.VersionAt(slot).Member) || time.Duration(now-c.since) > early) {
		u.latest.slot = slot
		u.latest.at = now
	}
}

// ended forgets the undone deletes of the entry in a slot, because the entry has been deleted.
func (u *Undone) ended(slot crdt.Slot) {
	delete(u.deletes, slot)
	if u.latest.slot == slot {
		u.latest.at = 0
	}
}

// Owner returns the owner of an element whose deletes the agent keeps undoing, or "" if there is no
// such element.
func (u *Undone) Owner(now int64) string {
	if u.latest.at == 0 || time.Duration(now-u.latest.at) > undoingLasts || u.options.Deletes != policy.FateOwn {
		return ""
	}
	member := u.owners.store.VersionAt(u.latest.slot).Member
	if member == u.owners.member || u.owners.members.Presence(member).Gone {
		return "" // The owner is this member or has left, so the next delete will be replicated, not undone.
	}
	return member
}
