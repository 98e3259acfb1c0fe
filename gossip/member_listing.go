package gossip

import (
	"math"
	"net/netip"
	"time"
)

// A dead member has departed if a seed's name listed it and no longer does. That holds only for a name that
// lists all hosts, and some name servers answer with a sample. So the last answer that listed the dead member must
// have listed all long-standing members, too. A member is long-standing if an earlier answer listed it, if it had run for
// listingLag, or if it started no later than one round of lookups after the dead member.
//
// Members that are gone and unlisted by now do not count, because a pool that shrinks drops its hosts one by one.

// listingLag is how long a name may take to list a new host: a common TTL.
const listingLag = 5 * time.Minute

// listing is one answer for a seed's name. It never changes.
type listing struct {
	seed  string
	at    time.Time
	addrs map[string]bool // nil: an earlier run saved the listing, and had found it complete
}

func newListing(seed string, addrs []netip.AddrPort, at time.Time) *listing {
	l := &listing{seed: seed, at: at, addrs: make(map[string]bool, len(addrs))}
	for _, addr := range addrs {
		l.addrs[addr.String()] = true
	}
	return l
}

// listings compares the members with the latest answers of all names. It is valid while the guard is held.
type listings struct {
	members  *members
	byAddr   map[string]*listing // the longest answer with that address
	resolved map[string]bool     // by seed
	omitted  map[*listing]int64  // caches oldestOmitted, because most members share one listing
}

func (ro *roster) listingsLocked() listings {
	ls := listings{members: ro.members, byAddr: make(map[string]*listing), resolved: make(map[string]bool), omitted: make(map[*listing]int64)}
	for _, d := range ro.contacts.seeds {
		if d.listing == nil {
			continue
		}
		ls.resolved[d.text] = true
		for addr := range d.listing.addrs {
			if other := ls.byAddr[addr]; other == nil || len(other.addrs) <= len(d.listing.addrs) {
				ls.byAddr[addr] = d.listing
			}
		}
	}
	return ls
}

// authority returns the seed whose name can prove the member's departure; empty if there is none.
func (ls listings) authority(r *member) string {
	if r.listing == nil || r.listing.addrs != nil && ls.oldestOmitted(r.listing) <= r.Start+int64(retryMax) {
		return ""
	}
	return r.listing.seed
}

// oldestOmitted returns the earliest start of the members that an answer omitted. A member that is long-standing
// regardless of who died counts as infinitely old.
func (ls listings) oldestOmitted(l *listing) int64 {
	if start, cached := ls.omitted[l]; cached {
		return start
	}
	start := int64(math.MaxInt64)
	for _, r := range ls.members.byName {
		switch {
		case l.addrs[r.addr] || r.gone() && r.name != ls.members.self && ls.byAddr[r.addr] == nil:
		case !r.firstListed.IsZero() && !r.firstListed.After(l.at), r.Start < l.at.Add(-listingLag).UnixNano():
			start = math.MinInt64
		default:
			start = min(start, r.Start)
		}
	}
	ls.omitted[l] = start
	return start
}

// followNamesLocked notes which answer lists each member, and removes the dead members that have departed. A name
// that has not resolved in this run proves nothing.
func (ro *roster) followNamesLocked() {
	ls := ro.listingsLocked()
	if len(ls.byAddr) == 0 {
		return
	}
	taken := make(map[string]bool) // a name that lists one of these means the living member
	for _, r := range ro.members.byName {
		taken[r.addr] = taken[r.addr] || !r.gone()
	}
	latest := ro.members.latestGone()
	for _, r := range ro.members.byName {
		if l := ls.byAddr[r.addr]; l != nil && (!r.gone() || !taken[r.addr]) {
			if r.listing = l; r.firstListed.IsZero() {
				r.firstListed = l.at
			}
		} else if latest[r.Node] == r && ro.members.awaits(r) && ls.resolved[ls.authority(r)] {
			r.removed = true
			ro.mu.logLater(ro.log.Info, "member is not expected back: it is dead, and the seed no longer lists it", "member", r.Node, "addr", r.addr, "seed", r.listing.seed)
		}
	}
}
