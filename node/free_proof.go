package node

import (
	"errors"
	"fmt"
)

// MapOptions.Free may name the bytes of a port in another order than the queue has them. Then elements seem to use
// ports that it never had. So the agent knows all ports that were in the queue, and gives back no others.
//
// If the queue has nearly all numbers, it also has these ports, and the agent takes them out. But a program has taken
// out the port of each connection that it began. So once there are freeOwn of these, the agent looks whether the queue
// still has theirs.
//
// HAZARD: elements are there when the agent starts, and the queue lacks their ports. An earlier run may have taken these
// out, so the agent gives them back, also if they were never there.

const (
	freeOwn  = 20
	freeVain = 20 // from so many ports on that the queue never had, the status says so
)

// freeProof says whether the queue has the bytes that MapOptions.Free makes up.
type freeProof struct {
	from         int64  // wall: connections that are younger have taken their ports out of this queue
	changes      uint64 // Counters.Local from which on there may be enough of these
	done, failed bool   // failed: the agent leaves the queue alone

	// inherits: an earlier run on standby may have taken out ports whose elements the kernel map never had. So until
	// the map is filled, the port of each entry is known.
	inherits bool

	known       map[string]bool // ports that the queue had, or may have had before this run
	had, lacked int             // how many ports of new elements the queue had, and how many it never had
	turned      int             // how many of the latter it had in the other byte order
}

// lack counts the port of an element if the queue never had it.
func (f *freePorts) lack(port string, d doubt) {
	p := &f.proof
	if d.why != portInserted || p.known[port] {
		return
	}
	p.lacked++
	if value, err := f.Map.Lookup([]byte(d.key)); err == nil && f.turnedPort.Reference != nil && p.known[f.turnedPort.in([]byte(d.key), value)] {
		p.turned++
	}
}

// misnamed returns an error if MapOptions.Free names other bytes than the queue has.
func (f *freePorts) misnamed() error {
	switch p := &f.proof; {
	case p.lacked < freeVain || p.lacked <= p.had:
		return nil
	case p.turned > p.lacked/2:
		return fmt.Errorf("free %s: the queue has the ports of elements in the other byte order: write %s instead of %s", f.target, f.turnedPort.text, f.port.text)
	}
	return fmt.Errorf("free %s: the queue had few or none of the ports that elements of other hosts use here: name its bytes in their order, and where it has them (at), then let your program make a new queue. Or leave free out if each host has ports of its own", f.target)
}

// proveFree looks once for each queue.
func (n *owner) proveFree(b *binding) {
	for _, f := range b.freePorts() {
		n.endInheritance(b, f)
		n.proveQueue(b, f)
	}
}

// endInheritance ends freeProof.inherits once the store has the connections that began before this run.
func (n *owner) endInheritance(b *binding, f *freePorts) {
	if f.list == nil || !f.proof.inherits || b.stage != live {
		return
	}
	if filled, _ := n.cluster.Filled(b.Name); !filled {
		return
	}
	f.proof.inherits = false
	t := b.translation()
	for e := range b.Store.All() { // some may not be written yet
		if e.Deleted {
			continue
		}
		if port := f.port.in(t.showKey(e.Key), t.showValue(e.Value)); port != "" {
			f.proof.known[port] = true
		}
	}
}

func (n *owner) proveQueue(b *binding, f *freePorts) {
	if f.list == nil || !f.begun || f.proof.done {
		return
	}
	p := &f.proof
	if p.from == 0 {
		p.from, p.changes = n.wall(n.kernel.Now()), b.Counters.Local+freeOwn
	}
	if b.Counters.Local < p.changes {
		return
	}
	p.changes += b.Counters.Local // if most have ended already
	began := make(map[string]string)
	for e := range b.Store.All() {
		if !e.Deleted && e.Version.Member == n.config.Node && e.Version.Time.Wall > p.from {
			key := string(b.translation().showKey(e.Key))
			if port := f.portOf(key); port != "" {
				began[port] = key
			}
		}
		if len(began) >= 10*freeOwn {
			break
		}
	}
	if len(began) >= freeOwn {
		f.prove(began)
	}
}

// prove takes the ports of connections that programs of this host have begun, with the keys of their
// elements.
func (f *freePorts) prove(began map[string]string) {
	f.proof.done = true
	queued := make(map[string]bool)
	f.turnOnce(func(port string) {
		if began[port] != "" {
			queued[port] = true
		}
	})
	free := 0
	for port := range queued {
		if f.portOf(began[port]) == port { // else the connection has ended
			free++
		}
	}
	if free > len(began)/4 { // a few can be there because two hosts gave them out
		f.proof.failed = true
		f.err = errors.Join(fmt.Errorf("%s still has the ports of connections that began here: if its bytes have another order, name them one by one, such as key[5:6]+key[4:5]", f.target), f.list.Close())
		f.list = nil
	}
}
