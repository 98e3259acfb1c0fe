package sim

import (
	"errors"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestGroup checks that no other host ever has a flow without its backend, if the program writes the backend first and deletes it
// last. Packets are reordered, and backends need more frames than flows.
func TestGroup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond, Jitter: 5 * time.Millisecond})
		type pair struct {
			*nodetest.Member
			backends *fake.Map
		}
		start := func(i int) pair {
			c, kernel, flows := r.Prepare(i, mapwatch.Shape{})
			backends := kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/backends", ValueBytes: 200})
			c.Maps = []node.MapConfig{{Name: "backends", Target: "/sys/fs/bpf/backends"}, {Name: "flows", Target: nodetest.Pin}}
			for i := range c.Maps {
				c.Maps[i].Group = "balancer"
			}
			return pair{r.Start(c, kernel, flows), backends}
		}
		a, b := start(0), start(1)
		nodetest.Pass(5 * time.Second)
		dice := rand.New(rand.NewPCG(1, 1))
		const pairs = 5000
		written, deleted, gone := 0, 0, 0
		for gone < pairs {
			for range dice.IntN(1 + dice.IntN(300)) {
				if written < pairs {
					if err := a.backends.Write(nodetest.Number(written), make([]byte, 200), 0); err != nil {
						t.Fatal(err)
					}
					a.Write(t, written, written)
					written++
				}
			}
			for range dice.IntN(1 + dice.IntN(300)) {
				if deleted < written {
					if err := errors.Join(a.Map.Remove(nodetest.Number(deleted), 0), a.backends.Remove(nodetest.Number(deleted), 0)); err != nil {
						t.Fatal(err)
					}
					deleted++
				}
			}
			time.Sleep(time.Duration(dice.IntN(int(time.Millisecond))))
			for key := gone; key < written; key++ {
				_, flow := b.Map.Get(nodetest.Number(key))
				_, backend := b.backends.Get(nodetest.Number(key))
				if flow && !backend {
					t.Fatalf("flow %d is there without its backend", key)
				}
				if key == gone && key < deleted && !flow && !backend {
					gone++
				}
			}
		}
	})
}
