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

func (f *freePorts) isStack() bool { return f.list.Shape().Type == mapwatch.TypeStack }

// dig pops ports while more says so, and reports whether the stack was empty. It puts back those that stay says stay.
func (f *freePorts) dig(more func(held int) bool, stay func(port string) bool) (empty bool) {
	var held []string
	for most := 2 * f.list.Shape().MaxEntries; most > 0 && more(len(held)); most-- { // programs push meanwhile
		next, err := f.pop()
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

// digNear is takeNext for a stack. It looks past some free ports: changes do not arrive in their very order.
func (f *freePorts) digNear() {
	f.dig(func(held int) bool { return held < freeStep && len(f.doubts) > 0 }, func(port string) bool { return !f.takeOut(port) })
}

// digAll is turn for a stack: all ports pass.
func (f *freePorts) digAll(passed func(port string)) {
	if f.dig(func(int) bool { return true }, func(port string) bool { return !f.pass(port, passed) }) {
		f.turned += f.list.Shape().MaxEntries
		f.endDoubts()
	}
}
