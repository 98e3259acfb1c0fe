package wire

import "net/netip"

// MaxSeeds limits the lengths of Card.Seeds and Card.Leads.
const MaxSeeds = 1024

// Card describes a member's seeds to a member of another cluster, so that both can decide whether
// the clusters merge. It travels in both directions in the push/pull of a join.
type Card struct {
	Seeds    []netip.AddrPort // Seeds lists the addresses to which the sender's seeds currently resolve.
	Seedless bool             // The sender has no seeds.
	Leads    []string         // Leads has the memberlist names of the members of other clusters that the sender's seeds lead to.
	BySeed   bool             // The sender is joining, and the address that it dialled is one of its seeds.
}

// Encode returns the frame. It truncates Seeds and Leads to MaxSeeds items each.
func (c Card) Encode(sender string) []byte {
	w := newFrame(KindCard, sender, 4, 256)
	seeds := c.Seeds[:min(len(c.Seeds), MaxSeeds)]
	leads := c.Leads[:min(len(c.Leads), MaxSeeds)]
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
