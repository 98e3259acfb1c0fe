package wire

import (
	"slices"
	"strings"
	"time"
)

const (
	// MaxGone bounds the members that are gone in one Roster.
	MaxGone = 1024
	// maxFacts bounds what a member says of its part in one map, and maxFactBytes each of these texts.
	maxFacts     = 64
	maxFactBytes = 255
)

// Roster is what a member says of itself and of those that are gone.
type Roster struct {
	Holdings Holdings
	Parts    []Part
	Gone     []Gone
	Clock    int64 // Clock is the wall time of the answer in Unix ns.
	// Equal has the sender's own evidence about the member that asks, for a neighbour in a large cluster. It needs Clock.
	Equal []Comparison
}

// Comparison says that a map was equal on the two members, at most Age before the answer.
type Comparison struct {
	Map string
	Age time.Duration
}

// RosterAsk is the body of an AskRoster.
type RosterAsk struct {
	Stream bool // Stream says that the query travels by TCP.
	// Awaited is a checksum of the dead members that the sender awaits. A member that awaits the same ones does not name them.
	Awaited uint64
}

// Encode returns the body of the query.
func (a RosterAsk) Encode() []byte {
	withSum := a.Awaited != 0
	w := newBody(1+optional(withSum), 16)
	w.flag(a.Stream)
	if withSum {
		w.uint(a.Awaited)
	}
	return w.body()
}

// DecodeRosterAsk is the reverse of RosterAsk.Encode.
func DecodeRosterAsk(body []byte) (RosterAsk, error) {
	return readBody(body, 1, func(r *reader, a *RosterAsk) {
		if a.Stream = r.flag(); r.more() {
			a.Awaited = r.uint()
		}
	})
}

// Part is how a member takes part in one map of its configuration.
type Part struct {
	Map     string
	Members []string // the members that are to have the map: node IDs, with wildcards as in path.Match; empty: all
	LeftOut bool     // it leaves the map out on purpose
	Role    string   // RoleActive, RoleStandby, or empty for a map without roles
	Deaf    bool     // no entry of another member comes into its kernel map
	Mute    bool     // no change of its host goes to the others
	Target  string   // a checksum of the target at which it has found the map; empty: it has found none, or does not say
	// Deletion has the options by which it deletes entries on all hosts; empty: it does not say.
	Deletion string

	Incoming bool // it is active because of a handover that is not complete
	Stale    bool // its programs use another kernel map than the one that it replicates
	HeldBack bool // it does not replicate the map, because its programs need more fields
	Faulty   bool // it cannot serve the map as configured, and is not ready
}

// Roles of a member in a map.
const (
	RoleActive  = "active"
	RoleStandby = "standby"
)

const (
	factMember   = "member="
	factTarget   = "at="
	factDeletion = "deletion="
	factLeftOut  = "left-out"
	factActive   = "role=" + RoleActive
	factStandby  = "role=" + RoleStandby
	factDeaf     = "deaf"
	factMute     = "mute"
	factIncoming = "incoming"
	factStale    = "stale"
	factHeldBack = "held-back"
	factFaulty   = "faulty"
)

// A Part travels as texts, so that a later version can say more: others skip what they do not know.
func (p Part) facts() (facts []string) {
	if p.Role != "" {
		facts = append(facts, "role="+p.Role)
	}
	if p.Target != "" {
		facts = append(facts, factTarget+p.Target)
	}
	for fact, holds := range map[string]bool{factLeftOut: p.LeftOut, factDeaf: p.Deaf, factMute: p.Mute, factIncoming: p.Incoming, factStale: p.Stale, factFaulty: p.Faulty,
		factHeldBack: p.HeldBack} {
		if holds {
			facts = append(facts, fact)
		}
	}
	for _, m := range p.Members[:min(len(p.Members), maxFacts-len(facts))] {
		facts = append(facts, factMember+m)
	}
	if p.Deletion != "" && len(facts) < maxFacts { // It yields to the members, which decide verdicts.
		facts = append(facts, factDeletion+p.Deletion)
	}
	slices.Sort(facts)
	return facts
}

func (p *Part) learn(fact string) {
	member, isMember := strings.CutPrefix(fact, factMember)
	target, isTarget := strings.CutPrefix(fact, factTarget)
	deletion, isDeletion := strings.CutPrefix(fact, factDeletion)
	switch {
	case isDeletion:
		p.Deletion = deletion
	case isTarget:
		p.Target = target
	case isMember:
		p.Members = append(p.Members, member)
	case fact == factActive:
		p.Role = RoleActive
	case fact == factStandby:
		p.Role = RoleStandby
	case fact == factLeftOut:
		p.LeftOut = true
	case fact == factDeaf:
		p.Deaf = true
	case fact == factMute:
		p.Mute = true
	case fact == factIncoming:
		p.Incoming = true
	case fact == factStale:
		p.Stale = true
	case fact == factHeldBack:
		p.HeldBack = true
	case fact == factFaulty:
		p.Faulty = true
	}
}

// Gone is the latest run of a member that is not there and was not forgotten.
type Gone struct {
	Meta
	Addr  string // IP:port
	State string // Dead or Left
	Since time.Time
	// Removed says that no one expects the member back. With Left: someone removed it, or it left for good.
	// With Dead: the name of a seed no longer lists it.
	Removed bool
}

// Outdates reports whether g is newer than o, which is about the same node ID. Of two reports of
// one run, that of a removal wins, then that of an orderly end.
func (g Gone) Outdates(o Gone) bool {
	if g.BootID != o.BootID {
		return o.Earlier(g.Meta)
	}
	rank := func(g Gone) (rank int) {
		if g.Removed {
			rank += 2
		}
		if g.State == Left {
			rank++
		}
		return rank
	}
	return rank(g) > rank(o)
}

// Encode returns the body of an answer.
func (s Roster) Encode() []byte {
	holdings := s.Holdings.Encode()
	withClock := s.Clock > 0
	withEqual := withClock && len(s.Equal) > 0
	w := newBody(3+optional(withClock)+optional(withEqual), len(holdings)+64*len(s.Parts)+128*len(s.Gone)+32)
	w.blob(holdings)
	w.array(len(s.Parts))
	for _, p := range s.Parts {
		w.array(2)
		w.text(p.Map)
		w.texts(p.facts())
	}
	gone := s.Gone[:min(len(s.Gone), MaxGone)]
	w.array(len(gone))
	for _, g := range gone {
		w.array(5)
		w.blob(g.Meta.Encode())
		w.text(g.Addr)
		w.text(g.State)
		w.int(g.Since.UnixNano())
		w.flag(g.Removed)
	}
	if withClock {
		w.int(s.Clock)
	}
	if withEqual {
		w.array(len(s.Equal))
		for _, c := range s.Equal {
			w.array(2)
			w.text(c.Map)
			w.age(c.Age)
		}
	}
	return w.body()
}

// DecodeRoster is the reverse of Roster.Encode.
func DecodeRoster(body []byte) (Roster, error) {
	var s Roster
	var holdings []byte
	err := openBody(body, 3, func(r *reader) {
		holdings = r.blob(MaxFrameBytes)
		r.list(MaxMaps, func() {
			r.record(2, func() {
				p := Part{Map: r.name(MaxMapNameBytes)}
				r.list(maxFacts, func() { p.learn(r.name(maxFactBytes)) })
				s.Parts = append(s.Parts, p)
			})
		})
		r.list(MaxGone, func() {
			r.record(5, func() {
				meta, err := DecodeMeta(r.blob(1024))
				if err != nil {
					r.fail("a member that is gone: %v", err)
				}
				g := Gone{Meta: meta, Addr: r.name(64), State: r.text(16), Since: time.Unix(0, r.time()).UTC(), Removed: r.flag()}
				if g.State != Dead && g.State != Left {
					r.fail("state %q of a member that is gone", g.State)
				}
				s.Gone = append(s.Gone, g)
			})
		})
		if r.more() {
			s.Clock = r.time()
		}
		if r.more() {
			r.list(MaxMaps, func() {
				r.record(2, func() { s.Equal = append(s.Equal, Comparison{r.name(MaxMapNameBytes), r.age()}) })
			})
		}
	})
	if err == nil {
		s.Holdings, err = DecodeHoldings(holdings)
	}
	if err != nil {
		return Roster{}, err
	}
	return s, nil
}
