package gossip

import (
	"cmp"
	"math"
	"slices"
)

const (
	// In a zone of up to fullMesh members, the origin of a change sends it to all others.
	fullMesh = 32
	// In a larger one, each member sends a change to minSuccessors others or more.
	minSuccessors = 3
)

// route is where this member sends the changes of one map.
type route struct {
	local  []*peer         // get local changes: the audience in this member's zone, and a member of each other zone
	passed []*peer         // get what others sent: that audience, or nobody while the map is filled
	direct map[string]bool // node IDs that send their changes to all of this zone themselves
}

// audience chooses which members of a zone get a rumor. peers are its other members that take part
// in the map, self is this one's name. Up to fullMesh members, the origin sends to all others
// (small). In a larger zone, all members form a ring by name. The origin sends to its successors
// on the ring, and so does each member to which the rumor is new. audience sorts peers. at is the
// place of self among them.
func audience(peers []*peer, self string) (chosen []*peer, at int, small bool) {
	slices.SortFunc(peers, func(a, b *peer) int { return cmp.Compare(a.name, b.name) })
	at, _ = slices.BinarySearchFunc(peers, self, func(p *peer, name string) int { return cmp.Compare(p.name, name) })
	members := len(peers) + 1
	if members <= fullMesh {
		return peers, at, true
	}
	for _, d := range successors(members) {
		chosen = append(chosen, peers[(at+d-1)%len(peers)])
	}
	return chosen, at, false
}

// successors returns the distances on the ring from a member to those that it sends to:
// floor(log2(members)/2) of them, at least minSuccessors, from 1 on in geometric
// progression. The first alone would reach all members; together they do so in few hops.
// Each member also receives from as many.
func successors(members int) []int {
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
