package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// stillKernel is one where the owner stands still as it reads a number.
type stillKernel struct {
	mapwatch.Kernel
	stand func()
}

func (k stillKernel) Open(target string) (mapwatch.Map, error) {
	m, err := k.Kernel.Open(target)
	if err == nil && target == numberPin {
		m = stillMap{m, k.stand}
	}
	return m, err
}

type stillMap struct {
	mapwatch.Map
	stand func()
}

func (m stillMap) Lookup(key []byte) ([]byte, error) { m.stand(); return m.Map.Lookup(key) }
func (m stillMap) Apply(ops []mapwatch.Op)           { m.stand(); m.Map.Apply(ops) }

// TestNumberAfterStandstill: an agent that stood still for ten seconds as it looked at a number soon looks again.
func TestNumberAfterStandstill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		stands := make(chan time.Duration, 1)
		still := func(c *Config) {
			c.Kernel = stillKernel{c.Kernel, func() {
				select {
				case d := <-stands:
					time.Sleep(d)
				default:
				}
			}}
		}
		const free = "from 1000 to 1999 at value[2:4]"
		a, b := r.addCounter(1000, 1999, free), r.addCounter(1000, 1999, free, still)
		pass(5 * time.Second)
		stands <- 10 * time.Second
		pass(11 * time.Second)
		if len(stands) > 0 {
			t.Fatal("the agent did not look at the number")
		}
		a.connect(t, 1)
		pass(30 * time.Second)
		b.connect(t, 1)
	})
}
