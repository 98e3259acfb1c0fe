package advisor

import (
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/code"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
)

// filterRules is a list of xdp-filter without its types.
type filterRules struct{}

func (filterRules) Shape() mapwatch.Shape {
	return mapwatch.Shape{Type: mapwatch.TypeHash, KeyBytes: 4, ValueBytes: 8}
}

func (filterRules) Layouts() (key, value layout.Layout) { return key, value }

// TestHoldKeepsTheFlagsBelowACounter: a count field would add up the flags, and a whole local field
// would lose them.
func TestHoldKeepsTheFlagsBelowACounter(t *testing.T) {
	value := code.Member{Bytes: 8}
	proofs := Prove(filterRules{}, "", []code.Use{{Member: value, Does: code.Adds, InPlace: true, FlagBits: 6}, {Member: value, Does: code.Reads}})
	const line = "value[0:8]: local bits 6-63"
	config := option.MapConfig{Name: "filter_ipv4"}
	f, held := Hold(filterRules{}, option.Parse(config), proofs)
	if !held || !strings.HasSuffix(f.Remedy, "reload. For each host's own count, write '"+line+"'") {
		t.Errorf("held: %v, remedy: %s; want only the line %q", held, f.Remedy, line)
	}
	config.Fields = line
	if f, held := Hold(filterRules{}, option.Parse(config), proofs); held {
		t.Errorf("the line does not end the hold: %s", f.Evidence)
	}
}
