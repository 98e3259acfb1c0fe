package metrics

import (
	"context"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mapgossip/mapgossip/node/status"
)

// Names of metrics and labels.
const (
	prefix = "mapgossip_"

	labelMap       = "map"
	labelMember    = "member"
	labelState     = "state"
	labelCarrier   = "carrier"
	labelReason    = "reason"
	labelDirection = "direction"
)

// family is all series of one metric name.
type family struct {
	desc *prometheus.Desc
	kind prometheus.ValueType
	// report passes the value of each series to its callback, with label values in the order of desc.
	report func(o *observed, one series)
	// needsLoop omits the family from a scrape that the event loop did not answer.
	needsLoop bool
}

// series receives the value of one series.
type series func(value float64, labels ...string)

// observed is an Observation with the values that several families derive from it.
type observed struct {
	status.Observation
	others []status.Member // the other members that have not left, one per node ID; see also few
	dead   []string        // the sorted node IDs of the dead members; see also few
	states map[string]int  // the number of members in each state, including this member
}

// NewCollector returns a collector that calls observe once in each scrape. It is safe for concurrent
// use if observe is.
func NewCollector(observe func(context.Context) status.Observation) prometheus.Collector {
	return newCollector(observe, func(*observed) {})
}

// NewBoundedCollector is NewCollector, but only neighbours and a few members in trouble have series
// of their own. All counts and verdicts still cover the whole cluster.
func NewBoundedCollector(observe func(context.Context) status.Observation) prometheus.Collector {
	return newCollector(observe, (&few{troubled: make(map[string]time.Time)}).limit)
}

func newCollector(observe func(context.Context) status.Observation, limit func(*observed)) collector {
	return collector{observe, limit,
		slices.Concat(stateFamilies(), memberFamilies(), mapFamilies(), captureFamilies(), applyFamilies(), networkFamilies()),
		prometheus.NewDesc(prefix+"apply_lag_seconds", "Time from the stamp of another member's entry until this host's kernel map has it, by both hosts' clocks; entries from before the map was filled are left out.", []string{labelMap}, nil)}
}

type collector struct {
	observe  func(context.Context) status.Observation
	limit    func(*observed) // limit removes the members that have no series.
	families []family
	lag      *prometheus.Desc
}

// Describe implements prometheus.Collector.
func (c collector) Describe(descs chan<- *prometheus.Desc) {
	for _, f := range c.families {
		descs <- f.desc
	}
	descs <- c.lag
}

// Collect implements prometheus.Collector.
func (c collector) Collect(metrics chan<- prometheus.Metric) {
	o := &observed{Observation: c.observe(context.Background())}
	o.others, o.states = others(o.Members)
	for _, m := range o.others {
		if m.State == "dead" {
			o.dead = append(o.dead, m.Node)
		}
	}
	slices.Sort(o.dead)
	c.limit(o)
	for _, f := range c.families {
		if f.needsLoop && !o.Answered {
			continue
		}
		f.report(o, func(value float64, labels ...string) {
			metrics <- prometheus.MustNewConstMetric(f.desc, f.kind, value, labels...)
		})
	}
	for name, h := range o.Lags {
		count, upTo := h.Total()
		metrics <- prometheus.MustNewConstHistogram(c.lag, count, h.Seconds, upTo, name)
	}
}

// others returns the other members that did not leave, with each node ID once, and how
// many members are in each state, including this one.
func others(members []status.Member) (remaining []status.Member, states map[string]int) {
	states = make(map[string]int)
	places := make(map[string]int)
	for _, m := range members {
		states[m.State]++
		if m.Self || m.State == "left" {
			continue
		}
		if at, twice := places[m.Node]; twice { // Two processes have this node ID, and one will disappear. Prefer the live one.
			if remaining[at].State != "alive" && m.State == "alive" {
				remaining[at] = m
			}
			continue
		}
		places[m.Node] = len(remaining)
		remaining = append(remaining, m)
	}
	return remaining, states
}

// newFamily returns a family with labels.
func newFamily(kind prometheus.ValueType, name, help string, labels []string, report func(o *observed, one series)) family {
	return family{desc: prometheus.NewDesc(prefix+name, help, labels, nil), kind: kind, report: report}
}

// needsLoop marks f as derived from the event loop's state, so that a scrape omits f while the event loop is stalled.
func needsLoop(f family) family {
	f.needsLoop = true
	return f
}

// gauge returns a family with one series.
func gauge(name, help string, value func(o *observed) float64) family {
	return newFamily(prometheus.GaugeValue, name, help, nil, func(o *observed, one series) { one(value(o)) })
}

// truth returns 1 for true and 0 for false.
func truth(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
