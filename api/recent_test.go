package api

import (
	"context"
	"encoding/json"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/node"
)

// tailedNode sends the changes of a test to FollowAfter, too.
type tailedNode struct{ sourceNode }

func (n tailedNode) FollowAfter(ctx context.Context, mapName string, first func() error, fn func(node.Change) error) error {
	if err := first(); err != nil {
		return err
	}
	return n.Follow(ctx, mapName, fn)
}

// TestRecent: a client gets the newest changes that it has not seen, and the count of all. The agent
// stops collecting once nobody polls.
func TestRecent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, n := newWire(), tailedNode{sourceNode{changes: make(chan node.Change)}}
		s, end := serveOn(l, n)
		defer end()
		defer s.Stop()
		want := func(after string, count uint64, changes int) {
			t.Helper()
			synctest.Wait()
			c, response := l.request(t, http.MethodGet, "/v1/maps/flows/recent?after="+after)
			defer c.Close()
			var got Recent
			err := json.NewDecoder(response.Body).Decode(&got)
			if err != nil || got.Count != count || len(got.Changes) != changes {
				t.Fatalf("after %q: count %d with %d changes, %v; want %d with %d", after, got.Count, len(got.Changes), err, count, changes)
			}
			if changes > 0 && got.Changes[changes-1].Lost != 7 {
				t.Errorf("after %q: the last change is not the newest", after)
			}
		}
		want("", 0, 0)
		for range 149 {
			n.changes <- node.Change{}
		}
		n.changes <- node.Change{Lost: 7}
		want("0", 157, recentChanges)
		want("156", 157, 1)
		want("1000", 157, 0)
		for range 3 {
			time.Sleep(time.Minute)
			want("157", 157, 0)
		}
		time.Sleep(recentLinger + time.Second)
		want("157", 0, 0)
	})
}

func TestRecentRefuses(t *testing.T) {
	n := fake.Node{State: fake.Well()}
	wantAnswer(t, n, "GET /v1/maps/none/recent", http.StatusNotFound, "none")
	wantAnswer(t, n, "GET /v1/maps/flows/recent?after=-1", http.StatusBadRequest, "want the count")
}
