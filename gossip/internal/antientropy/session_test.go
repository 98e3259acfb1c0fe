package antientropy

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/wire"
	"github.com/mapgossip/mapgossip/test/seed"
)

// side drives one session by hand. Its messages and entries stay in flight until converse delivers
// them.
type side struct {
	t        *testing.T
	store    *crdt.Store
	session  *session
	other    *side
	ready    Ready // ready has the session's output that act has not carried out yet.
	inbox    []wire.SyncMessage
	unmerged []crdt.Entry // unmerged has the entries in flight to the other side.
	initial  []crdt.Entry
	sent     int
}

func newSides(t *testing.T, id wire.Session) (a, b *side) {
	spec := wire.Map{Name: "wide", Type: "hash", KeyBytes: 16, ValueBytes: 64}
	newSide := func(r role) *side {
		s := &side{t: t, store: crdt.NewStore(spec.KeyBytes, spec.ValueBytes), ready: Ready{More: true}}
		s.session = newSession(id, spec, r, s)
		return s
	}
	a, b = newSide(initiator), newSide(responder)
	a.other, b.other = b, a
	return a, b
}

func (s *side) read(fn func(*crdt.Store)) error { fn(s.store); return nil }
func (*side) abridge(r crdt.Report) crdt.Report { return r }

func (s *side) must(err error) {
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *side) merge(e crdt.Entry) bool {
	_, changed, err := s.store.Merge(e)
	s.must(err)
	return changed
}

// write sets the keys in [from, to) with the timestamp wall. If wall is a multiple of 5, it deletes
// the keys instead.
func (s *side) write(from, to int, wall int64) {
	for i := from; i < to; i++ {
		e := crdt.Entry{Key: make([]byte, 16), Value: make([]byte, 64), Version: crdt.Version{Time: crdt.Timestamp{Wall: wall}, Member: "node-1"}}
		binary.BigEndian.PutUint64(e.Key, uint64(i)*0x9e3779b97f4a7c15)
		binary.BigEndian.PutUint64(e.Value, uint64(wall))
		if wall%5 == 0 {
			e.Value, e.Deleted = nil, true
		}
		if s.merge(e) && s.session.phase == created {
			s.initial = append(s.initial, e)
		}
	}
}

// act takes the driver's next action, and reports whether there was one. Entries arrive as late as
// the protocol allows, or at random.
func (s *side) act(dice *rand.Rand, observe func(wire.SyncMessage)) bool {
	var err error
	switch rd := &s.ready; {
	case len(rd.Entries) > 0:
		for _, slot := range rd.Entries {
			e, _ := s.store.At(slot)
			e.Key, e.Value = bytes.Clone(e.Key), bytes.Clone(e.Value)
			s.unmerged = append(s.unmerged, e)
		}
		s.sent, rd.Entries = s.sent+len(rd.Entries), nil
	case rd.AwaitMerged || dice.IntN(50) == 0:
		for _, e := range s.unmerged {
			s.other.merge(e)
		}
		s.unmerged, rd.AwaitMerged = nil, false
	case rd.Complete != nil:
		if slices.ContainsFunc(s.other.initial, s.merge) {
			s.t.Fatal("the session is complete, and an entry of the other side is missing")
		}
		rd.Complete = nil
	case len(rd.Messages) > 0:
		for _, i := range dice.Perm(len(rd.Messages)) {
			frame, err := wire.Open(rd.Messages[i].Encode("a-0123456789abcdef"))
			s.must(err)
			m, err := new(wire.Decoder).Decode(frame)
			s.must(err)
			s.other.inbox = append(s.other.inbox, m.(wire.SyncMessage))
		}
		rd.Messages = nil
	case rd.More:
		s.ready, err = s.session.Advance()
	case len(s.inbox) > 0:
		observe(s.inbox[0])
		s.ready, err = s.session.Step(s.inbox[0])
		s.inbox = s.inbox[1:]
	default:
		return false
	}
	s.must(err)
	return true
}

// converse interleaves two sides at random until neither can act. Both must be complete by then.
func converse(a, b *side, dice *rand.Rand, observe func(wire.SyncMessage)) {
	for a.act(dice, observe) || b.act(dice, observe) {
		if dice.IntN(2) == 0 {
			a, b = b, a
		}
	}
	if a.session.phase != complete || b.session.phase != complete {
		a.t.Fatalf("deadlock: the sides wait for %s and %s", a.session.phase, b.session.phase)
	}
}

// After a session, each side has all entries that the other side had at the start, even under
// concurrent writes. Without such writes, the stores end equal, and exactly one entry travels for
// each key that differed.
func TestSessionsConverge(t *testing.T) { sessionsConverge(t, false) }

func sessionsConverge(t *testing.T, folded bool) {
	for n := range seed.Range(60) {
		t.Run(fmt.Sprint("seed ", n), func(t *testing.T) {
			dice := rand.New(rand.NewPCG(n, 1))
			a, b := newSides(t, wire.Session(dice.Uint64()|1))
			a.session.folded = folded
			keys, differing := dice.IntN(1<<(1+dice.IntN(14))), 0
			shareA, shareB, busy := dice.IntN(5), dice.IntN(5), dice.IntN(2) == 0
			maybeWrite := func(s *side, key, share int) (wall int64) {
				if dice.IntN(4) < share {
					wall = 4 + dice.Int64N(3)
					s.write(key, key+1, wall)
				}
				return wall
			}
			for key := range keys {
				if maybeWrite(a, key, shareA) != maybeWrite(b, key, shareB) {
					differing++
				}
			}
			converse(a, b, dice, func(wire.SyncMessage) {
				if key := dice.IntN(keys + 1); busy {
					[]*side{a, b}[dice.IntN(2)].write(key, key+3, 7+dice.Int64N(9))
				}
			})
			if equal := a.store.Digest() == b.store.Digest(); !busy && (!equal || a.sent+b.sent != differing) {
				t.Errorf("equal: %t, after %d and %d entries for %d differences", equal, a.sent, b.sent, differing)
			}
		})
	}
}

// A session rejects a message that is repeated, or that was meant for the other side.
func TestMisplacedMessagesFail(t *testing.T) {
	a, b := newSides(t, 1)
	a.write(0, 1000, 1)
	b.write(0, 1000, 2)
	var previous wire.SyncMessage
	converse(a, b, rand.New(rand.NewPCG(seed.Base(), 0)), func(m wire.SyncMessage) {
		if _, end := previous.(wire.SyncEnd); !end {
			for _, s := range []session{*a.session, *b.session} {
				if _, err := s.Step(previous); err == nil {
					t.Errorf("%T was accepted again, instead of %s", previous, s.phase)
				}
			}
		}
		previous = m
	})
}
