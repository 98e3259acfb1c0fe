//go:build e2e

package nat

import (
	"strings"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// An agent whose hooks fail falls back to scans, and would pass every story all the same.

func (n *network) checkCapture() {
	n.t.Helper()
	for _, g := range n.gateways() {
		if !g.dead {
			g.checkCapture()
		}
	}
}

// checkCapture holds that the agent captures each map as the flag -capture says, and that it has not
// scanned instead in between.
func (g *gateway) checkCapture() {
	g.t.Helper()
	if *wantCapture == "" {
		return
	}
	maps, err := g.maps()
	must(g.t, err)
	for _, m := range maps {
		if m.Capture != *wantCapture {
			g.t.Fatalf("the agent on %s captures %s by %q, want %s: %s", g.name, m.Name, m.Capture, *wantCapture, m.Reason)
		}
		g.records = max(g.records, m.Counters.Captured)
	}
	if wantHooks() && strings.Contains(g.log.String(), "capture by scan") {
		g.t.Fatalf("the agent on %s fell back to scans for some time", g.name)
	}
}

// checkRecords holds that hooks have reported changes of the story.
func (n *network) checkRecords() {
	n.t.Helper()
	if wantHooks() && n.a.records+n.b.records == 0 {
		n.t.Errorf("no agent got a record by %s", *wantCapture)
	}
}

func wantHooks() bool { return *wantCapture != "" && *wantCapture != string(mapwatch.ModeScan) }
