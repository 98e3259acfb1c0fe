//go:build e2e

package e2e

import (
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/lab"
)

// TestNative holds that where a machine's kernel allows trampolines, 'make demo'
// and 'make test-hosts' need no guests: it runs the demo, and a test that cuts the
// network, inside one guest, as namespaces there. More load is too much for three
// agents in one emulated machine: they then miss their limit of time at the stop.
func TestNative(t *testing.T) {
	if shared.Mode() == lab.Native {
		return // as every test here does already
	}
	t.Parallel() // after all that need the shared hosts
	h := shared.hosts[2]
	for _, command := range []string{
		"demo",
		"e2e.test -test.v -test.run=TestPartition",
	} {
		c := h.Command(t.Context(), strings.Fields(command)...)
		c.Env = []string{"MAPGOSSIP_LAB=native", agenttest.ProgramsVariable + "=/lab", "MAPGOSSIP_LABINIT=/lab/labinit"}
		out, err := c.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", command, err, out)
		}
		t.Logf("%s\n%s", command, out)
	}
}
