package gossip

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/wire"
)

// A query to all members of a large cluster is in progress at only a few of them, and reaches all.
func TestAllAreAskedAFewAtATime(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		const size = maxAsked + 8
		w.growTo(size, nil)
		var running atomic.Int32
		for _, m := range w.members {
			m.Handle(wire.AskView, func(context.Context, Remote, []byte) ([]byte, error) {
				defer running.Add(-1)
				if n := running.Add(1); n > maxAsked {
					t.Errorf("%d members are asked at once", n)
				}
				<-time.After(2 * time.Second)
				return View{}.Encode(), nil
			})
		}
		views := w.members[0].Views(t.Context())
		if len(views) != size-1 {
			t.Fatalf("%d answers", len(views))
		}
		for _, v := range views {
			if v.Err != nil {
				t.Errorf("%s: %v", v.Node, v.Err)
			}
		}
	})
}

func TestViewsOfSomeMembers(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a, _, c := w.three(nil)
		body, err := peerOf(t, a, "b").rpc.Call(t.Context(), wire.AskView, wire.ViewAsk{}.Encode())
		if v, _ := wire.DecodeView(body); err != nil || len(v.Maps) != 1 || len(v.Members) != 0 {
			t.Errorf("the answer without rows: %+v, %v", v, err)
		}
		c.Handle(wire.AskView, func(context.Context, Remote, []byte) ([]byte, error) {
			t.Error("c is asked, but was not named")
			return nil, nil
		})
		views := a.ViewsOf(t.Context(), 0, "a", "b")
		if len(views) != 1 || views[0].Node != "b" || len(views[0].Value.Members) != 1 || views[0].Value.Members[0].Node != "a" {
			t.Errorf("the view of b: %+v", views)
		}
	})
}
