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

// TestFullHostsStayInService gives the first hosts large maps, and the others small ones.
func TestFullHostsStayInService(t *testing.T) {
	for _, c := range []struct {
		sizes       []int
		smallAreFit bool
	}{{[]int{1000, 100, 100}, true}, {[]int{1000, 1000, 100, 100}, false}, {[]int{1000, 100}, false}} {
		t.Run(fmt.Sprint(c.sizes), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, nodetest.LAN)
				for i, size := range c.sizes {
					r.Start(r.Prepare(i, mapwatch.Shape{MaxEntries: size}))
				}
				nodetest.Pass(20 * time.Second)
				large, small := r.Members[0], r.Members[len(c.sizes)-1]
				want := "added=200"
				if c.smallAreFit {
					want = "capacity on most members is 100"
				}
				wrote(t, want)(large.Load(t.Context(), "flows", keyList(1, 200), node.LoadOptions{Value: hexNumber(1), DryRun: true}))
				for key := range 200 {
					large.Write(t, key, key)
				}
				nodetest.Pass(20 * time.Second)
				wantProbe(t, large, "/fitz", true)
				wantProbe(t, small, "/fitz", c.smallAreFit)
				wantProbe(t, small, "/readyz", c.smallAreFit)
				wantProbe(t, small, "/fitz?map=flows", false)
			})
		})
	}
}
