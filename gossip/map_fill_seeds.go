package gossip

// untriedSeedLocked returns an address of a seed at which the first attempt to join has not ended; "" if none.
func (k *knowledge) untriedSeedLocked() string {
	there := map[string]bool{k.members.ownAddr(): true}
	for _, p := range k.members.peers() {
		there[p.addr] = true
	}
	for _, d := range k.contacts.seeds {
		for _, addr := range d.addrs {
			if a := k.contacts.attempts[addr]; !there[addr.String()] && a != nil && (a.busy && a.fruitless+a.refused == 0 || a.began.IsZero()) {
				return addr.String()
			}
		}
	}
	return ""
}
