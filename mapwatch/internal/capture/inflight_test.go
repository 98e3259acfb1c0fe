//go:build linux

package capture

import (
	"strings"
	"testing"

	"github.com/cilium/ebpf/link"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
)

// TestInFlightLeavesOutBatches: a thread can change its CPU during a system call
// that reads a batch, which leaves the counts of both CPUs wrong for good.
func TestInFlightLeavesOutBatches(t *testing.T) {
	for _, h := range hooks() {
		if !strings.HasSuffix(h.function, "_batch") {
			continue
		}
		unknown := struct{ link.Link }{} // an error, unless it is left out
		c := &capture{mode: bpfmap.ModeFexit, links: map[string]link.Link{h.program(bpfmap.ModeFexit): unknown}}
		if err := new(inFlight).add(c, h); err != nil {
			t.Errorf("calls of %s are counted: %v", h.function, err)
		}
	}
}
