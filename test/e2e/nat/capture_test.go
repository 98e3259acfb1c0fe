//go:build e2e

package nat

import (
	"github.com/mapgossip/mapgossip/test/agenttest"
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

// checkCapture holds that the agent captures each map by fexit, if this run asks for hooks.
func (g *gateway) checkCapture() {
	g.t.Helper()
	if !agenttest.Hooks() {
		return
	}
	maps, err := g.maps()
	must(g.t, err)
	for _, m := range maps {
		if m.Capture != "fexit" {
			g.t.Fatalf("the agent on %s captures %s by %q, want fexit: %s", g.Name, m.Name, m.Capture, m.Reason)
		}
		g.records = max(g.records, m.Counters.Captured)
	}
}

// checkRecords holds that hooks have reported changes of the story.
func (n *network) checkRecords() {
	n.t.Helper()
	if agenttest.Hooks() && n.a.records+n.b.records == 0 {
		n.t.Error("no agent got a record from its hooks")
	}
}
