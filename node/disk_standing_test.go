package node_test

import (
	"errors"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// TestSavedStandingFollowsKernel has entries that are saved as waiting, and that reach the kernel map
// later. If the disk still said that they wait, a restart would undo what programs wrote meanwhile.
func TestSavedStandingFollowsKernel(t *testing.T) {
	need.Long(t)
	const keys = 4
	refuses := func(h *nodetest.Host) { h.Map.FailApply(1_000_000, errors.New("refused")) }
	accepts := func(h *nodetest.Host) { h.Map.FailApply(0, nil) }
	for name, c := range map[string]struct {
		before func(*nodetest.Host) // This step keeps the entries out of the kernel map.
		after  func(*testing.T, *nodetest.Host)
	}{
		"a retry": {refuses, func(_ *testing.T, h *nodetest.Host) { accepts(h) }},
		"another kernel map": {refuses, func(_ *testing.T, h *nodetest.Host) {
			h.ReplaceMap(mapwatch.Shape{})
		}},
		"another kernel map that has the entries": {refuses, func(t *testing.T, h *nodetest.Host) {
			h.ReplaceMap(mapwatch.Shape{})
			writeKeys(t, h.Member, 0, keys, 1)
		}},
		"a program writes the same values": {refuses, func(t *testing.T, h *nodetest.Host) {
			writeKeys(t, h.Member, 0, keys, 1)
			nodetest.Pass(time.Minute)
			accepts(h)
		}},
		"a restart": {refuses, func(_ *testing.T, h *nodetest.Host) {
			h.Down(false)
			accepts(h)
			h.Up()
		}},
		"a takeover": {
			func(h *nodetest.Host) {
				h.Config.Maps[0].Apply = node.ApplyTakeover
			},
			func(t *testing.T, h *nodetest.Host) {
				h.Down(false)
				h.Up()
				nodetest.Pass(10 * time.Second)
				refuses(h)
				_, _ = h.SetRole(t.Context(), node.RoleActive) // The report has the refusals.
				nodetest.Pass(time.Second)
				h.GiveRole(t, node.RoleStandby)
				accepts(h)
				h.GiveRole(t, node.RoleActive)
			},
		},
		"a reload without direction send": {
			func(h *nodetest.Host) { h.Config.Maps[0].Direction = node.DirectionSend },
			func(t *testing.T, h *nodetest.Host) {
				h.Config.Maps[0].Direction = node.DirectionBoth
				h.Reconfigure(t, func(c *node.Config) { c.Maps = h.Config.Maps })
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
				r := nodetest.New(t, 1, nodetest.LAN)
				a := r.StartHost(0)
				b := r.PrepareHost(1)
				mode(&b.Config)
				c.before(b)
				b.Up()
				nodetest.Pass(10 * time.Second)
				writeKeys(t, a.Member, 0, keys, 1)
				nodetest.Pass(10 * time.Second)
				b.WantContent(t, nil)

				c.after(t, b)
				nodetest.Pass(time.Minute)
				b.WantContent(t, map[int]int{0: 1, 1: 1, 2: 1, 3: 1})

				b.Down(false)
				writeKeys(t, b.Member, 0, 2, 2)
				b.RemoveKeys(t, 2, keys)
				b.Up()
				nodetest.Pass(time.Minute)
				a.WantContent(t, map[int]int{0: 2, 1: 2})
				b.WantContent(t, map[int]int{0: 2, 1: 2})
			})
		})
	}
}
