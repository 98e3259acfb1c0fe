package reconcile

import (
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
)

const (
	// A fight takes fightRounds equal rounds, and at least fightSpan. An operator who toggles a key
	// needs fewer rounds, and a burst of packets needs less time.
	fightRounds = 6
	fightSpan   = 10 * time.Second
	// maxRoundPause is the longest time between two rounds. It allows for controllers that cron starts.
	maxRoundPause = 15 * time.Minute
	// A fight is over once three rounds have failed to come, but no sooner than after minFightPause.
	minFightPause = 30 * time.Second

	// maxContested limits the keys that Fights watches. At the limit, a key that has had only one round
	// makes way after crowdedPause.
	maxContested = 8192
	crowdedPause = time.Minute
)

// Fights detects that this host and another one keep undoing each other's changes of a key.
//
// A round begins when this host replaces another member's entry with other content, and lasts until
// it does so again. Two rounds are equal if they replaced the same content, and left the same other
// content behind. Counters and new bans therefore never make equal rounds, and neither does a host
// that both bans and unbans.
//
// HAZARD: two hosts fight over a value that differs each time in bytes without a time field. That
// looks like ordinary updates, and is not reported.
type Fights struct {
	options *policy.Options
	values  *policy.Values
	member  string // this member's ID

	contested map[string]*rounds // by key
}

// rounds is a series of equal rounds at one key. The latest round is not over, so it may still differ.
type rounds struct {
	count    int
	theirs   engine.Fingerprint // the content that each round has replaced
	left     engine.Fingerprint // the content that the earlier rounds have left behind
	ours     engine.Fingerprint // the content that this host has written last
	opponent string             // the member whose entry the latest round has replaced

	began, latest int64         // boot times at which the first and the latest round began
	pause         time.Duration // the longest recent time between two rounds
}

// Fight describes all of a map's keys that this host fights over.
type Fight struct {
	Members         []string // Members has the sorted IDs of the other members.
	Deletes, Values bool     // One host deletes what another one inserts, or the hosts write different values.
	Example         []byte   // Example is one of the keys.
}

// note takes a change of this host.
func (f *Fights) note(c *engine.Change) {
	cur, e, now := &c.Was, &c.Entry, c.Now
	r := f.contested[string(e.Key)]
	if !c.Known || (r == nil && cur.Version.Member == f.member) {
		return
	}
	if f.options.HasConnections() { // The host that gets the packets rightly overwrites the other one.
		return
	}
	ours := f.values.Timeless(engine.ContentOf(*e))
	theirs := f.values.Timeless(engine.ContentOf(*cur))
	beginsRound := cur.Version.Member != f.member && ours != theirs
	switch {
	case !beginsRound:
		if r != nil {
			r.ours = ours
		}
	case f.isRoutine(cur, e):
		delete(f.contested, string(e.Key))
	case r != nil:
		r.begin(theirs, ours, cur.Version.Member, now)
	case len(f.contested) < maxContested:
		r = new(rounds)
		r.begin(theirs, ours, cur.Version.Member, now)
		if f.contested == nil {
			f.contested = make(map[string]*rounds)
		}
		f.contested[string(e.Key)] = r
	}
}

// isRoutine reports whether e deletes another member's entry cur, or replaces its tombstone, for a
// reason that recurs in ordinary operation.
func (f *Fights) isRoutine(cur, e *crdt.Entry) bool {
	o := f.options
	switch {
	case !cur.Deleted && !e.Deleted:
		return false
	case o.EvictDeletes, o.HasCounts: // The delete may be an eviction, or the reset of a counter.
		return true
	case cur.Deleted: // The earlier entry may have run out. If not, the host that deleted it sees the fight.
		return o.Expire > 0 || cur.IsDrop() || f.values.Latest(e.Value) != 0
	}
	end := f.values.Latest(cur.Value)
	return end != 0 && end <= e.Version.Time.Wall
}

// begin starts a round in which ours replaces theirs, the content that the opponent has written.
func (r *rounds) begin(theirs, ours engine.Fingerprint, opponent string, now int64) {
	leftSame := r.count == 1 || r.ours == r.left
	continues := theirs == r.theirs && r.ours != theirs && leftSame && !r.isOver(now)
	if continues {
		r.left = r.ours
		r.pause = max(time.Duration(now-r.latest), r.pause/2)
	} else {
		*r = rounds{theirs: theirs, began: now}
	}
	r.count++
	r.ours = ours
	r.opponent = opponent
	r.latest = now
}

// isOver reports whether the next round is overdue.
func (r *rounds) isOver(now int64) bool {
	limit := maxRoundPause
	if r.count >= fightRounds {
		limit = max(3*r.pause, minFightPause)
	}
	return time.Duration(now-r.latest) > limit
}

// Current returns the fight that is going on, if there is one, and forgets the keys whose rounds are
// over. Call it about once a second.
func (f *Fights) Current(now int64) (fight Fight, found bool) {
	crowded := len(f.contested) >= maxContested
	for key, r := range f.contested {
		makesWay := crowded && r.count == 1 && time.Duration(now-r.latest) > crowdedPause
		if makesWay || r.isOver(now) {
			delete(f.contested, key)
			continue
		}
		if r.count < fightRounds || time.Duration(r.latest-r.began) < fightSpan {
			continue
		}
		if !found {
			fight.Example = []byte(key)
			found = true
		}
		if at, listed := slices.BinarySearch(fight.Members, r.opponent); !listed {
			fight.Members = slices.Insert(fight.Members, at, r.opponent)
		}
		if r.theirs == engine.Absent || r.left == engine.Absent {
			fight.Deletes = true
		} else {
			fight.Values = true
		}
	}
	if len(f.contested) == 0 {
		f.contested = nil // A Go map never shrinks.
	}
	return fight, found
}
