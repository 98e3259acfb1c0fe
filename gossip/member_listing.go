package gossip

import (
	"math"
	"net/netip"
	"time"
)

// A dead member is not expected back if a seed's DNS name once listed its address and has since
// dropped it. That is valid only for a name that lists all hosts, and some name servers answer with
// a sample. So the last answer that listed the dead member must also have listed all long-standing
// members. A member is long-standing if an earlier answer listed it, if it had run for listingLag,
// or if it started no later than one round of lookups after the dead member.
//
// Members that are both gone and unlisted by now are ignored, because a shrinking pool drops its
// hosts one by one.

// listingLag is how long DNS may take to list a new host. The value is a common TTL.
const listingLag = 5 * time.Minute

// listing is one DNS answer for a seed's name. It is immutable.
type listing struct {
	seed  string
	at    time.Time
	addrs map[string]bool // addrs is nil if an earlier process saved the listing after finding it complete.
}

func newListing(seed string, addrs []netip.AddrPort, at time.Time) *listing {
	l := &listing{seed: seed, at: at, addrs: make(map[string]bool, len(addrs))}
	for _, addr := range addrs {
		l.addrs[addr.String()] = true
	}
	return l
}

// listings indexes the latest DNS answers of all seeds, to compare them with the members. It is
// valid only while the membership lock is held.
type listings struct {
	members  *members
	byAddr   map[string]*listing // byAddr has the longest answer that contains each address.
	resolved map[string]bool     // resolved marks the seeds that have an answer.
	omitted  map[*listing]int64  // omitted caches oldestOmitted, because most members share one listing.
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

// authority returns the seed whose DNS name can be trusted to list all hosts, because its answer
// listed r together with all long-standing members. If that name stops listing r, a dead r is not
// expected back. The result is "" if there is no such seed.
func (ls listings) authority(r *member) string {
	if r.listing == nil || r.listing.addrs != nil && ls.oldestOmitted(r.listing) <= r.Start+int64(retryMax) {
		return ""
	}
	return r.listing.seed
}

// oldestOmitted returns the earliest start time of the members that a DNS answer omitted. A member
// counts as infinitely old if an earlier answer listed it, or if it had run for listingLag.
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

// followNamesLocked records which DNS answer lists each member, and marks dead members as removed once
// DNS has dropped them. A name that has not resolved since this process started proves nothing.
func (ro *roster) followNamesLocked(ls listings) {
	if len(ls.byAddr) == 0 {
		return
	}
	// taken marks the addresses of living members. DNS entries for these addresses say nothing
	// about a dead member.
	taken := make(map[string]bool)
	for _, r := range ro.members.byName {
		taken[r.addr] = taken[r.addr] || !r.gone()
	}
	latest := ro.members.latestGone()
	for _, r := range ro.members.byName {
		if l := ls.byAddr[r.addr]; l != nil && (!r.gone() || !taken[r.addr]) {
			r.listing = l
			if r.firstListed.IsZero() {
				r.firstListed = l.at
			}
		} else if latest[r.Node] == r && ro.members.awaits(r) && ls.resolved[ls.authority(r)] {
			r.removed = true
			ro.mu.logLater(ro.log.Info, "member is not expected back: it is dead, and the seed no longer lists it", "member", r.Node, "addr", r.addr, "seed", r.listing.seed)
		}
	}
}
