package gossip

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/internal/rpc"
	"github.com/mapgossip/mapgossip/internal/advisor/survey"
	"github.com/mapgossip/mapgossip/internal/sched/throttle"
	"github.com/mapgossip/mapgossip/internal/wire"
	"github.com/mapgossip/mapgossip/test/need"
)

// three starts the members a, b and c, and waits until they are ready.
func (w *world) three(change func(*Config)) (a, b, c *agent) {
	w.t.Helper()
	with := func(seeds ...string) func(*Config) {
		return func(c *Config) {
			c.Seeds = seeds
			if change != nil {
				change(c)
			}
		}
	}
	a, b, c = w.start("a", addrA, with()), w.start("b", addrB, with(addrA)), w.start("c", addrC, with(addrA))
	within(w.t, 3*time.Second, "three members", w.sees(3))
	within(w.t, 3*time.Second, "ready", ready(a, b, c))
	return a, b, c
}

// A member refuses to remove another member that it sees as alive.
func TestRemove(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a, _, c := w.three(nil)
		if err := a.Remove("c"); !errors.Is(err, ErrMemberAlive) {
			t.Errorf("alive here: %v", err)
		}
		answers := a.RemoveAll(context.Background(), "c")
		if len(answers) != 2 || answers[0].Err == nil || !strings.Contains(answers[0].Err.Error(), "alive at "+c.addr) {
			t.Errorf("alive elsewhere: %+v", answers)
		}
		for _, answer := range a.RemoveAll(context.Background(), "nobody") {
			if answer.Err != nil {
				t.Errorf("not known: %v", answer.Err)
			}
		}
	})
}

// peerOf returns m's peer for the given node ID, and fails the test if there is none.
func peerOf(t *testing.T, m *agent, node string) *peer {
	t.Helper()
	for _, p := range m.roster.peers() {
		if p.Node == node {
			return p
		}
	}
	t.Fatalf("%s has no peer %s", m.addr, node)
	return nil
}

func TestAllAreAsked(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a, b, c := w.three(nil)
		a.put("flows", key(1), value(1))
		within(t, time.Second, "equal", same("flows", a, b, c))
		begin := time.Now()
		views := a.Views(context.Background())
		if took := time.Since(begin); took > 20*time.Millisecond {
			t.Errorf("asking took %v", took)
		}
		if len(views) != 2 || views[0].Node != "b" || views[1].Node != "c" {
			t.Fatalf("%+v", views)
		}
		for _, v := range views {
			if v.Err != nil || len(v.Value.Maps) != 1 || len(v.Value.Members) != 2 || v.Value.Members[0].Node != "a" {
				t.Fatalf("%+v", v)
			}
			if m := v.Value.Maps[0]; m.Name != "flows" || m.Digest != a.replica.digest("flows") || m.Entries != 1 {
				t.Errorf("%+v", m)
			}
			if m := v.Value.Members[0]; m.State != StateAlive || !m.InSync || m.LastSync.IsZero() {
				t.Errorf("%+v", m)
			}
		}
		held := b.Cluster.Copies(context.Background(), "flows", key(1))
		for _, h := range held {
			if h.Err != nil || !h.Value.Known || !bytes.Equal(h.Value.Entry.Value, value(1)) || !bytes.Equal(h.Value.Entry.Key, key(1)) ||
				h.Value.Entry.Version.Member != "a" || !bytes.Equal(h.Value.Kernel.Value, value(1)) {
				t.Errorf("%+v", h)
			}
		}
		if held = b.Cluster.Copies(context.Background(), "flows", key(2)); len(held) != 2 || held[0].Err != nil || held[0].Value.Known {
			t.Errorf("a key that nobody has: %+v", held)
		}
		if held = b.Cluster.Copies(context.Background(), "flows", []byte{1}); held[0].Err == nil || held[0].Err.Error() != "a key of 1 bytes" {
			t.Errorf("a key that is none: %+v", held)
		}
	})
}

func TestNoAnswer(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a, b, _ := w.three(func(c *Config) { c.SyncInterval = 24 * time.Hour })
		free := make(chan struct{})
		b.deaf.Store(&free)
		begin := time.Now()
		views := a.Views(context.Background())
		if took := time.Since(begin); took != wire.AskTimeout {
			t.Errorf("took %v", took)
		}
		if views[0].Err == nil || views[0].Err.Error() != "no answer within 3 s" || views[1].Err != nil {
			t.Errorf("%+v", views)
		}
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if views = a.Views(ctx); !errors.Is(views[0].Err, context.DeadlineExceeded) {
			t.Errorf("%+v", views)
		}
		b.deaf.Store(nil)
		close(free)
		<-time.After(time.Second)
		if views = a.Views(context.Background()); views[0].Err != nil {
			t.Errorf("%+v", views)
		}
		w.net.Cut(addrA, addrB)
		w.net.Cut(addrB, addrA)
		begin = time.Now()
		views = a.Views(context.Background())
		if took := time.Since(begin); took > wire.AskTimeout {
			t.Errorf("took %v", took)
		}
		if views[0].Err == nil || !strings.HasPrefix(views[0].Err.Error(), "no answer") || views[1].Err != nil {
			t.Errorf("%+v", views)
		}
	})
}

func TestUnknownKindIsAnswered(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a, _, _ := w.three(nil)
		begin := time.Now()
		if _, err := peerOf(t, a, "b").rpc.Call(context.Background(), 200, []byte{1}); err == nil || !strings.Contains(err.Error(), "update it") {
			t.Error(err)
		}
		if took := time.Since(begin); took > 20*time.Millisecond {
			t.Errorf("took %v", took)
		}
		if _, err := peerOf(t, a, "b").rpc.Call(context.Background(), wire.AskCopy, []byte{0xc1}); err == nil || !strings.Contains(err.Error(), "malformed") {
			t.Errorf("a malformed body: %v", err)
		}
	})
}

// A query from a sender that is not a member gets no answer.
func TestStrangersGetNoAnswer(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		_, b, _ := w.three(nil)
		before := b.Stats().StreamFramesOut
		stranger := "x-0123456789abcdef"
		b.receiver.deliver(wire.Ask{Nonce: 5, Kind: wire.AskView}.Encode(stranger))
		<-time.After(2 * strangerWait)
		b.receiver.deliver(wire.Ask{Nonce: 6, Kind: wire.AskView}.Encode(stranger)) // This evicts the first query.
		<-time.After(time.Millisecond)
		if n := b.Stats(); n.StrangerFrames != 1 || n.StreamFramesOut-before > 20 {
			t.Errorf("%+v", n)
		}
	})
}

// A Comparison reads each entry of another member once, in chunks of bounded size, and merges nothing.
func TestComparisonReadsAll(t *testing.T) {
	need.Long(t)
	big := Map{Name: "big", Type: "hash", KeyBytes: 8, ValueBytes: 400 << 10}
	virtual(t, lan, func(t *testing.T, w *world) {
		quiet := func(c *Config) { c.SyncInterval = time.Hour; c.Maps = []Map{flows, big} }
		a, b, _ := w.three(quiet)
		<-time.After(time.Minute) // The exchanges that the join requested finish meanwhile.
		b.fill("flows", 5000, 1)
		bucket := crdt.BucketOf(key(0))
		in := 0
		for i := 0; in < 5; i++ {
			if crdt.BucketOf(key(i)) == bucket {
				in++
				b.replica.mu.Lock()
				_, _, err := b.stores["big"].Merge(crdt.Entry{Key: key(i), Value: make([]byte, big.ValueBytes), Version: crdt.Version{Time: crdt.Timestamp{Wall: 5}, Member: "b"}})
				b.replica.mu.Unlock()
				if err != nil {
					t.Fatal(err)
				}
			}
		}
		ctx := context.Background()
		x, found, err := a.Compare(ctx, "flows", "b")
		if err != nil || !found {
			t.Fatal(found, err)
		}
		seen := map[string]bool{}
		for i, d := range x.Digests {
			if d == 0 {
				continue
			}
			chunk, err := x.Bucket(ctx, i, 0)
			if len(seen) == 0 && a.len("flows") != 0 {
				t.Error("reading merges")
			}
			if err != nil || chunk.More {
				t.Fatal(chunk.More, err)
			}
			for at, e := range chunk.Entries {
				seen[string(e.Key)] = true
				if pending, evicted := chunk.Lacks(at); pending != (e.Key[7]%2 == 1) || evicted {
					t.Errorf("%x: pending %v, evicted %v", e.Key, pending, evicted)
				}
			}
		}
		if len(seen) != 5000 {
			t.Errorf("%d keys seen", len(seen))
		}
		if x, found, err = a.Compare(ctx, "big", "b"); err != nil || !found {
			t.Fatal(found, err)
		}
		total, chunks := 0, 0
		for from, more := crdt.Slot(0), true; more; chunks++ {
			chunk, err := x.Bucket(ctx, bucket, from)
			if err != nil {
				t.Fatal(err)
			}
			total += len(chunk.Entries)
			from, more = chunk.Next, chunk.More
		}
		if total != 5 || chunks != 3 {
			t.Errorf("%d entries in %d chunks, want 5 in 3", total, chunks)
		}
		if _, found, _ := a.Compare(ctx, "flows", "x"); found {
			t.Error("a member that is none was found")
		}
	})
}

func remoteOf(t *testing.T, m *agent, node string) Remote {
	t.Helper()
	remote, err := m.Remote(node)
	if err != nil {
		t.Fatal(err)
	}
	return remote
}

// A remote audit (AskSurvey) has no time limit, and is cancelled when its caller stops waiting.
func TestSurvey(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a, b, _ := w.three(nil)
		if _, err := survey.Query(t.Context(), remoteOf(t, a, "b"), wire.SurveyAsk{}); !errors.Is(err, rpc.ErrUnknownKind) {
			t.Errorf("without an answerer: %v", err)
		}
		ended := make(chan error, 2)
		b.Handle(wire.AskSurvey, survey.Handler[Remote](func(ctx context.Context, ask wire.SurveyAsk) (wire.Survey, error) {
			err := throttle.Sleep(ctx, 10*survey.AbandonAfter)
			ended <- err
			return wire.Survey{Shared: []string{ask.Pin}}, err
		}))
		if s, err := survey.Query(t.Context(), remoteOf(t, a, "b"), wire.SurveyAsk{Pin: "/pin"}); err != nil || len(s.Shared) != 1 || <-ended != nil {
			t.Errorf("%+v, %v", s, err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), wire.AskTimeout)
		defer cancel()
		if _, err := survey.Query(ctx, remoteOf(t, a, "b"), wire.SurveyAsk{}); err == nil || <-ended == nil {
			t.Errorf("an abandoned survey goes on: %v", err)
		}
	})
}

// A remote audit (AskSurvey) succeeds even if the audited member stalls and misses one poll.
func TestSurveyOfBusyMember(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a, b, _ := w.three(nil)
		b.Handle(wire.AskSurvey, survey.Handler[Remote](func(context.Context, wire.SurveyAsk) (wire.Survey, error) { return wire.Survey{}, nil }))
		w.net.Stall(addrB)
		time.AfterFunc(wire.AskTimeout+time.Second, func() { w.net.Resume(addrB) })
		if _, err := survey.Query(t.Context(), remoteOf(t, a, "b"), wire.SurveyAsk{}); err != nil {
			t.Error(err)
		}
	})
}
