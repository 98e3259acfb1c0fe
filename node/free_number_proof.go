package node

import (
	"fmt"
	"math/bits"
)

// numberProof says whether numbers and ports have the same byte order: programs of this host have given out
// all ports from a number to the next one that the agent reads.
type numberProof struct {
	begun, done, failed bool // failed: the agent leaves the number alone
	from                uint64
	changes             uint64 // Counters.Local at that time
}

// proveNumber looks once whether elements have the ports that the only number of f has given out. It takes
// elements with these ports in the other byte order to say no: if there are none at all, the connections may
// have ended already.
func (n *owner) proveNumber(b *binding, f *numberPorts) {
	p, r, known := &f.proof, f.runs[f.only()], f.holder == nil
	if r.high == 0 || !known || p.done {
		return
	}
	element := f.element(f.only())
	if element == nil {
		return
	}
	is, changes := f.load(element), b.Counters.Local-p.changes
	given := r.distance(p.from, is)
	if !p.begun || given > 2*changes { // else a daemon has written it anew
		*p = numberProof{begun: true, from: is, changes: b.Counters.Local}
		return
	}
	if given < freeOwn {
		return
	}
	isGiven := func(port uint64) bool { return r.has(port) && r.distance(p.from, port) < given }
	turned := uint64(0)
	for e := range b.Store.All() {
		if e.Deleted || e.Version.Member != n.config.Node {
			continue
		}
		_, port, is := f.keyOf(b.translation(), e)
		if !is {
			continue
		}
		if isGiven(port) {
			p.done = true
			return
		}
		if isGiven(bits.ReverseBytes64(port) >> (64 - 8*f.port.Bytes())) {
			turned++
		}
	}
	if turned < given/2 {
		p.begun = false
		return
	}
	p.done, p.failed = true, true
	f.err = fmt.Errorf("%s has just given out %d ports, and elements have them in another byte order: write ntohs(key.port) instead of key.port, or the other way round", f.Target, given)
}
