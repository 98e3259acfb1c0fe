package antientropy

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/wire"
	_ "github.com/mapgossip/mapgossip/test/raceproc" // The tests run in virtual time.
)

// end is one of two members with an empty map. Its messages stay in flight until the test delivers them.
type end struct {
	Link // Sessions call only the methods of Link and Maps that end has itself.
	Maps
	t     *testing.T
	name  string
	store *crdt.Store
	peer  *Peer
	other *end

	mu   sync.Mutex
	sent []wire.SyncMessage
}

// newEnds returns two members. The sessions of the first one win ties.
func newEnds(t *testing.T) (winner, loser *end) {
	winner, loser = &end{name: "a"}, &end{name: "b"}
	winner.other, loser.other = loser, winner
	for i, e := range []*end{winner, loser} {
		e.t = t
		e.store = crdt.NewStore(4, 4)
		s := New(Config{Boot: func() int64 { return 1 }, Launch: func(f func()) bool { go f(); return true }, Random: rand.New(rand.NewPCG(1, uint64(i)))})
		e.peer = s.NewPeer(t.Context(), Member{Name: e.other.name, Slack: new(Slack), Link: e, Maps: e})
	}
	return winner, loser
}

func (e *end) LocalName() string                                               { return e.name }
func (*end) SameCluster() bool                                                 { return true }
func (e *end) Match(wire.Map) Map                                              { return e }
func (*end) MayFold(Map) bool                                                  { return true }
func (*end) Abridge(_ Map, r crdt.Report) crdt.Report                          { return r }
func (*end) Complete(context.Context, Map, crdt.Report) error                  { return nil }
func (e *end) NewTransfer(context.Context, wire.Session, Map, func()) Transfer { return e }
func (*end) Send([]crdt.Slot) error                                            { return nil }
func (*end) Wait() error                                                       { return nil }
func (*end) Close()                                                            {}

func (*end) Spec() *wire.Map {
	return &wire.Map{Name: "flows", Type: "hash", KeyBytes: 4, ValueBytes: 4}
}

func (e *end) Read(_ context.Context, fn func(*crdt.Store)) error {
	fn(e.store)
	return nil
}

func (e *end) SendStream(b []byte) error {
	frame, err := wire.Open(b)
	if err != nil {
		return err
	}
	message, err := new(wire.Decoder).Decode(frame)
	if err != nil {
		return err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.sent = append(e.sent, message.(wire.SyncMessage))
	return nil
}

// start calls SyncMap in the background. The channel gets whether its own session completed.
func (e *end) start() <-chan bool {
	own := make(chan bool, 1)
	go func() {
		began, err := e.peer.SyncMap(e.t.Context(), e)
		own <- err == nil && began != 0
	}()
	synctest.Wait()
	return own
}

// deliver passes the oldest message of type M from one member to the other, and reports whether there
// was one.
func deliver[M wire.SyncMessage](from *end) bool {
	from.mu.Lock()
	i := slices.IndexFunc(from.sent, func(m wire.SyncMessage) bool { _, is := m.(M); return is })
	if i < 0 {
		from.mu.Unlock()
		return false
	}
	m := from.sent[i]
	from.sent = slices.Delete(from.sent, i, i+1)
	from.mu.Unlock()
	from.other.peer.HandleSession(m)
	synctest.Wait()
	return true
}

// settle delivers all messages in order, and wants all sessions to end without a timeout.
func settle(t *testing.T, a, b *end) {
	t.Helper()
	for more := true; more; {
		more = deliver[wire.SyncMessage](a) || deliver[wire.SyncMessage](b)
	}
	for _, e := range []*end{a, b} {
		if e.peer.InSession(e) {
			t.Fatalf("a session of %s waits for its timeout", e.name)
		}
	}
}

// The loser of a tie starts again as soon as it has served the winner's session. The winner may
// not have seen the end of that session yet.
func TestStartOvertakesTheEndOfASession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		winner, loser := newEnds(t)
		first := winner.start()
		if !deliver[wire.SyncStart](winner) || !deliver[wire.SyncWant](loser) || !deliver[wire.SyncEnd](winner) {
			t.Fatal("the first session does not reach its end")
		}
		second := loser.start()
		deliver[wire.SyncStart](loser)
		settle(t, winner, loser)
		if !<-first || !<-second {
			t.Error("a session has failed")
		}
	})
}

// The start of a session that has lost a tie can arrive at any step of the winner's session, or after it.
func TestLateStartOfALostTie(t *testing.T) {
	for late := range 5 {
		synctest.Test(t, func(t *testing.T) {
			winner, loser := newEnds(t)
			won := winner.start()
			loser.start()
			steps := []func() bool{
				func() bool { return deliver[wire.SyncStart](winner) },
				func() bool { return deliver[wire.SyncWant](loser) },
				func() bool { return deliver[wire.SyncEnd](winner) },
				func() bool { return deliver[wire.SyncEnd](loser) },
			}
			for i, step := range slices.Insert(steps, late, func() bool { return deliver[wire.SyncStart](loser) }) {
				if !step() {
					t.Fatalf("start after %d messages: step %d has no message", late, i)
				}
			}
			settle(t, winner, loser)
			if !<-won {
				t.Errorf("start after %d messages: the winner's session has failed", late)
			}
		})
	}
}
