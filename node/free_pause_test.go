package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
)

// TestFreePortsAfterPause: the ports of another host's connections lie far back in the queue. They leave it as soon
// as no more come, wherever in a second that is. The time is virtual.
func TestFreePortsAfterPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		first, second := r.addRouter(1000), r.addRouter(1000)
		pass(5 * time.Second)
		for range 500 { // the two queues no longer have one order
			port, err := second.ports.Pop()
			if err == nil {
				err = second.ports.Push(port)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		for range 4 {
			for client := range uint32(100) {
				first.connect(t, client)
			}
			pass(250 * time.Millisecond)
			second.check(t, "after a pause")
		}
	})
}
