package node

import (
	"context"
	"errors"
	"hash/maphash"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/internal/inspect"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// merge gives a node live entries of another member, with keys [from, to).
func (n *rigNode) merge(t *testing.T, from, to, valueBytes int) {
	t.Helper()
	var entries []crdt.Entry
	for i := from; i < to; i++ {
		e := otherEntry(i, time.Now().UnixNano())
		e.Value = make([]byte, valueBytes)
		copy(e.Value, number(i))
		entries = append(entries, e)
	}
	if _, err := n.Replica().Merge(t.Context(), "flows", gossip.Sender{Node: "other"}, entries); err != nil {
		t.Fatal(err)
	}
}

// TestEntries: each entry comes once, as it is, in bounded chunks, while others
// come and go and the reader takes its time; so do tombstones, if asked for.
func TestEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.add()
		pass(5 * time.Second)
		const live, dead = 3*inspect.ChunkSlots + 100, 500
		a.merge(t, 0, live, 8)
		for i := range dead {
			a.write(t, live+i, i)
			if err := a.m.Remove(number(live+i), 0); err != nil {
				t.Fatal(err)
			}
		}
		pass(time.Second)
		for _, tombstones := range []bool{false, true} {
			seen := make(map[string]Entry)
			chunks := 0
			err := a.Entries(t.Context(), "flows", tombstones, func(some []Entry) error {
				if len(some) == 0 || len(some) > inspect.ChunkSlots {
					t.Errorf("a chunk of %d", len(some))
				}
				for _, e := range some {
					if _, twice := seen[e.Key]; twice {
						t.Errorf("key %s comes twice", e.Key)
					}
					seen[e.Key] = e
				}
				// A map that grows faster than it is read.
				a.merge(t, 100_000+chunks*inspect.ChunkSlots, 100_000+(chunks+1)*inspect.ChunkSlots, 8)
				if chunks++; chunks > 20 {
					return errors.New("without end")
				}
				pass(time.Second)
				return nil
			})
			if err != nil {
				t.Fatal(err)
			}
			for i := range live {
				want := Entry{Map: "flows", Key: hexOf(i), Value: hexOf(i), Node: "other", Time: seen[hexOf(i)].Time}
				if got := seen[hexOf(i)]; got != want || got.Time.IsZero() {
					t.Fatalf("%+v, want %+v", got, want)
				}
			}
			for i := live; i < live+dead; i++ {
				e, there := seen[hexOf(i)]
				if there != tombstones || there && (!e.Deleted || e.Value != "" || e.Node != "n0") {
					t.Fatalf("tombstones %t: %+v", tombstones, e)
				}
			}
		}
	})
}

// TestEntriesEnds: the reader's error, the end of ctx and of the Node, and an
// unknown map end it.
func TestEntriesEnds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.add()
		pass(5 * time.Second)
		none := func([]Entry) error { t.Error("entries of an empty map"); return nil }
		if err := a.Entries(t.Context(), "flows", true, none); err != nil {
			t.Error(err)
		}
		if err := a.Entries(t.Context(), "flow", true, none); !errors.Is(err, ErrUnknownMap) || !strings.Contains(err.Error(), "flows") {
			t.Error(err)
		}
		a.merge(t, 0, 3*inspect.ChunkSlots, 8)
		enough := errors.New("enough")
		if err := a.Entries(t.Context(), "flows", true, func([]Entry) error { return enough }); err != enough {
			t.Error(err)
		}
		for range 100 { // an owner that is ready for the next turn is no reason to take it
			ctx, cancel := context.WithCancelCause(t.Context())
			calls := 0
			if err := a.Entries(ctx, "flows", true, func([]Entry) error { calls++; cancel(enough); synctest.Wait(); return nil }); err != enough || calls != 1 {
				t.Fatalf("%d calls: %v", calls, err)
			}
		}
		if err := a.Entries(t.Context(), "flows", true, func([]Entry) error {
			a.stop()
			<-a.Loop().Done()
			return nil
		}); !errors.Is(err, ErrStopped) {
			t.Error(err)
		}
	})
}

// newBinding is one of a map of that shape without a Node.
func newBinding(shape mapwatch.Shape) *binding {
	return &binding{Map: feature.Map{Shape: shape, State: reconcile.New(shape, reconcile.Options{}, "self", crdt.NewClock(time.Hour), maphash.MakeSeed())}}
}

const benchEntries = 1 << 20

// filledBinding has a million entries of 8 + 64 bytes, written by another member.
func filledBinding(b *testing.B) *binding {
	b.Helper()
	m := newBinding(mapwatch.Shape{KeyBytes: 8, ValueBytes: 64})
	for i := range benchEntries {
		e := otherEntry(i, 1)
		e.Value = make([]byte, 64)
		if _, _, err := m.State.Receive(e, "other", false, 1); err != nil {
			b.Fatal(err)
		}
	}
	for r, more := m.State.Ready(applyLimit); more; r, more = m.State.Ready(applyLimit) {
		if len(r.Write) > 0 {
			m.State.Written(1, 1, 1)
		}
	}
	return m
}
