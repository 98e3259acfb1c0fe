package node

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mapgossip/mapgossip/internal/operator/metrics"
	"github.com/mapgossip/mapgossip/internal/reconcile"
)

// observeTimeout is how long the Node's goroutine may take to answer a scrape. Prometheus
// gives up after 10 s by default.
const observeTimeout = 5 * time.Second

// Observe returns what metrics report. It blocks for 5 s at most. Safe for concurrent use.
func (n *Node) Observe(ctx context.Context) Observation {
	ctx, cancel := context.WithTimeout(ctx, observeTimeout)
	defer cancel()
	o := Observation{Now: n.clock.time(), ClusterID: n.cluster.ID(), Status: Status{Version: n.config.Version, Started: n.started,
		Encrypted: len(n.config.Keyring) > 0, Members: n.Members(), Network: n.cluster.Stats()}}
	o.Neighbours = n.cluster.Neighbours()
	lags := make(map[string]reconcile.Lags)
	if err := n.loop.Call(ctx, func() {
		for _, c := range n.maps.targets {
			if b := n.maps.byName[c.Name]; b != nil {
				lags[c.Name] = b.State.Lags
			} else {
				lags[c.Name] = reconcile.Lags{}
			}
		}
	}); err != nil {
		return o
	}
	if s, err := n.Status(ctx); err == nil && ctx.Err() == nil { // else parts of it are missing
		o.Status, o.Lags, o.Answered = s, lags, true
	}
	return o
}

// Collector returns the metrics of the Node for a Prometheus registry. Their names begin with
// mapgossip_ and stay; docs/reference/metrics.md lists them.
//
// It reads everything at once when it is scraped, and nothing between scrapes. If the Node
// does not answer within 5 s, or does not run, mapgossip_up is 0 and the metrics of its maps
// are left out. Counters start at 0 with the Node, and a series whose labels are known is
// there from the start. The number of series is bounded by the configured maps and the
// members of the cluster; no label comes from keys or values. Safe for concurrent use.
func (n *Node) Collector() prometheus.Collector { return metrics.NewCollector(n.Observe) }
