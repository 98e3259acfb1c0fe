package sim

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// TestRolloutOfExpireIsNamed rolls a longer expire out by reloads. Every member names the hosts and
// their values until the last host has reloaded or stopped, and all verdicts stay yes.
func TestRolloutOfExpireIsNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, h := newFleet(t, 3)
		reload := func(expire time.Duration, hosts ...*fleetHost) {
			for _, host := range hosts {
				host.Reconfigure(t, func(c *node.Config) { c.Maps[0].Expire = expire })
			}
		}
		want := func(text string, hosts ...*fleetHost) {
			t.Helper()
			nodetest.Pass(10 * time.Second)
			for _, host := range hosts {
				if s := host.report(); s.Maps[0].DifferingOptions != text || !s.InSync || !s.Healthy || !s.Ready {
					t.Errorf("%s says %q, want %q; in sync %v, healthy %v, ready %v", s.Node, s.Maps[0].DifferingOptions, text, s.InSync, s.Healthy, s.Ready)
				}
			}
		}
		want("", h...)
		reload(time.Minute, h...)
		want("", h...)
		reload(time.Hour, h[:2]...)
		want("expire is 1m on n2, but 1h on n0 and n1", h...)
		reload(time.Hour, h[2])
		want("", h...)
		reload(0, h[2])
		want("expire is off on n2, but 1h on n0 and n1", h...)
		p.end(false, h[2])
		want("", h[:2]...)
	})
}
