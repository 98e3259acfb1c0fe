package sim

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// leaveLimit is how long Run may take once its context has ended.
const leaveLimit = 10 * time.Second

// TestLeaveInTime checks that Run returns within 10 s of the end of its context whatever other
// members do, and at once if there are none.
func TestLeaveInTime(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, story := range []struct {
		name    string
		members int
		leavers int                   // how many of the last members leave
		trouble func(r *nodetest.Rig) // before they leave
		limit   time.Duration
		handed  bool // the others have what the leavers wrote
		hang    int  // how many of the first members hang
		writes  int  // before they leave
	}{
		{"nobody left", 1, 1, nil, 100 * time.Millisecond, false, 0, 500},
		{"well", 3, 1, nil, 3 * time.Second, true, 0, 500},
		{"the first", 2, 1, nil, 3 * time.Second, true, 0, 500},
		{"two at once", 4, 2, nil, 3 * time.Second, true, 0, 500},
		{"both of two", 2, 2, nil, 3 * time.Second, false, 0, 500},
		{"all of eight", 8, 8, nil, 4 * time.Second, false, 0, 500},
		{"all but one of eight", 8, 7, nil, 4 * time.Second, true, 0, 500},
		{"the others hang", 4, 1, func(r *nodetest.Rig) { otherMembers(r, 3, r.Net.Stall) }, leaveLimit, false, 0, 500},
		{"the others hang, given up on", 4, 1, func(r *nodetest.Rig) {
			otherMembers(r, 3, r.Net.Stall)
			r.Members[3].Write(t, 9, 9)
			nodetest.Pass(16 * time.Second)
		}, leaveLimit, false, 0, 500},
		{"the others just died", 4, 1, func(r *nodetest.Rig) { otherMembers(r, 3, r.Net.Kill) }, leaveLimit, false, 0, 500},
		{"the others are suspect", 4, 1, func(r *nodetest.Rig) { otherMembers(r, 3, r.Net.Kill); nodetest.Pass(4 * time.Second) }, leaveLimit, false, 0, 500},
		{"the others are dead", 4, 1, func(r *nodetest.Rig) { otherMembers(r, 3, r.Net.Kill); nodetest.Pass(time.Minute) }, 100 * time.Millisecond, false, 0, 500},
		{"half hang", 5, 1, func(r *nodetest.Rig) { otherMembers(r, 2, r.Net.Stall) }, 5 * time.Second, true, 2, 500},
		{"cut off", 4, 1, func(r *nodetest.Rig) {
			r.Net.Partition([]string{r.Members[3].Addr}, []string{r.Members[0].Addr, r.Members[1].Addr, r.Members[2].Addr})
		}, leaveLimit, false, 0, 500},
		{"cut off with nothing to tell", 4, 1, func(r *nodetest.Rig) {
			r.Net.Partition([]string{r.Members[3].Addr}, []string{r.Members[0].Addr, r.Members[1].Addr, r.Members[2].Addr})
		}, leaveLimit, false, 0, 0},
		{"the others hang, nothing to tell", 4, 1, func(r *nodetest.Rig) { otherMembers(r, 3, r.Net.Stall) }, leaveLimit, false, 0, 0},
		{"loss of a half", 4, 1, func(r *nodetest.Rig) { r.Net.SetLink(simnet.Link{Delay: time.Millisecond, Loss: 0.5}) }, leaveLimit, true, 0, 500},
		{"a slow network", 4, 1, func(r *nodetest.Rig) { r.Net.SetLink(simnet.Link{Delay: 50 * time.Millisecond, Rate: 64 << 10}) }, leaveLimit, true, 0, 500},
	} {
		t.Run(story.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, nodetest.LAN)
				for range story.members {
					r.Add()
				}
				nodetest.Pass(5 * time.Second)
				if story.trouble != nil {
					story.trouble(r)
				}
				stay, leave := r.Members[:story.members-story.leavers], r.Members[story.members-story.leavers:]
				for i := range story.writes {
					leave[i%len(leave)].Write(t, i, i)
				}
				begin := time.Now()
				for _, n := range leave {
					n.Stop()
				}
				for i, n := range leave {
					err := <-n.Ended
					n.Ended <- err
					if took := time.Since(begin); err != nil || took > story.limit {
						t.Errorf("ended with %v after %v, want at most %v", err, took, story.limit)
					} else if i == len(leave)-1 {
						t.Logf("all ended after %v", took)
					}
				}
				if !story.handed {
					return
				}
				nodetest.Pass(time.Minute) // if the notice got lost, memberlist has to time out
				for _, n := range stay {
					if slices.Contains(stay[:story.hang], n) {
						continue
					}
					if got := n.Map.Len(); got != story.writes {
						t.Errorf("%s has %d of %d entries", n.Name, got, story.writes)
					}
					for _, m := range n.Members() {
						for _, l := range leave {
							if m.Node == l.Name && m.State != "left" {
								t.Errorf("for %s %s is %s, want left", n.Name, m.Node, m.State)
							}
						}
					}
				}
			})
		})
	}
}

// TestLeaveEarly checks that a Node also stops if it is told to before it has begun, or during the
// import of its map.
func TestLeaveEarly(t *testing.T) {
	need.Long(t)
	for _, after := range []time.Duration{0, time.Microsecond, time.Millisecond, 300 * time.Millisecond} {
		t.Run(fmt.Sprint(after), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, nodetest.LAN)
				r.Add()
				r.Add()
				nodetest.Pass(5 * time.Second)
				config, kernel, m := r.Prepare(2, mapwatch.Shape{})
				for i := range 10_000 {
					if err := m.Write(nodetest.Number(i), nodetest.Number(i), 0); err != nil {
						t.Fatal(err)
					}
				}
				n := r.Start(config, kernel, m)
				time.Sleep(after)
				begin := time.Now()
				n.Stop()
				err := <-n.Ended
				n.Ended <- err
				if took := time.Since(begin); err != nil || took > leaveLimit {
					t.Errorf("ended with %v after %v", err, took)
				} else {
					t.Log(took)
				}
			})
		})
	}
}

// otherMembers calls do with the address of each of the first n nodes.
func otherMembers(r *nodetest.Rig, n int, do func(addr string)) {
	for _, o := range r.Members[:n] {
		do(o.Addr)
	}
}
