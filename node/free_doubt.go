package node

import "errors"

// doubt: the queue may still have a port in use, or lack one that the agent gives back. It begins with
// freePorts.doubt, and ends with takenOut, wasOut or isFree.
type doubt struct {
	why     portEvent
	key     string // of the element
	from    int    // freePorts.turned when it arose
	aside   bool   // the port has come out of the queue, and stays out until the doubt ends
	missing bool   // neither the queue nor an element had the port when the doubt was to end
	again   bool   // a program may have given the port back before the agent took it out: the queue can have it twice
}

// portEvent is what last happened to the element of a port in doubt.
type portEvent uint8

const (
	portWritten  portEvent = iota // the agent has written it, and it may have been there before
	portInserted                  // the agent has inserted it, so the queue should have the port
	portFound                     // it was there before the agent, so the queue should not have the port
	portGiven                     // it is gone, and the agent gives the port back
	portReturned                  // a program has ended it and gives the port back, but another element may use that
)

// inUse reports whether the element is there.
func (d doubt) inUse() bool { return d.why != portGiven && d.why != portReturned }

// doubt begins a doubt about a port, in place of an earlier one.
func (f *freePorts) doubt(port, key string, why portEvent) {
	was, doubted := f.doubts[port]
	d := doubt{why: why, key: key, from: f.turned, aside: was.aside}
	d.again = doubted && d.inUse()
	f.doubts[port] = d
	f.list.doubted(port)
}

// setAside notes that a port in doubt has come out of the queue.
func (f *freePorts) setAside(port string, d doubt) {
	d.aside = true
	f.doubts[port] = d
}

// takenOut ends the doubt about a port in use that is no longer in the queue. To be quick, it takes the
// element that the agent has written as there; verify looks.
func (f *freePorts) takenOut(port string) {
	d := f.doubts[port]
	delete(f.doubts, port)
	if f.taken[port] = d.key; d.why == portInserted {
		f.proof.had++
	}
}

// verify looks whether the elements are there whose ports were taken out. If a program has ended one, it
// may have given its port back before that was taken out.
func (f *freePorts) verify() {
	for port, key := range f.taken {
		if _, doubted := f.doubts[port]; !doubted && f.portOf(key) != port {
			f.doubt(port, key, portGiven)
		}
	}
	clear(f.taken)
}

// endDoubts ends the doubts since which all ports have passed.
func (f *freePorts) endDoubts() {
	unsure := make(map[string]doubt)
	for port, d := range f.doubts {
		switch {
		case f.turned-d.from < f.list.Shape().MaxEntries:
		case d.aside && d.inUse():
			f.takenOut(port)
		case d.aside && !f.shared[port]:
			f.isFree(port)
		default:
			unsure[port] = d
		}
	}
	if len(unsure) > 0 {
		f.askElements(unsure)
	}
}

// askElements ends doubts about ports of which the queue does not tell enough: by who uses them.
func (f *freePorts) askElements(ports map[string]doubt) {
	err := f.eachPort(func(port, key string) {
		if d, unsure := ports[port]; unsure && (!d.inUse() || d.key != key) {
			if f.shared[port] = true; d.inUse() {
				f.wasOut(port, d)
			}
			delete(ports, port)
			delete(f.doubts, port)
		}
		f.share(port, key)
	})
	for port, d := range ports {
		switch {
		case err != nil || !d.missing && !d.aside && d.why != portFound && d.why != portReturned: // a program may have just taken it, or be about to give it back
			d.missing, d.from = err == nil, f.turned
			f.doubts[port] = d
		case d.inUse():
			f.shared[port] = f.shared[port] || d.why != portFound
			f.wasOut(port, d)
		case d.why == portReturned && !d.aside: // the program has given it out again
			delete(f.doubts, port)
			delete(f.shared, port)
		default:
			f.isFree(port)
		}
	}
	f.err = errors.Join(f.err, err)
}

// wasOut ends the doubt about a port in use that the queue did not have.
func (f *freePorts) wasOut(port string, d doubt) {
	f.share(port, d.key)
	f.lack(port, d)
	delete(f.doubts, port)
}

// isFree ends the doubt about a port that no element uses.
func (f *freePorts) isFree(port string) {
	f.push(port)
	delete(f.doubts, port)
	delete(f.shared, port)
}
