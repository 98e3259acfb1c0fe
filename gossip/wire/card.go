package wire

import "net/netip"

// MaxSeeds bounds the addresses and the members of one Card.
const MaxSeeds = 1024

// Card is what a member says of its seeds to a member of another cluster. It travels in the push/pull
// of a join, there and back. Members of released versions send none, and skip it.
type Card struct {
	Seeds    []netip.AddrPort // what its seeds resolve to now
	Seedless bool             // it has no seeds
	Leads    []string         // members of other clusters to which its seeds lead, by name in memberlist
	BySeed   bool             // it calls, and the address is among those of its seeds
}

// Encode returns the frame. Of more than MaxSeeds addresses or members, the first ones count.
func (c Card) Encode(sender string) []byte {
	w := newFrame(KindCard, sender, 4, 256)
	seeds, leads := c.Seeds[:min(len(c.Seeds), MaxSeeds)], c.Leads[:min(len(c.Leads), MaxSeeds)]
	w.array(len(seeds))
	for _, addr := range seeds {
		w.text(addr.String())
	}
	w.flag(c.Seedless)
	w.texts(leads)
	w.flag(c.BySeed)
	return w.finish()
}

func decodeCard(r *reader) (c Card) {
	r.list(MaxSeeds, func() {
		addr, err := netip.ParseAddrPort(r.text(maxAddrBytes))
		if err != nil {
			r.fail("address of a seed: %v", err)
		}
		c.Seeds = append(c.Seeds, addr)
	})
	c.Seedless = r.flag()
	r.list(MaxSeeds, func() { c.Leads = append(c.Leads, r.text(maxNameBytes)) })
	c.BySeed = r.flag()
	return c
}
