package gossip

import (
	"slices"
	"testing"
	"time"
)

// An anti-entropy session starts while entries wait to be written to a kernel map. That backlog
// clears, and new entries appear, before the session is recorded. Such a session must not count as
// evidence of being in sync, but the next session must.
func TestProofBegunInDoubt(t *testing.T) {
	slow := lan
	slow.Delay = 30 * time.Millisecond
	for _, doubter := range []string{"a", "b"} {
		t.Run(doubter, func(t *testing.T) {
			virtual(t, slow, func(t *testing.T, w *world) {
				a, b := w.start("a", addrA, seeds()), w.start("b", addrB, seeds(addrA))
				within(t, 3*time.Second, "ready", ready(a, b))
				p, m, host := a.roster.peers()[0], a.maps.find("flows"), a
				if doubter == "b" {
					host = b
				}
				ask := func() {
					if err := a.queries.askHoldings(p); err != nil {
						t.Fatal(err)
					}
				}
				differs := func(began int64) bool {
					a.proofs.provedAll(p, map[*localMap]int64{m: began})
					return slices.Contains(a.Members()[1].Differ, "flows")
				}
				host.SetMissing("flows", Missing{Waiting: 1})
				ask()
				time.Sleep(a.cfg.proofPeriod()) // The evidence from before the backlog expires.
				ask()
				began := a.cfg.Boot() + int64(slow.Delay/4)
				time.AfterFunc(slow.Delay/2, func() { // This runs while the next query is in flight.
					host.fill("flows", 100, 1)
					host.SetMissing("flows", Missing{})
				})
				ask()
				if !differs(began) {
					t.Error("a session from before the end of the doubt counts as a proof")
				}
				if differs(a.cfg.Boot()) {
					t.Error("a session from after the end of the doubt is no proof")
				}
			})
		})
	}
}

// A short backlog of kernel writes does not void earlier evidence of being in sync. While a member
// writes, digests rarely match, so new evidence would have to wait for the next session.
func TestShortDoubtKeepsProofs(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a, b := w.start("a", addrA, seeds()), w.start("b", addrB, seeds(addrA))
		w.start("c", addrC, seeds(addrA))
		awaitSync(t, time.Minute, w.members)
		time.Sleep(a.cfg.proofPeriod())
		ask := func() {
			if err := b.queries.askHoldings(b.latestPeer("a")); err != nil {
				t.Fatal(err)
			}
		}
		a.SetMissing("flows", Missing{Waiting: 1})
		ask()
		if objection(b, 3) == "" {
			t.Error("b says yes during the doubt of a")
		}
		a.fill("flows", 1, 1) // No rumor carries this entry, as if it were still in flight.
		a.SetMissing("flows", Missing{})
		if why := objection(a, 3); why != "" {
			t.Errorf("after its own doubt, %s", why)
		}
		ask()
		if why := objection(b, 3); why != "" {
			t.Errorf("after the doubt of another member, %s", why)
		}
	})
}

func TestNeighboursProofIsAdoptedOnlyIfNewer(t *testing.T) {
	for name, test := range map[string]struct {
		before syncFacts
		want   int64
	}{
		"no objection":      {syncFacts{equal: map[string]proof{}}, 10},
		"a newer own proof": {syncFacts{equal: map[string]proof{"flows": {at: 20}}}, 20},
		"a later return":    {syncFacts{arrived: 20, equal: map[string]proof{}}, 0},
		"a later doubt":     {syncFacts{equal: map[string]proof{"flows": {doubted: 20}}}, 0},
		"a later failure":   {syncFacts{equal: map[string]proof{"flows": {refuted: 20}}}, 0},
	} {
		if test.before.adopt("flows", 10); test.before.equal["flows"].at != test.want {
			t.Errorf("after %s, the proof has the time %d, want %d", name, test.before.equal["flows"].at, test.want)
		}
	}
}
