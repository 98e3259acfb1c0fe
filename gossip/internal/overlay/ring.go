package overlay

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
)

// Rings is the number of rings. A ring orders all members by a hash of their node IDs, and adjacent
// members are neighbours. One ring would connect all members. Three independent rings bypass
// members that hang, and keep paths logarithmic (Law and Siu, "Distributed construction of random
// expander networks", 2003).
const Rings = 3

// Position is a member's place on each ring. It is part of the protocol.
type Position [Rings]uint64

// PositionOf returns the position of a node ID, so a restarted member has the same neighbours as
// before.
func PositionOf(node string) (p Position) {
	sum := sha256.Sum256([]byte(node))
	for ring := range p {
		p[ring] = binary.BigEndian.Uint64(sum[8*ring:])
	}
	return p
}

// ID returns the number that identifies one instance of a member in summaries. name is the
// instance's name in memberlist.
func ID(name string) uint64 { return PositionOf(name)[0] }

// Neighbours returns the predecessor and the successor of self on each ring, without duplicates. The
// relation is symmetric, and a join or a loss changes the neighbours of at most 2*Rings other members.
func Neighbours[M comparable](self Position, others []M, position func(M) Position) (chosen []M) {
	if len(others) == 0 {
		return nil
	}
	for ring := range Rings {
		distance := func(m M) uint64 { return position(m)[ring] - self[ring] }
		next, previous := others[0], others[0]
		for _, m := range others[1:] {
			if d := distance(m); d < distance(next) {
				next = m
			} else if d > distance(previous) {
				previous = m
			}
		}
		for _, m := range []M{next, previous} {
			if !slices.Contains(chosen, m) {
				chosen = append(chosen, m)
			}
		}
	}
	return chosen
}
