package gossip

import (
	"math"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/wire"
)

// A crdt.Progress has a mark of each member that ever took part in the map. Reports leave out the marks that
// the receiver has (crdt.Report.Since), so that past members cost no traffic.

// noteReceipts takes from a member's report up to when it has the entries of self, which is this member's node ID.
func (r *member) noteReceipts(reported []wire.MapState, self string) {
	receipts := make(map[string]int64, len(r.receipts))
	for _, m := range reported {
		if _, kept := r.maps[m.Name]; kept && m.Filled { // else its store may be a new one
			receipts[m.Name] = max(r.receipts[m.Name], m.Progress.Has(self))
		}
	}
	r.receipts = receipts
}

// abridge returns a report of this member without the marks that the member has.
func (re *reports) abridge(p *peer, mapName string, report crdt.Report) crdt.Report {
	re.mu.Lock()
	defer re.mu.Unlock()
	if r := re.members.of(p); r != nil {
		return report.Since(r.receipts[mapName])
	}
	return report
}

// abridgeForAll leaves the marks out of s that all living members have, because memberlist does not say whom a push/pull
// is with. That of a join is with a stranger, and an exchange follows.
func (re *reports) abridgeForAll(s wire.State, join bool) wire.State {
	re.mu.Lock()
	defer re.mu.Unlock()
	for i := range s.Maps {
		m, has := &s.Maps[i], int64(math.MaxInt64)
		for _, r := range re.members.byName {
			if _, takes := r.maps[m.Name]; r.peer != nil && (takes || !r.reported) {
				has = min(has, r.receipts[m.Name])
			}
		}
		if has == math.MaxInt64 {
			continue
		}
		if m.Progress = m.Progress.Since(has); join {
			m.Progress = m.Progress.UpToFloor()
		}
	}
	return s
}
