package node_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// TestDumpsOfManyMapsFollowEachOther checks that no dump waits for a tick of its own, because the
// findings already name the files.
func TestDumpsOfManyMapsFollowEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const count = 20
		h := &convertingHost{Host: nodetest.New(t, 1, nodetest.LAN).PatternHost(0, node.MapOptions{}), t: t}
		runWith := func(valueBytes int) {
			for i := range count {
				m := h.Kernel.AddMap(mapwatch.Shape{Target: fmt.Sprint(nodetest.BalancerDir, "m", i), KeyBytes: 8, ValueBytes: valueBytes})
				if err := m.Write(nodetest.Number(1), make([]byte, valueBytes), 0); err != nil {
					t.Fatal(err)
				}
			}
			h.Up()
			nodetest.Pass(5 * time.Second)
		}
		runWith(8)
		h.Down(false)
		runWith(16)
		if got := h.dumps(); len(got) != count {
			t.Errorf("the agent has saved %d of %d dumps: %q", len(got), count, got)
		}
	})
}
