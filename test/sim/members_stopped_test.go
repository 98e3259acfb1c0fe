package sim

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/test/nodetest"
)

// TestStoppedMemberIsNamedWhileExpected stops a member cleanly. The others name it, also after a
// restart of their own, until one of the events after which it is not expected back.
func TestStoppedMemberIsNamedWhileExpected(t *testing.T) {
	for name, end := range map[string]func(t *testing.T, stopped, other *fleetHost){
		"it returns":        func(_ *testing.T, stopped, _ *fleetHost) { stopped.up() },
		"the seed drops it": func(_ *testing.T, stopped, _ *fleetHost) { stopped.list(false) },
		"it is forgotten":   func(_ *testing.T, _, other *fleetHost) { nodetest.Pass(other.Config.ForgetAfter) },
		"it is removed": func(t *testing.T, stopped, other *fleetHost) {
			if err := other.Remove(t.Context(), stopped.Config.Node); err != nil {
				t.Fatal(err)
			}
		},
		"it returns and leaves": func(_ *testing.T, stopped, _ *fleetHost) {
			stopped.up()
			nodetest.Pass(10 * time.Second)
			stopped.Retire()
			stopped.Down(false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, h := newFleet(t, 3)
				want := func(when, names string) {
					t.Helper()
					for _, host := range h[:2] {
						if s := host.report(); strings.Join(s.Stopped, " ") != names || !s.InSync {
							t.Errorf("%s: %s names %q, want %q; in sync %v", when, s.Node, s.Stopped, names, s.InSync)
						}
					}
				}
				for _, host := range h[:2] {
					host.Down(false)
					host.Config.ForgetAfter = 10 * time.Minute
					host.up()
					nodetest.Pass(10 * time.Second)
				}
				want("after restarts", "")
				h[2].Down(false)
				nodetest.Pass(5 * time.Minute)
				h[0].Down(false)
				h[0].up()
				nodetest.Pass(10 * time.Second)
				want("while it is stopped", "n2")
				end(t, h[2], h[0])
				nodetest.Pass(time.Minute)
				want("in the end", "")
			})
		})
	}
}
