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
func (c *Cluster) Splits() []Split {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.identity.splitsLocked()
}

func (id *identity) splitsLocked() (splits []Split) {
	for m, e := range id.encountersLocked() {
		s := Split{Node: e.node, Addr: e.addr, Merging: e.merging}
		if addr, _ := netip.ParseAddrPort(m.addr); e.bySeed && !m.called {
			s.Seed = id.contacts.seedAt(addr).text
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
func (id *identity) meetLocked(m meeting, p party, bySeed, merging bool) {
	now := id.cfg.Now()
	before, known := id.met[m]
	if !known && m.called && len(id.met) >= maxMet {
		return
	}
	p.Card = wire.Card{}
	e := encounter{party: p, bySeed: bySeed, merging: merging, last: now}
	if before.ID == p.ID {
		e.times = before.times
	}
	if !merging {
		if e.times++; e.times == reportAfter {
			id.mu.logLater(id.log.Warn, "met another cluster of the same name; the two stay apart: 'mapgossip merge ADDR' makes them one, if that is meant", "member", p.node, "addr", p.addr)
		}
	}
	id.met[m] = e
}

// encountersLocked returns the encounters that are not over.
func (id *identity) encountersLocked() iter.Seq2[meeting, encounter] {
	return func(yield func(meeting, encounter) bool) {
		for m, e := range id.met {
			if addr, _ := netip.ParseAddrPort(m.addr); !m.called && id.contacts.seedAt(addr) == nil {
				e.bySeed = false // not any more
			}
			if !id.overLocked(m, e) && !yield(m, e) {
				return
			}
		}
	}
}

// overLocked reports whether an encounter is old, or the two are one: the other member, or a later one at its
// address, is a member here.
func (id *identity) overLocked(_ meeting, e encounter) bool {
	if id.cfg.Now().Sub(e.last) > refusedFor || e.ID == id.ID && !e.merging {
		return true
	}
	for _, r := range id.members.byName {
		if r.addr == e.addr && !r.self && (r.name == e.name && !r.gone() || r.peer != nil && r.Start > e.start) {
			return true
		}
	}
	return false
}

// strangerSentences returns the same as RefusedSenders, of other clusters.
func (id *identity) strangerSentences() (sentences []string) {
	id.mu.Lock()
	defer id.mu.Unlock()
	for _, e := range id.encountersLocked() {
		if e.times >= reportAfter && !e.merging {
			sentences = append(sentences, fmt.Sprintf("%s (%s) is of another cluster of the same name, and the two stay apart: if they are meant to be one, run 'mapgossip merge %s'", e.addr, e.node, e.addr))
		}
	}
	slices.Sort(sentences)
	return slices.Compact(sentences)
}

// untriedSeedLocked returns an address or name of a seed that may yet lead to more members: no attempt to join
// there has ended in this run, or a merge with its cluster is under way. It is empty if there is none.
func (id *identity) untriedSeedLocked() string {
	for _, d := range id.contacts.seeds {
		if d.tried == nil && !d.stale {
			return d.text // the first lookup has not ended
		}
		for _, addr := range d.resolved() {
			if !d.tried[addr] {
				return addr.String()
			}
		}
	}
	for _, e := range id.encountersLocked() {
		if e.merging {
			return e.addr
		}
	}
	return ""
}

// awaitsOtherLocked reports whether the first attempt at another address of the seeds, or a merge by way of
// another address, is under way.
func (id *identity) awaitsOtherLocked(than netip.AddrPort) bool {
	for addr, a := range id.contacts.attempts {
		if d := id.contacts.seedAt(addr); addr != than && a.busy && d != nil && !d.tried[addr] {
			return true
		}
	}
	for m, e := range id.encountersLocked() {
		if e.merging && m.addr != than.String() {
			return true
		}
	}
	return false
}
