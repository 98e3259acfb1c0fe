package gossip

import (
	"fmt"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/test/need"
)

// The watermarks of 5,000 members with long host names in 50 maps exceed one frame, and must still
// arrive.
func TestMarksOfLargestClusterArrive(t *testing.T) {
	need.Long(t)
	virtual(t, lan, func(t *testing.T, w *world) {
		const members, maps = 5000, 50
		withMaps := func(c *Config) {
			c.Seeds, c.Maps = []string{addrA}, nil
			for i := range maps {
				m := flows
				m.Name = fmt.Sprint("map", i)
				c.Maps = append(c.Maps, m)
			}
		}
		a := w.start("a", addrA, withMaps)
		now := time.Now().UnixNano()
		report := crdt.Report{Floor: now - 1}
		for i := range members {
			node := fmt.Sprintf("ip-10-100-100-%04d.ap-southeast-1.compute.internal", i)
			report.Marks = append(report.Marks, crdt.Mark{Member: node, Has: now, Stable: now, Told: now, Seen: now})
		}
		for _, m := range a.cfg.Maps {
			if err := a.Learn(t.Context(), m.Name, report, true); err != nil {
				t.Fatal(err)
			}
		}
		b := w.start("b", addrB, withMaps)
		within(t, time.Minute, "all marks", func() bool {
			complete := 0
			for _, m := range b.cfg.Maps {
				_ = b.Read(t.Context(), m.Name, func(s *crdt.Store) {
					if p := s.Progress(); p.Floor() == report.Floor && p.Has(report.Marks[0].Member) == now && p.Has(report.Marks[members-1].Member) == now {
						complete++
					}
				})
			}
			return complete == maps
		})
	})
}
