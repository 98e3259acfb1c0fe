package gossip

import (
	"iter"
	"net/netip"
	"slices"
	"time"
)

// A seed's DNS name may resolve to all hosts of a large cluster. One join learns all members, and costs
// a push/pull of the whole list, so a member does not dial every address of such a "long" name:
//
//   - A member that still looks for peers dials one address at a time, and more at once as attempts
//     fail or hang.
//   - Afterwards, the members share the work of dialling the listed addresses that belong to no
//     member. Each such address gets about rejoiners attempts per round, so separate clusters
//     behind one name still find each other.

// joinPatience is how long a member that looks for peers waits for a join at one address of a long
// DNS answer, before it also dials the next address.
const joinPatience = time.Second

// isLong reports whether the seed has more addresses than one round would try.
func (d *seed) isLong() bool { return len(d.addrs) > triesAtOnce }

// ofLongNames splits the join addresses in w.first by origin. If listed is true, it yields those
// from a DNS answer with too many addresses to dial them all. Otherwise it yields the rest.
func (w wanted) ofLongNames(listed bool) iter.Seq[netip.AddrPort] {
	return func(yield func(netip.AddrPort) bool) {
		for addr := range w.first {
			if w.listed[addr] == listed && !yield(addr) {
				return
			}
		}
	}
}

// quotaLocked returns how many addresses this round of joining may dial, of those from DNS answers
// that are too long to dial in full.
func (j *joiner) quotaLocked(w wanted) int {
	listed := 0
	fruitless := 0
	pending := 0
	for addr := range w.ofLongNames(true) {
		listed++
		switch a := j.contacts.attempts[addr]; {
		case a == nil || a.began.IsZero():
		case a.busy && time.Since(a.began) < joinPatience:
			pending++
		default:
			fruitless++
		}
	}
	switch {
	case listed == 0:
		return 0
	case j.seeksLocked():
		return max(min(fruitless+1, triesAtOnce)-pending, 0)
	case pending == 0 && j.random.IntN(len(j.members.peers())+1) < rejoiners*listed:
		return 1
	}
	return 0
}

// seeksLocked reports whether this member depends on its own join attempts: it has no peer, or no
// peer can serve the initial sync of one of its maps. Such a map becomes ready only after this
// member has tried every address of its seeds.
func (j *joiner) seeksLocked() bool {
	if len(j.members.peers()) == 0 {
		return true
	}
	return j.readiness.isReady() && slices.ContainsFunc(j.readiness.maps.all(), func(m *localMap) bool {
		return !m.filled && len(j.members.peersWhere(func(r *member) bool { return r.filled(m) })) == 0
	})
}
