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

// turn stops when the ports come again that it put back first: programs often have far fewer than the queue has room for.
func (q portQueue) turn(f *freePorts, ports int, passed func(port string)) {
	first, again := make(map[string]bool), 0 // how many of these have come in a row: one can be there twice
	for range ports {
		next, err := f.pop(q)
		if err != nil && !errors.Is(err, mapwatch.ErrNotFound) {
			f.err = err
			return
		}
		port := string(next)
		if again++; !first[port] {
			again = 0
		}
		if err == nil && !f.pass(port, passed) {
			if f.push(port); len(first) < freeStep {
				first[port] = true
			}
		}
		if err != nil || again == freeStep/2 { // all have passed
			f.turned += q.Shape().MaxEntries
			break
		}
		f.turned++
	}
	f.endDoubts()
}
