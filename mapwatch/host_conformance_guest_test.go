//go:build linux && guest

package mapwatch_test

import (
	"testing"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/conformance"
)

// TestHostConformanceByHooks is compiled only for guests, which allow
// trampolines.
func TestHostConformanceByHooks(t *testing.T) {
	for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeFentry} {
		t.Run(string(mode), func(t *testing.T) {
			conformance.Run(t, mode, subject)
		})
	}
}
