package gossip

import (
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/wire"
)

func TestRosterNamesOnlyNewDeaths(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a, b := w.start("a", addrA, nil), w.start("b", addrB, seeds(addrA))
		w.start("c", addrC, seeds(addrA))
		within(t, 10*time.Second, "all members", w.sees(3))
		unaware := b.roster.awaitedSum()
		w.net.Kill(addrC)
		within(t, time.Minute, "c is dead", func() bool { return stateOf(a, "c") == StateDead && stateOf(b, "c") == StateDead })
		for awaited, want := range map[uint64]int{unaware: 1, b.roster.awaitedSum(): 0} {
			if gone := a.roster.rosterFor(a.latestPeer("b"), wire.Holdings{}, awaited).Gone; len(gone) != want {
				t.Errorf("the roster names %v, want %d members", gone, want)
			}
		}
	})
}

func TestHalfOfLargestClusterIsMissed(t *testing.T) {
	const size = 5000
	m, now := newCluster(DefaultConfig(), nil).members, time.Now()
	m.expect(size)
	for i := range size {
		r := &member{Meta: invented(i), name: invented(i).Name(), state: []string{StateAlive, StateDead}[i%2], since: now}
		m.byName[r.name] = r
	}
	if m.forgetGone(); len(m.missed()) != size/2 {
		t.Errorf("%d of %d dead members are missed", len(m.missed()), size/2)
	}
	if err := m.roomFor("replacement", now); err != nil {
		t.Error(err)
	}
}
