package rumor

import (
	"cmp"
	"math"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
)

const (
	// FullMesh is the largest zone in which the origin of a change sends it to all other members.
	FullMesh = 32
	// minSuccessors is the least fan-out in a zone that is larger than FullMesh.
	minSuccessors = 3
	// maxImmediate is the largest fan-out at which Spread sends packets itself. Each packet costs the event loop about 10 µs.
	maxImmediate = 8
)

// Member is a snapshot of a living member that replicates a map.
type Member struct {
	Name     string // Name identifies the member's run, and orders the ring.
	Zone     string
	Forwards bool    // The member passes on the changes that it receives.
	Sender   *Sender // Sender is nil for the local member.
}

// Route says where this member sends the changes of one map. It is immutable: build a new Route when the members change.
type Route struct {
	local     []*Sender       // local lists the receivers of this member's own changes.
	forwarded []*Sender       // forwarded lists the receivers of changes from other members.
	meshed    map[string]bool // meshed has the node IDs that reach the whole zone themselves, and need no forwarding.
}

// NewRoute computes the route of a map from the members that replicate the map.
func NewRoute(self Member, others []Member) *Route {
	zones, relays := make(map[string][]Member), make(map[string][]Member)
	for _, m := range others {
		zones[m.Zone] = append(zones[m.Zone], m)
		if m.Forwards && m.Zone != self.Zone {
			relays[m.Zone] = append(relays[m.Zone], m)
		}
	}
	r := &Route{meshed: make(map[string]bool)}
	neighbours, position, mesh := audience(zones[self.Zone], self.Name)
	for _, m := range neighbours {
		r.local = append(r.local, m.Sender)
		if mesh {
			r.meshed[m.Sender.to.Node] = true
		}
	}
	if self.Forwards {
		r.forwarded = slices.Clip(r.local)
	}
	delete(zones, self.Zone)
	for zone, candidates := range zones {
		if len(relays[zone]) > 0 {
			candidates = relays[zone]
		}
		// Choosing by our position on the ring spreads this zone's members over the other zone's relays.
		slices.SortFunc(candidates, byName)
		r.local = append(r.local, candidates[position%len(candidates)].Sender)
	}
	return r
}

// Spread sends or queues the entries in some slots of a map's store. from is the node ID of the member that sent the
// entries, or empty for local changes. Only the store's event loop may call Spread. It never blocks, and copies slots.
func (r *Route) Spread(m Map, slots []crdt.Slot, from string) {
	lane, senders := laneLocal, r.local
	if from != "" {
		if r.meshed[from] {
			return
		}
		lane, senders = laneForwarded, r.forwarded
	}
	immediate := from == "" && len(senders) <= maxImmediate
	for _, s := range senders {
		if s.to.Node != from && !(immediate && s.sendNow(m, slots)) {
			s.enqueue(lane, m, slots, false)
		}
	}
}

// Addrs returns the addresses of all receivers.
func (r *Route) Addrs() (addrs []string) {
	for _, s := range r.local {
		addrs = append(addrs, s.to.Addr)
	}
	return addrs
}

func byName(a, b Member) int { return cmp.Compare(a.Name, b.Name) }

// audience selects the receivers within this member's zone: all others in a full mesh, else the successors on the
// ring. It sorts others, and also returns this member's position on the ring.
func audience(others []Member, self string) (chosen []Member, position int, mesh bool) {
	slices.SortFunc(others, byName)
	position, _ = slices.BinarySearchFunc(others, Member{Name: self}, byName)
	members := len(others) + 1
	if members <= FullMesh {
		return others, position, true
	}
	for _, d := range Successors(members) {
		chosen = append(chosen, others[(position+d-1)%len(others)])
	}
	return chosen, position, false
}

// Successors returns the distances on the ring from a member to those that it sends to:
// floor(log2(members)/2) of them, at least minSuccessors, from 1 on in geometric
// progression. The first alone would reach all members; together they do so in few hops.
// Each member also receives from as many.
func Successors(members int) []int {
	n := max(minSuccessors, int(math.Log2(float64(members))/2))
	distances := make([]int, n)
	for i := range distances {
		distances[i] = int(math.Round(math.Pow(float64(members), float64(i)/float64(n))))
		if i > 0 {
			distances[i] = max(distances[i], distances[i-1]+1)
		}
	}
	return distances
}
