//go:build linux

package ways

import (
	"testing"

	"github.com/mapgossip/mapgossip/node"
)

func TestAttribute(t *testing.T) {
	for name, tc := range map[string]struct {
		scans, found, controlScans uint64
		want                       Outcome // empty: the cell is repeated
	}{
		"no scan":           {want: Captured},
		"scan of this map":  {scans: 1, found: 1, want: Triggered},
		"scan of all maps":  {scans: 1, found: 1, controlScans: 1},
		"scan that goes on": {found: 1},
	} {
		t.Run(name, func(t *testing.T) {
			c := &trial{Type: Types()[0], before: 3, inPlace: 5, control: 2}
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
