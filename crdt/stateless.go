package crdt

import (
	"iter"
	"time"
)

// A member that stops without state keeps its elements and loses their versions. At its next start,
// only a tombstone distinguishes a deleted element from a new one. So that member asks the others
// to keep their tombstones.
//
// The request is part of the member's last report: Mark.Stable is rounded down to statelessNanos
// after a whole second. A lower Stable is always safe, members save and forward it, and
// the member's next report ends the request. One in a billion other reports looks the same, which
// only delays the collection of tombstones.
const statelessNanos = 271_828_183

func (m *Mark) stateless() bool { return m.Stable%int64(time.Second) == statelessNanos }

// StopStateless notes that the own member stops and loses its store. Call it after each further Update.
func (p *Progress) StopStateless(self string) {
	m := p.mark(self)
	m.Stable = wholeSeconds(m.Stable-statelessNanos) + statelessNanos
}

// Stateless yields the members that stopped without state at most forget ago, each with the time up
// to which it had all deletes. The caller may call Release meanwhile.
func (p *Progress) Stateless(now int64, forget time.Duration) iter.Seq2[string, int64] {
	return func(yield func(string, int64) bool) {
		for i := range p.marks {
			if m := &p.marks[i]; m.stateless() && now-m.Seen <= int64(forget) && !yield(m.Member, m.Stable) {
				return
			}
		}
	}
}

// Release ends the wait for a member that stopped without state, by a later report in that member's
// name. It does nothing about other members.
func (p *Progress) Release(member string, now int64) {
	if m := p.find(member); m != nil && m.stateless() {
		m.Stable = wholeSeconds(m.Stable)
		m.raise(&m.Told, max(now, m.Told+1))
	}
}
