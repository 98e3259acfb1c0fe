package node

import (
	"errors"
	"slices"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// A stack cannot be turned: what the agent puts back comes next. So the agent digs: it holds the free ports
// that lie above those in doubt, and then puts them back in their order.
//
// It seldom has to dig deep. It gives ports back in the order in which the other host's program did, so the two
// stacks stay alike, and the port of a new connection there is near the top here.
//
// HAZARD: the agent digs to the bottom. For some microseconds, programs then find no free port, and a new connection
// loses its first packet. If the agent is killed while it digs, the ports that it holds are lost.

// portStack is a portList that gives out the port that it got last.
type portStack struct{ mapwatch.FreeList }

func (portStack) doubted(string) {}

// dig pops ports while more says so, and reports whether the stack was empty. It puts back those that stay says stay.
func (s portStack) dig(f *freePorts, more func(held int) bool, stay func(port string) bool) (empty bool) {
	var held []string
	for most := 2 * s.Shape().MaxEntries; most > 0 && more(len(held)); most-- { // programs push meanwhile
		next, err := f.pop(s)
		if empty = errors.Is(err, mapwatch.ErrNotFound); err != nil {
			if !empty {
				defer func() { f.err = err }() // push sets it, too
			}
			break
		}
		if stay(string(next)) {
			held = append(held, string(next))
		}
	}
	for _, port := range slices.Backward(held) {
		f.push(port)
	}
	return empty
}

// takeNext looks past some free ports: changes do not arrive in their very order.
func (s portStack) takeNext(f *freePorts) {
	s.dig(f, func(held int) bool { return held < freeStep && len(f.doubts) > 0 }, func(port string) bool { return !f.takeOut(port) })
}

// turn lets all ports pass.
func (s portStack) turn(f *freePorts, _ int, passed func(port string)) {
	if s.dig(f, func(int) bool { return true }, func(port string) bool { return !f.pass(port, passed) }) {
		f.turned += s.Shape().MaxEntries
		f.endDoubts()
	}
}
