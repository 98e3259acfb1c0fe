package gossip

import (
	"fmt"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/wire"
)

// A member that was away answers polls with a list (its roster) that names members which departed long
// ago, and expects a dead member back until it is corrected. Such a roster must not revive a
// forgotten member here, unless it names a later instance or a member that is still expected back.
func TestOldRosterRevivesNone(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a := w.start("a", addrA, nil)
		w.start("b", addrB, seeds(addrA))
		within(t, time.Minute, "two members", w.sees(2))
		gone := func(node string, run int64, state string, ago time.Duration, removed bool) Gone {
			meta := wire.Meta{Protocol: wire.Protocol, Node: node, BootID: fmt.Sprintf("%016d", run), Start: run}
			return Gone{Meta: meta, Addr: addrC, State: state, Since: time.Now().Add(-ago), Removed: removed}
		}
		hear := func(roster ...Gone) (disputed, listed string) {
			a.Cluster.mu.Lock()
			for _, g := range a.roster.learnGoneLocked(roster) {
				disputed += fmt.Sprintf("%s %s %v; ", g.Node, g.State, g.Removed)
			}
			a.Cluster.mu.Unlock()
			for _, m := range a.Members() {
				if m.State != StateAlive {
					listed += m.Node + "; "
				}
			}
			return disputed, listed
		}
		hear(gone("dropped", 1, StateDead, 0, true), gone("stopped", 2, StateLeft, 0, false), gone("again", 1, StateLeft, 0, false))
		<-time.After(2 * reapTime)
		disputed, listed := hear(
			gone("dropped", 1, StateDead, time.Hour, false),
			gone("stopped", 1, StateDead, time.Hour, false), // This is an earlier instance.
			gone("again", 2, StateDead, time.Minute, false), // This is a later instance.
			gone("awaited", 1, StateDead, time.Hour, false),
			gone("expired", 1, StateDead, a.cfg.ForgetAfter+time.Second, false),
			gone("left", 1, StateLeft, time.Second, false),
		)
		if want := "dropped dead true; stopped left false; "; disputed != want {
			t.Errorf("contradicted %q, want %q", disputed, want)
		}
		if want := "again; awaited; "; listed != want {
			t.Errorf("listed %q, want %q", listed, want)
		}
		if !a.Knew("left") || !a.Knew("expired") || a.Knew("never") {
			t.Error("want that it knew the members that went, and no other one")
		}
	})
}
