package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestClockAheadAtStart checks that a host works normally if it starts with a clock far ahead, which is corrected some seconds
// later.
func TestClockAheadAtStart(t *testing.T) {
	for name, members := range map[string]int{"alone": 1, "among others": 3} {
		synctest.Test(t, func(t *testing.T) {
			r := newClockRig(t, 1, simnet.Link{Delay: time.Millisecond})
			for range members - 1 {
				r.join(0)
			}
			late := r.join(1000 * time.Hour)
			nodetest.Pass(5 * time.Second)
			r.clocks[members-1].mend()
			nodetest.Pass(5 * time.Second)
			if members == 1 {
				r.join(0)
			}
			late.Write(t, 1, 1)
			nodetest.Pass(10 * time.Second)
			r.want(t, 1, 1)
			if by := ahead(t, late, 1); by > time.Second {
				t.Errorf("%s: stamped %v ahead", name, by)
			}
			for _, n := range r.Members {
				if floor := n.MapStatus(t).Floor; floor.After(time.Now()) {
					t.Errorf("%s: %s has a floor at %v", name, n.Name, floor)
				}
			}
		})
	}
}

// TestReportOfTheFuture checks that a progress report from the future neither blocks other members' changes nor causes deletes.
// Such a report can come from a broken clock or a hostile member.
func TestReportOfTheFuture(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := forgetful(t, 3)
		for key := range 100 {
			r.Members[key%3].Write(t, key, key)
		}
		r.Converge(t, time.Minute)
		nodetest.Pass(2 * time.Minute)
		const far = 1<<63 - 1
		report := crdt.Report{Floor: far}
		for _, n := range r.Members {
			report.Marks = append(report.Marks, crdt.Mark{Member: n.Name, Has: far, Stable: far, Told: far, Seen: far, Out: far, Fence: far})
		}
		for _, complete := range []bool{false, true} {
			if err := r.Members[0].Replica().Learn(t.Context(), "flows", report, complete); err != nil {
				t.Fatal(err)
			}
		}
		r.Members[0].Write(t, 1, 1001)
		r.Members[1].Write(t, 2, 2002)
		r.Members[0].Write(t, 500, 500)
		r.Members[1].Write(t, 501, 501)
		nodetest.Pass(30 * time.Second)
		r.Converge(t, time.Minute)
		content := r.Members[2].Map.Content()
		for key, value := range map[int]int{1: 1001, 2: 2002, 500: 500, 501: 501} {
			if content[string(nodetest.Number(key))] != string(nodetest.Number(value)) {
				t.Errorf("key %d is %x, want %d", key, content[string(nodetest.Number(key))], value)
			}
		}
		if len(content) != 102 {
			t.Errorf("%d keys, want 102", len(content))
		}
		nodetest.Pass(3 * time.Minute)
		r.Converge(t, time.Minute)
		r.Members[0].RemoveKeys(t, 0, 50)
		nodetest.Pass(3 * time.Minute)
		r.Converge(t, time.Minute)
		if s := r.Members[1].MapStatus(t); s.Entries != 52 || s.Tombstones != 0 {
			t.Errorf("%d entries and %d tombstones, want 52 and none", s.Entries, s.Tombstones)
		}
	})
}
