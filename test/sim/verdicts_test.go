package sim

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestUnmatchedPattern checks that a pattern without a map is always reported, and makes the host
// unfit and out of sync while no map is replicated.
func TestUnmatchedPattern(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const typo = "/sys/fs/bpf/nta/*"
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.PatternHost(0, node.MapOptions{}), r.PatternHost(1, node.MapOptions{})
		for _, l := range []*nodetest.Host{a, b} {
			l.Config.Maps[0] = node.MapConfig{Target: typo}
			l.Up()
		}
		nodetest.Pass(20 * time.Second)
		nodetest.WantVerdicts(t, a, status.Unfit|status.OutOfSync, nodetest.BalancerDir+"*")
		for _, l := range []*nodetest.Host{a, b} {
			l.Kernel.AddMap(mapwatch.Shape{Target: nodetest.BalancerDir + "nat"})
		}
		nodetest.Until(t, "in sync", nodetest.AllGreen(t, a, b))
		nodetest.WantVerdicts(t, a, 0, typo)
		if got := fmt.Sprint(a.RehearseOne(t, "n1").Questions); !strings.Contains(got, typo) || strings.Contains(got, nodetest.BalancerDir+"*") {
			t.Errorf("the rehearsal asks %s", got)
		}
	})
}
