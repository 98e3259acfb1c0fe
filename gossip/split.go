package gossip

import (
	"cmp"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/gossip/wire"
)

// Split is a seed that leads from this cluster to another one, or from another one to this one.
// No member at either end is in sync while it lasts.
type Split struct {
	Seed    string // as this member has it configured; empty: the other member's seed leads here
	Node    string // a member of the other cluster
	Addr    string // IP:port that it advertises
	Merging bool   // the two are about to become one, so this member may be missing entries
}

// String returns the cause and the remedy.
func (s Split) String() string {
	switch {
	case s.Merging:
		return fmt.Sprintf("this cluster is merging with that of %s (%s)", s.Node, s.Addr)
	case s.Seed == "":
		return fmt.Sprintf("a seed of %s (%s), which is of another cluster, leads here: if the two are meant to be one, run 'mapgossip merge %s'; if not, correct --join there", s.Node, s.Addr, s.Addr)
	}
	return fmt.Sprintf("seed %s leads to %s (%s), which is of another cluster: if the two are meant to be one, run 'mapgossip merge %s'; if not, remove the seed", s.Seed, s.Node, s.Addr, s.Addr)
}

// Splits returns the seeds that connect this cluster with another one. It does not block.
func (k *knowledge) Splits() []Split {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.splitsLocked()
}

func (k *knowledge) splitsLocked() (splits []Split) {
	for m, e := range k.encountersLocked() {
		s := Split{Node: e.node, Addr: e.addr, Merging: e.merging}
		if addr, _ := netip.ParseAddrPort(m.addr); e.bySeed && !m.called {
			s.Seed = k.contacts.seedAt(addr).text
		}
		if e.bySeed || e.merging {
			splits = append(splits, s)
		}
	}
	slices.SortFunc(splits, func(a, b Split) int { return cmp.Or(cmp.Compare(b.Seed, a.Seed), cmp.Compare(a.Addr, b.Addr)) })
	return slices.Compact(splits)
}

// maxMet bounds the callers from other clusters that a member remembers.
const maxMet = 64

// meeting is where this member met another cluster.
type meeting struct {
	addr   string // that it dialled, or that the caller advertises
	called bool
}

// encounter is the member of another cluster that was there last.
type encounter struct {
	party
	bySeed  bool // a seed of the caller led to the callee
	merging bool // the two belong together
	last    time.Time
	times   int // in a row that it was of this other cluster, and stayed apart
}

// reportAfter is how often a cluster is met before the log tells of it. The first time, its own seeds may be
// about to lead here.
const reportAfter = 2

// meetLocked notes a member of another cluster. It may note a log line.
func (k *knowledge) meetLocked(m meeting, p party, bySeed, merging bool) {
	now := k.cfg.Now()
	before, known := k.identity.met[m]
	if !known && m.called && len(k.identity.met) >= maxMet {
		return
	}
	p.Card = wire.Card{}
	e := encounter{party: p, bySeed: bySeed, merging: merging, last: now}
	if before.ID == p.ID {
		e.times = before.times
	}
	if !merging {
		if e.times++; e.times == reportAfter {
			k.noteLocked(func() {
				k.log.Warn("met another cluster of the same name; the two stay apart: 'mapgossip merge ADDR' makes them one, if that is meant", "member", p.node, "addr", p.addr)
			})
		}
	}
	k.identity.met[m] = e
}

// encountersLocked returns the encounters that are not over.
func (k *knowledge) encountersLocked() iter.Seq2[meeting, encounter] {
	return func(yield func(meeting, encounter) bool) {
		for m, e := range k.identity.met {
			if addr, _ := netip.ParseAddrPort(m.addr); !m.called && k.contacts.seedAt(addr) == nil {
				e.bySeed = false // not any more
			}
			if !k.overLocked(m, e) && !yield(m, e) {
				return
			}
		}
	}
}

// overLocked reports whether an encounter is old, or the two are one: the other member, or a later one at its
// address, is a member here.
func (k *knowledge) overLocked(_ meeting, e encounter) bool {
	if k.cfg.Now().Sub(e.last) > refusedFor || e.ID == k.identity.ID && !e.merging {
		return true
	}
	for _, r := range k.members.byName {
		if r.addr == e.addr && !r.self && (r.name == e.name && !r.gone() || r.peer != nil && r.Start > e.start) {
			return true
		}
	}
	return false
}

// strangerSentences returns the same as RefusedSenders, of other clusters.
func (k *knowledge) strangerSentences() (sentences []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, e := range k.encountersLocked() {
		if e.times >= reportAfter && !e.merging {
			sentences = append(sentences, fmt.Sprintf("%s (%s) is of another cluster of the same name, and the two stay apart: if they are meant to be one, run 'mapgossip merge %s'", e.addr, e.node, e.addr))
		}
	}
	slices.Sort(sentences)
	return slices.Compact(sentences)
}
