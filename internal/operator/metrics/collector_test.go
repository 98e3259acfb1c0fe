package metrics

import (
	"slices"
	"testing"

	"github.com/mapgossip/mapgossip/node/status"
)

// Two processes with the same node ID must yield one series, because a Prometheus registry refuses duplicates.
func TestMetricsOfTwins(t *testing.T) {
	dead, alive := "dead", "alive"
	got, states := others([]status.Member{
		{Node: "a", Self: true, State: alive},
		{Node: "b", Name: "b-1", State: dead}, {Node: "b", Name: "b-2", State: alive}, {Node: "b", Name: "b-3", State: alive},
		{Node: "c", Name: "c-1", State: alive}, {Node: "c", Name: "c-2", State: dead},
		{Node: "d", State: "left"},
	})
	var names []string
	for _, m := range got {
		names = append(names, m.Name)
	}
	if !slices.Equal(names, []string{"b-2", "c-1"}) || states[alive] != 4 || states[dead] != 2 || states["left"] != 1 {
		t.Errorf("%v, %v", names, states)
	}
}
