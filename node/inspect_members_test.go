package node_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

func TestViewsAndHeld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a, b, c := r.Add(), r.Add(), r.Add()
		nodetest.Pass(5 * time.Second)
		b.Write(t, 1, 10)
		b.Write(t, 2, 20)
		r.Converge(t, time.Minute)
		if err := c.Map.Remove(nodetest.Number(2), 0); err != nil {
			t.Fatal(err)
		}
		r.Converge(t, time.Minute)
		nodetest.Pass(5 * time.Second)
		views, err := c.Views(t.Context())
		if err != nil || len(views) != 3 {
			t.Fatalf("%+v, %v", views, err)
		}
		for i, want := range []string{"n2", "n0", "n1"} {
			v := views[i]
			if v.Node != want || v.Self != (i == 0) || v.Error != "" || len(v.Maps) != 1 || len(v.Members) != 2 {
				t.Fatalf("%+v", v)
			}
			if m := v.Maps[0]; m != (node.MapView{Name: "flows", Digest: a.MapStatus(t).Digest, Entries: 1, Tombstones: 1}) {
				t.Errorf("%s: %+v", want, m)
			}
			for _, m := range v.Members {
				if m.Node == want || m.State != gossip.StateAlive || !m.InSync || m.LastSync.IsZero() {
					t.Errorf("%s: %+v", want, m)
				}
			}
		}
		for key, deleted := range map[int]bool{1: false, 2: true} {
			copies, err := a.Copies(t.Context(), "flows", nodetest.Number(key))
			if err != nil || len(copies) != 3 || !copies[0].Self || copies[0].Node != "n0" || copies[2].Node != "n2" {
				t.Fatalf("%+v, %v", copies, err)
			}
			for _, h := range copies {
				if h.Error != "" || h.Entry == nil || h.Entry.Deleted != deleted || h.Entry.Kernel == nil || h.Entry.Kernel.Present == deleted ||
					h.Entry.Kernel.Value != h.Entry.Value || h.Entry.Map != "flows" || h.Entry.Key != copies[0].Entry.Key {
					t.Errorf("%+v: %+v", h, h.Entry)
				}
			}
		}
		copies, err := a.Copies(t.Context(), "flows", nodetest.Number(99))
		if err != nil || copies[0].Entry != nil || copies[1].Entry != nil || copies[1].Error != "" {
			t.Errorf("a key that nobody has: %+v, %v", copies, err)
		}
		if _, err := a.Copies(t.Context(), "x", nodetest.Number(1)); !errors.Is(err, node.ErrUnknownMap) {
			t.Error(err)
		}
		if _, err := a.Copies(t.Context(), "flows", []byte{1}); !errors.Is(err, node.ErrKey) {
			t.Error(err)
		}
		if s, err := a.Status(t.Context()); err != nil || len(s.Network.Differences) != 1 {
			t.Errorf("%+v, %v", s.Network.Differences, err)
		}
		// A member that is cut off gives no answer, and Views waits only a limited time for it.
		r.Net.Cut(b.Addr, a.Addr)
		r.Net.Cut(a.Addr, b.Addr)
		begin := time.Now()
		views, err = a.Views(t.Context())
		if took := time.Since(begin); err != nil || took > 3*time.Second || !strings.HasPrefix(views[1].Error, "no answer") || views[2].Error != "" || views[1].Maps == nil {
			t.Errorf("after %v: %+v, %v", took, views, err)
		}
	})
}

func TestDiff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a, b := r.Add(), r.Add()
		nodetest.Pass(5 * time.Second)
		for i := range 300 {
			a.Write(t, i, i)
		}
		r.Converge(t, time.Minute)
		diff := func(n *nodetest.Member, member string) map[string]node.Difference {
			t.Helper()
			found := map[string]node.Difference{}
			if err := n.Diff(t.Context(), "flows", member, func(d node.Difference) error {
				if _, twice := found[d.Key]; twice {
					t.Errorf("%s is told twice", d.Key)
				}
				found[d.Key] = d
				return nil
			}); err != nil {
				t.Fatal(err)
			}
			return found
		}
		if got := diff(a, "n1"); len(got) != 0 {
			t.Errorf("equal members differ: %+v", got)
		}
		nodetest.Pass(2 * time.Second) // The agent rereads recently inserted keys, and would repair the planted entries.
		// plant puts an entry into one store without gossiping it.
		plant := func(n *nodetest.Member, key int, wall time.Duration, value []byte) {
			t.Helper()
			if err := n.Read(t.Context(), "flows", func(store *crdt.Store) {
				e := crdt.Entry{Key: nodetest.Number(key), Value: value, Deleted: value == nil,
					Version: crdt.Version{Time: crdt.Timestamp{Wall: time.Now().Add(wall).UnixNano()}, Member: n.Name}}
				if _, _, err := store.Merge(e); err != nil {
					t.Error(err)
				}
			}); err != nil {
				t.Fatal(err)
			}
		}
		plant(a, 1, time.Millisecond, nodetest.Number(1001))
		plant(b, 2, time.Millisecond, nil)
		plant(a, 400, 0, nodetest.Number(4))
		plant(b, 500, 0, nodetest.Number(5))
		want := map[string]string{"0000000000000001": "here", "0000000000000002": "there", "0000000000000190": "here", "00000000000001f4": "there"}
		got := diff(a, "n1")
		for key, newer := range want {
			if got[key].Newer != newer {
				t.Errorf("%s: %+v", key, got[key])
			}
		}
		if len(got) != len(want) {
			t.Errorf("%d differences: %+v", len(got), got)
		}
		if d := got["0000000000000002"]; d.Here == nil || d.There == nil || d.Here.Deleted || !d.There.Deleted || d.There.Node != "n1" {
			t.Errorf("a tombstone: %+v", d)
		}
		if d := got["00000000000001f4"]; d.Here != nil || d.There == nil || d.There.Map != "flows" {
			t.Errorf("there only: %+v", d)
		}
		stop := errors.New("enough")
		if err := a.Diff(t.Context(), "flows", "n1", func(node.Difference) error { return stop }); !errors.Is(err, stop) {
			t.Error(err)
		}
		for _, member := range []string{"n0", "n7"} {
			if err := a.Diff(t.Context(), "flows", member, nil); !errors.Is(err, node.ErrUnknownMember) {
				t.Errorf("%s: %v", member, err)
			} else if !strings.Contains(err.Error(), "n1") {
				t.Errorf("%s: %v: want it to name the members that there are", member, err)
			}
		}
		if err := a.Diff(t.Context(), "x", "n1", nil); !errors.Is(err, node.ErrUnknownMap) {
			t.Error(err)
		}
	})
}
