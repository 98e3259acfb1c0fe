package node_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// TestStalePin reloads a program with a new map, so that the pin on one host is stale. Both hosts
// must report that until the new map is gone.
func TestStalePin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _ := busyPair(t, nil)
		p.B.Kernel.Unload(nodetest.Pin)
		nodetest.Pass(20 * time.Second)
		nodetest.WantVerdicts(t, p.B, status.Unfit, "no program uses it any longer")
		larger := p.B.Map.Shape()
		larger.Target, larger.MaxEntries = "id:2", 2*larger.MaxEntries
		p.B.Kernel.AddMap(larger)
		p.WantSync(t, false, "n1", "stale copy of map flows")
		nodetest.WantVerdicts(t, p.B, status.Unfit|status.OutOfSync, "no program uses "+nodetest.Pin)
		nodetest.WantVerdicts(t, p.A, status.OutOfSync, "on n1, pin")
		for _, r := range []node.Rehearsal{p.A.RehearseOne(t, "n1"), p.B.RehearseOne(t, "n0")} {
			if r.OK || !strings.Contains(fmt.Sprint(r.Obstacles), " pin") {
				t.Errorf("the rehearsal says %+v", r)
			}
		}
		if _, err := p.A.Handover(t.Context(), "n1"); err == nil {
			t.Error("the handover to a stale map succeeds")
		}
		p.B.Kernel.Unpin(larger.Target)
		p.WantSync(t, true, "", "")
	})
}
