package node

import "github.com/mapgossip/mapgossip/crdt"

// With ApplyTakeover, connections of the active host wait in the store of the other one. Their ports leave
// the queue there all the same, as if the elements were in the kernel map. So when traffic comes, the next
// ports are free, however many connections there are, and also before the command to take over.

// followPorts takes the ports of entries that have just begun to wait out of the queue. It gives back those of
// entries that have ended, also by a timer.
func (n *owner) followPorts(b *binding, saved []crdt.Slot) {
	for _, f := range b.freePorts() {
		n.followPortsOf(b, f, saved)
		n.awaitPause(b, f)
	}
}

func (n *owner) followPortsOf(b *binding, f *freePorts, saved []crdt.Slot) {
	if f.list == nil || !f.begun || f.proof.failed || f.timed == nil && len(f.shared) == 0 && !b.Standby.On() {
		return
	}
	t := b.translation()
	filled, _ := n.cluster.Filled(b.Name)
	for _, slot := range saved {
		e, known := b.Store.At(slot)
		if !known {
			continue
		}
		key := string(t.showKey(e.Key))
		if e.Deleted {
			f.release(key)
			f.ended(key)
			continue
		}
		port := f.port.in([]byte(key), t.showValue(e.Value))
		if b.Backlog.HoldsBack(slot) {
			f.hold(key, port, filled)
		}
		f.share(port, key)
	}
	f.takeNext()
}

// holdAll is followPorts for all entries, if these have begun or ended to wait in another way: the role has
// changed, the agent has just started, or a program has removed elements on standby.
func (n *owner) holdAll(b *binding) {
	for _, f := range b.freePorts() {
		n.holdAllOf(b, f)
	}
}

func (n *owner) holdAllOf(b *binding, f *freePorts) {
	if f.list == nil || f.proof.failed || b.stage != live || b.Backlog.Held() == len(f.held) {
		return
	}
	t, waits := b.translation(), make(map[string]bool)
	filled, _ := n.cluster.Filled(b.Name)
	for slot := range b.Store.Slots() {
		pending, _ := b.Backlog.Lacks(slot) // a takeover is at work
		if !pending && !b.Backlog.HoldsBack(slot) {
			continue
		}
		e, _ := b.Store.At(slot)
		key := t.showKey(e.Key)
		if waits[string(key)] = !e.Deleted; !pending {
			f.hold(string(key), f.port.in(key, t.showValue(e.Value)), filled)
		}
	}
	for key := range f.held {
		if !waits[key] {
			f.release(key)
		}
	}
}

// hold notes that an element waits. isNew: the queue should have its port. Until the map is filled, an earlier
// agent may have taken that out.
func (f *freePorts) hold(key, port string, isNew bool) {
	if was, waits := f.held[key]; waits && was == port {
		return
	}
	f.release(key)
	switch f.held[key] = port; {
	case port == "":
	case isNew:
		f.use(port, key, portInserted)
	default:
		f.use(port, key, portFound)
	}
}

// release notes that an element no longer waits, and that the kernel map does not have it.
func (f *freePorts) release(key string) {
	if port, waited := f.held[key]; waited {
		if delete(f.held, key); port != "" {
			f.giveBack(port, []byte(key))
		}
	}
}
