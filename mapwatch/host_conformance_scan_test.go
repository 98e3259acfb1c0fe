//go:build linux

package mapwatch_test

import (
	"testing"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/conformance"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestHostConformanceByScan needs no trampolines, so it runs on every machine.
func TestHostConformanceByScan(t *testing.T) {
	need.Long(t)
	need.Root(t)
	need.BPFFS(t)
	conformance.Run(t, mapwatch.ModeScan, subject)
}
