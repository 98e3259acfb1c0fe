//go:build linux

package ways

import (
	"slices"
	"testing"

	"github.com/mapgossip/mapgossip/node"
)

func TestAttribute(t *testing.T) {
	for name, tc := range map[string]struct {
		perCPU                     bool
		scans, found, controlScans uint64
		want                       Outcome // empty: the cell is repeated
	}{
		"no scan":           {want: Captured},
		"scan of this map":  {scans: 1, found: 1, want: Triggered},
		"scan of all maps":  {scans: 1, found: 1, controlScans: 1},
		"scan that goes on": {found: 1},
		"per-CPU, recorded": {perCPU: true, scans: 2, want: Captured},
		"per-CPU, in place": {perCPU: true, scans: 2, found: 1, want: Scanned},
	} {
		t.Run(name, func(t *testing.T) {
			c := &trial{Type: Types()[0], before: 3, inPlace: 5, control: 2}
			if tc.perCPU {
				c.Type = Types()[slices.IndexFunc(Types(), Type.isPerCPU)]
			}
			var ours, control node.MapStatus
			ours.Counters.Scans, ours.Counters.SettleStamps = c.before+tc.scans, c.inPlace+tc.found
			control.Counters.Scans = c.control + tc.controlScans
			c.attribute(ours, control)
			if c.got.Outcome != tc.want || c.tainted != (tc.want == "") {
				t.Errorf("outcome %q, tainted %t; want %q", c.got.Outcome, c.tainted, tc.want)
			}
		})
	}
}
