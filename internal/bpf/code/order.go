package code

import "slices"

// A key of 4 bytes from a packet is usually an address. People type addresses, so they must know
// whether programs reverse it.

const addressBytes = 4

// packetByte returns the source of a byte of the packet. Only the order of neighbors matters, so few
// positions are told apart.
func (t *sets) packetByte(at int) set {
	return t.of(source{inPacket: true, place: place{at: at & (addressBytes - 1)}})
}

// packetBytes returns the sources of adjacent bytes of the packet.
func (t *sets) packetBytes(bytes int) []set {
	all := make([]set, bytes)
	for i := range all {
		all[i] = t.packetByte(i)
	}
	return all
}

// orders returns a Use for each key of 4 bytes that programs fill from the packet in only one order.
func (r *Reader) orders() (all []Use) {
	positions := make(map[place][]int)
	for f := range r.flows {
		if to := f.to.place(); f.from.inPacket && f.to.Key {
			positions[to] = append(positions[to], f.from.at)
		}
	}
	for id, m := range r.shapes {
		has := func(direction int) bool {
			for first := range addressBytes {
				matches := 0
				for i := range addressBytes {
					if slices.Contains(positions[place{id, true, i}], (first+direction*i)&(addressBytes-1)) {
						matches++
					}
				}
				if matches >= addressBytes-1 { // A mask may have removed the last byte of the address.
					return true
				}
			}
			return false
		}
		keeps, reverses := has(1), has(-1)
		if m.KeyBytes != addressBytes || m.Slots > 0 || keeps == reverses {
			continue
		}
		u := Use{Member: Member{id, true, 0, addressBytes}, Does: InPacketOrder}
		if reverses {
			u.Does = InHostOrder
		}
		all = append(all, u)
	}
	return all
}
