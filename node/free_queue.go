package node

import (
	"errors"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// portQueue is a portList that gives out the port that it has had longest.
type portQueue struct{ mapwatch.FreeList }

func (portQueue) doubted(string) {}

// takeNext goes on until the next port is free. If the queues of two hosts had one order at first, the ports that
// the other host has just given out come next.
func (q portQueue) takeNext(f *freePorts) {
	for len(f.doubts) > 0 {
		next, err := q.Next()
		if d, doubted := f.doubts[string(next)]; err != nil || !doubted || d.why == portGiven {
			return
		}
		if next, err = f.pop(q); err != nil {
			return
		}
		if !f.takeOut(string(next)) { // a program was faster
			f.push(string(next))
		}
	}
}

func (q portQueue) turn(f *freePorts, ports int, passed func(port string)) {
	for range ports {
		next, err := f.pop(q)
		if errors.Is(err, mapwatch.ErrNotFound) { // it is empty
			f.turned += q.Shape().MaxEntries
			break
		} else if err != nil {
			f.err = err
			return
		}
		f.turned++
		if !f.pass(string(next), passed) {
			f.push(string(next))
		}
	}
	f.endDoubts()
}
