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
	// maxImmediate is the largest fan-out at which Spread sends packets itself. Each packet costs
	// the event loop about 10 µs.
	maxImmediate = 8
	// maxStandIns is how many members in a row can take the place of a silent receiver.
	maxStandIns = 4
	// farthest is the distance to the last successor, as a share of the ring. Hosts with adjacent names
	// often fail together, as in one rack, so this distance jumps over a third of the ring in either
	// direction. The value is the golden section, so repeated jumps spread evenly over the ring.
	farthest = 0.382
)

// Member is a snapshot of a living member that replicates a map.
type Member struct {
	Name     string // Name identifies the member's instance, and orders the ring.
	Zone     string
	Forwards bool    // The member passes on the changes that it receives.
	Sender   *Sender // Sender is nil for the local member.
}

// Route says where this member sends the changes of one map. It is immutable: build a new Route
// when the members change.
type Route struct {
	local     []hop // local lists the receivers of this member's own changes.
	forwarded []hop // forwarded lists the receivers of changes from other members.
	// meshed has the node IDs of the members that send to the whole zone, so their changes need no
	// forwarding.
	meshed map[string]bool
}

// hop is a receiver, followed by the members that forward in its place while it is silent. A
// receiver in a full mesh forwards nothing, and has no stand-ins.
type hop struct {
	members []Member
	pace    pace
}

// newHop returns the hop to ring[at]. Its stand-ins are the next members on the ring that forward.
func newHop(ring []Member, at int) hop {
	h := hop{members: []Member{ring[at%len(ring)]}}
	for i := 1; i < len(ring) && len(h.members) <= maxStandIns; i++ {
		if m := ring[(at+i)%len(ring)]; m.Forwards {
			h.members = append(h.members, m)
		}
	}
	return h
}

// receivers returns the members of a hop that get a rumor now: all up to the first one that is not
// silent.
func receivers(members []Member) []Member {
	for i := range len(members) - 1 {
		if !members[i].Sender.silent() {
			return members[:i+1]
		}
	}
	return members
}

// NewRoute computes the route of a map from the members that replicate the map.
func NewRoute(self Member, others []Member) *Route {
	zones := make(map[string][]Member)
	relays := make(map[string][]Member)
	for _, m := range others {
		zones[m.Zone] = append(zones[m.Zone], m)
		if m.Forwards && m.Zone != self.Zone {
			relays[m.Zone] = append(relays[m.Zone], m)
		}
	}
	r := &Route{meshed: make(map[string]bool)}
	hops, position, mesh := audience(zones[self.Zone], self.Name)
	r.local = hops
	if mesh {
		for _, h := range hops {
			r.meshed[h.members[0].Sender.to.Node] = true
		}
	}
	delete(zones, self.Zone)
	for zone, candidates := range zones {
		if len(relays[zone]) > 0 {
			candidates = relays[zone]
		}
		// Choosing by our position on the ring spreads this zone's members over the other zone's
		// relays.
		slices.SortFunc(candidates, byName)
		r.local = append(r.local, newHop(candidates, position))
	}
	if !mesh || len(r.local) > maxImmediate {
		for i := range r.local {
			r.local[i].pace = max(r.local[i].pace, adaptive)
		}
	}
	if self.Forwards {
		r.forwarded = r.local[:len(hops)]
	}
	return r
}

// Spread sends or queues the entries in some slots of a map's store. from is the node ID of the
// member that sent the entries, or empty for local changes. Only the store's event loop may call
// Spread. It never blocks, and copies slots.
func (r *Route) Spread(m Map, slots []crdt.Slot, from string) {
	lane := laneLocal
	hops := r.local
	if from != "" {
		if r.meshed[from] {
			return
		}
		lane = laneForwarded
		hops = r.forwarded
	}
	immediate := from == "" && len(hops) <= maxImmediate
	for _, h := range hops {
		for _, to := range receivers(h.members) {
			if s := to.Sender; s.to.Node != from && !(immediate && s.sendNow(m, slots, h.pace)) {
				s.pace.Store(uint32(h.pace))
				s.enqueue(lane, m, slots, false)
			}
		}
	}
}

// bypass queues the entries of an unacknowledged packet for the members that forward in place of
// its receiver.
func (r *Route) bypass(receiver *Sender, f *flight) {
	for _, h := range r.local {
		if at := slices.IndexFunc(h.members, func(m Member) bool { return m.Sender == receiver }); at >= 0 {
			for _, to := range receivers(h.members[at+1:]) {
				to.Sender.enqueue(f.lane, f.m, f.slots, false)
			}
		}
	}
}

// Addrs returns the addresses of all regular receivers, without the stand-ins that replace a silent
// receiver.
func (r *Route) Addrs() (addrs []string) {
	for _, h := range r.local {
		addrs = append(addrs, h.members[0].Sender.to.Addr)
	}
	return addrs
}

func byName(a, b Member) int { return cmp.Compare(a.Name, b.Name) }

// audience selects the receivers within this member's zone: all others in a full mesh, else the
// successors on the ring. It sorts others, and also returns this member's position on the ring.
func audience(others []Member, self string) (chosen []hop, position int, mesh bool) {
	slices.SortFunc(others, byName)
	position, _ = slices.BinarySearchFunc(others, Member{Name: self}, byName)
	members := len(others) + 1
	if members <= FullMesh {
		for i := range others {
			chosen = append(chosen, hop{members: others[i : i+1]})
		}
		return chosen, position, true
	}
	for _, d := range Successors(members) {
		h := newHop(others, position+d-1)
		if d > 1 {
			h.pace = shortcut
		}
		chosen = append(chosen, h)
	}
	return chosen, position, false
}

// Successors returns the ring distances from a member to the members that it sends to. There are
// floor(log2(members)/2) distances, but at least minSuccessors. They grow geometrically from 1,
// except the last one (see farthest). Distance 1 alone reaches all members, and every release uses
// it, so mixed clusters work. The other distances save hops. Each member receives from as many
// members as it sends to.
func Successors(members int) []int {
	n := max(minSuccessors, int(math.Log2(float64(members))/2))
	distances := make([]int, n)
	for i := range distances {
		distances[i] = int(math.Round(math.Pow(float64(members), float64(i)/float64(n))))
		if i > 0 {
			distances[i] = max(distances[i], distances[i-1]+1)
		}
	}
	distances[n-1] = int(math.Round(farthest * float64(members)))
	return distances
}
