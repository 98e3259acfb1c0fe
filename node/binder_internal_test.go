package node

import (
	"slices"
	"testing"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/option"
)

// TestPartsBeginWithMaps checks that a member announces its maps before its skipped pins, and omits
// a pin whose name other members would refuse.
func TestPartsBeginWithMaps(t *testing.T) {
	n := &binder{maps: &table{targets: option.ParseAll([]MapConfig{{Name: "flows"}})}, patterns: &matcher{found: patterns{unshared: []gossip.Part{{Map: "a copy", LeftOut: true}, {Map: "stats", LeftOut: true}}}}}
	var names []string
	for _, p := range n.parts() {
		names = append(names, p.Map)
	}
	if !slices.Equal(names, []string{"flows", "stats"}) {
		t.Errorf("told: %q", names)
	}
}
