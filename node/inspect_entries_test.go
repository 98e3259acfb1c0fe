package node_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/operator/inspect"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// mergeEntries gives a node live entries of another member, with keys [from, to).
func mergeEntries(t *testing.T, n *nodetest.Member, from, to, valueBytes int) {
	t.Helper()
	var entries []crdt.Entry
	for i := from; i < to; i++ {
		e := nodetest.OtherEntry(i, time.Now().UnixNano())
		e.Value = make([]byte, valueBytes)
		copy(e.Value, nodetest.Number(i))
		entries = append(entries, e)
	}
	if _, err := n.Replica().Merge(t.Context(), "flows", gossip.Sender{Node: "other"}, entries); err != nil {
		t.Fatal(err)
	}
}

// TestEntries checks that Entries returns each entry once and in bounded chunks, while other entries come and go and the reader
// is slow. Tombstones are included on request.
func TestEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.Add()
		nodetest.Pass(5 * time.Second)
		const live, dead = 3*inspect.ChunkSlots + 100, 500
		mergeEntries(t, a, 0, live, 8)
		for i := range dead {
			a.Write(t, live+i, i)
			if err := a.Map.Remove(nodetest.Number(live+i), 0); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Pass(time.Second)
		for _, tombstones := range []bool{false, true} {
			seen := make(map[string]node.Entry)
			chunks := 0
			err := a.Entries(t.Context(), "flows", tombstones, func(some []node.Entry) error {
				if len(some) == 0 || len(some) > inspect.ChunkSlots {
					t.Errorf("a chunk of %d", len(some))
				}
				for _, e := range some {
					if _, twice := seen[e.Key]; twice {
						t.Errorf("key %s comes twice", e.Key)
					}
					seen[e.Key] = e
				}
				// The map grows faster than it is read.
				mergeEntries(t, a, 100_000+chunks*inspect.ChunkSlots, 100_000+(chunks+1)*inspect.ChunkSlots, 8)
				if chunks++; chunks > 20 {
					return errors.New("without end")
				}
				nodetest.Pass(time.Second)
				return nil
			})
			if err != nil {
				t.Fatal(err)
			}
			for i := range live {
				want := node.Entry{Map: "flows", Key: hexOf(i), Value: hexOf(i), Node: "other", Time: seen[hexOf(i)].Time}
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

// TestEntriesEnds checks that Entries stops on the reader's error, at the end of the context or the Node, and for an unknown map.
func TestEntriesEnds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.Add()
		nodetest.Pass(5 * time.Second)
		none := func([]node.Entry) error { t.Error("entries of an empty map"); return nil }
		if err := a.Entries(t.Context(), "flows", true, none); err != nil {
			t.Error(err)
		}
		if err := a.Entries(t.Context(), "flow", true, none); !errors.Is(err, node.ErrUnknownMap) || !strings.Contains(err.Error(), "flows") {
			t.Error(err)
		}
		mergeEntries(t, a, 0, 3*inspect.ChunkSlots, 8)
		enough := errors.New("enough")
		if err := a.Entries(t.Context(), "flows", true, func([]node.Entry) error { return enough }); err != enough {
			t.Error(err)
		}
		for range 100 { // an idle event loop must not win over the ended context
			ctx, cancel := context.WithCancelCause(t.Context())
			calls := 0
			if err := a.Entries(ctx, "flows", true, func([]node.Entry) error { calls++; cancel(enough); synctest.Wait(); return nil }); err != enough || calls != 1 {
				t.Fatalf("%d calls: %v", calls, err)
			}
		}
		if err := a.Entries(t.Context(), "flows", true, func([]node.Entry) error {
			a.Stop()
			<-a.Loop().Done()
			return nil
		}); !errors.Is(err, node.ErrStopped) {
			t.Error(err)
		}
	})
}
