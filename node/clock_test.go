package node_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// These tests have clocks that are wrong, jump or stall. Each test ends with correct clocks and equal members, and no version may
// go back on the way.

// TestClockAhead puts one of four members an hour ahead. That member must report it and use the others' time, so that no member
// refuses its writes.
func TestClockAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newClockRig(t, 1, nodetest.LAN, 0, 2*time.Second, time.Hour, -time.Second)
		bad := r.Members[2]
		r.live(t, 10*time.Second)
		for i, n := range r.Members {
			if said := complaint(t, n); (said != "") != (n == bad) {
				t.Errorf("%s says %q", n.Name, said)
			} else if n == bad && !strings.Contains(said, "ahead of those of 3 of 3 other members") {
				t.Errorf("it says %q", said)
			}
			if n != bad && r.logs[i].String() != "" {
				t.Errorf("%s tells %q", n.Name, r.logs[i])
			}
		}
		if got := offset(t, bad); got != time.Hour {
			t.Errorf("the status says %v ahead", got)
		}
		if got := offset(t, r.Members[0]); got != 0 && got != -2*time.Second && got != time.Second {
			t.Errorf("the status of a good member says %v ahead", got)
		}
		for i := range 20 {
			r.Members[i%4].Write(t, i%3, i) // each overwrites what another wrote
			r.live(t, time.Second)
		}
		for key, last := range []int{18, 19, 17} {
			r.want(t, key, last)
		}
		bad.Write(t, 9, 1)
		r.live(t, time.Second)
		if got := ahead(t, bad, 9); got > 0 {
			t.Errorf("its change is stamped %v ahead", got)
		}
		for _, n := range r.Members {
			if s := n.MapStatus(t); s.Counters.FutureTimes != 0 || s.Error != "" {
				t.Errorf("%s refused %d entries: %s", n.Name, s.Counters.FutureTimes, s.Error)
			}
		}
		r.clocks[2].mend()
		r.live(t, 3*time.Second)
		if said := complaint(t, bad); said != "" {
			t.Errorf("mended, it says %q", said)
		}
		if told := r.logs[2].String(); told != toldBad+"; "+toldWell {
			t.Errorf("it told %q", told)
		}
		r.Members[0].Write(t, 9, 2)
		r.live(t, time.Second)
		r.want(t, 9, 2)
		r.Converge(t, 0)
	})
}

// TestClockBehind puts one of four members two minutes behind. That member must report it, keep using its own clock, and refuse
// entries from its future. After the clock is corrected, it must accept those entries, and its writes over them must win.
func TestClockBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newClockRig(t, 1, nodetest.LAN, 0, 0, 0, -2*time.Minute)
		bad := r.Members[3]
		r.live(t, 10*time.Second)
		if said := complaint(t, bad); !strings.Contains(said, "2m0s behind those of 3 of 3 other members") {
			t.Errorf("it says %q", said)
		}
		if got := offset(t, bad); got != -2*time.Minute {
			t.Errorf("the status says %v ahead", got)
		}
		bad.Write(t, 1, 1)
		r.live(t, time.Second)
		r.want(t, 1, 1)
		if got := ahead(t, bad, 1).Round(time.Second); got != -3*time.Minute+time.Minute-time.Second {
			t.Errorf("its change is stamped %v ahead", got)
		}
		r.Members[0].Write(t, 2, 2)
		r.live(t, time.Second)
		if s := bad.MapStatus(t); bad.At(2) != -1 || s.Counters.FutureTimes == 0 || !strings.Contains(s.Error, "member n0 ") {
			t.Errorf("it took an entry from its future: %+v", s)
		}
		if got := complaint(t, r.Members[0]); got != "" {
			t.Errorf("a good member says %q", got)
		}
		r.clocks[3].mend()
		r.Converge(t, 10*time.Second)
		r.want(t, 2, 2)
		bad.Write(t, 2, 3)
		r.live(t, 2*time.Second)
		r.want(t, 2, 3)
		if s, told := bad.MapStatus(t), r.logs[3].String(); s.Error != "" || complaint(t, bad) != "" || told != toldBad+"; "+toldWell {
			t.Errorf("mended: %q, %q, told %q", s.Error, complaint(t, bad), told)
		}
	})
}

// TestClockOfTwo checks that two members whose clocks disagree both report that. Neither can know which clock is right, so the
// member that is ahead yields, and the writes of both are accepted.
func TestClockOfTwo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newClockRig(t, 1, nodetest.LAN, 0, time.Minute)
		slow, fast := r.Members[0], r.Members[1]
		r.live(t, 5*time.Second)
		if said := complaint(t, slow); !strings.Contains(said, "1m0s behind that of the only other member") {
			t.Errorf("the slow one says %q", said)
		}
		if said := complaint(t, fast); !strings.Contains(said, "1m0s ahead of that of the only other member") {
			t.Errorf("the fast one says %q", said)
		}
		for i := range 6 {
			r.Members[i%2].Write(t, 1, i)
			r.live(t, time.Second)
			r.want(t, 1, i)
			if got := ahead(t, slow, 1); got > 0 {
				t.Errorf("a change is stamped %v ahead", got)
			}
		}
		fast.Stop()
		r.Members = r.Members[:1] // a single member has no clock to disagree with
		if err := <-fast.Ended; err != nil {
			t.Error(err)
		}
		fast.Kernel.Close()
		r.live(t, 3*time.Second)
		if said := complaint(t, slow); said != "" {
			t.Errorf("alone, it says %q", said)
		}
	})
}

// TestClocksAllWrong checks that clocks which agree count as right. After all are set back, writes over entries from the future
// are still accepted.
func TestClocksAllWrong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newClockRig(t, 1, nodetest.LAN, time.Hour, time.Hour, time.Hour)
		r.live(t, 5*time.Second)
		r.Members[0].Write(t, 1, 1)
		r.Members[1].Write(t, 2, 1)
		r.live(t, time.Second)
		for i, n := range r.Members {
			if said := complaint(t, n); said != "" {
				t.Errorf("%s says %q", n.Name, said)
			}
			r.clocks[i].mend()
		}
		r.Members[1].Write(t, 1, 2) // before the members have compared their clocks
		r.live(t, 5*time.Second)
		r.Members[2].Write(t, 2, 2)
		r.Members[2].Write(t, 3, 2)
		r.live(t, time.Second)
		for key := 1; key <= 3; key++ {
			r.want(t, key, 2)
		}
		// The watermarks from the time of the wrong clocks still apply.
		if got := ahead(t, r.Members[0], 3); got > time.Hour {
			t.Errorf("a new key is stamped %v ahead", got)
		}
		if err := r.Members[0].Map.Remove(nodetest.Number(1), 0); err != nil {
			t.Fatal(err)
		}
		r.live(t, time.Second)
		r.want(t, 1, -1)
		for _, n := range r.Members {
			if s := n.MapStatus(t); s.Counters.FutureTimes != 0 || s.Error != "" {
				t.Errorf("%s refused %d entries: %s", n.Name, s.Counters.FutureTimes, s.Error)
			}
		}
		r.Converge(t, 0)
	})
}

// TestClockSteps lets a member's wall clock jump an hour forward or back, and later corrects it. A write on that member must
// never lose to the entry that it overwrote, and must be accepted at once while the clock is ahead.
func TestClockSteps(t *testing.T) {
	for _, step := range []time.Duration{time.Hour, -time.Hour} {
		t.Run(step.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newClockRig(t, 1, nodetest.LAN, 0, 0, 0)
				jumps, other := r.Members[1], r.Members[2]
				r.live(t, 10*time.Second)
				value := 0
				write := func(n *nodetest.Member) {
					t.Helper()
					value++
					n.Write(t, 1, value)
					r.live(t, time.Second)
					r.want(t, 1, value)
				}
				write(other)
				write(jumps)
				r.clocks[1].step(step)
				write(jumps) // at once, before a tick
				write(jumps)
				if step > 0 {
					write(other)
					write(jumps)
					if got := ahead(t, jumps, 1); got > 0 {
						t.Errorf("a change is stamped %v ahead", got)
					}
				}
				r.live(t, 5*time.Second)
				if complaint(t, jumps) == "" || complaint(t, other) != "" {
					t.Errorf("it says %q, another one %q", complaint(t, jumps), complaint(t, other))
				}
				write(jumps)
				r.clocks[1].mend()
				write(jumps)
				write(other)
				write(jumps)
				if said := complaint(t, jumps); said != "" {
					t.Errorf("mended, it says %q", said)
				}
				if told := r.logs[1].String(); told != toldBad+"; "+toldWell {
					t.Errorf("it told %q", told)
				}
				for _, n := range r.Members {
					if s := n.MapStatus(t); s.Counters.FutureTimes != 0 {
						t.Errorf("%s refused %d entries", n.Name, s.Counters.FutureTimes)
					}
				}
				r.Converge(t, 0)
			})
		})
	}
}

// TestClockOfASleeper suspends a host for ten minutes, so that it is declared dead and both its clocks jump when it wakes. That
// must not count as clock skew. A change gets a time within the sleep only if the kernel recorded it then.
func TestClockOfASleeper(t *testing.T) {
	need.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newClockRig(t, 1, nodetest.LAN, 0, 0, 0)
		sleeper, other := r.Members[2], r.Members[0]
		r.live(t, 10*time.Second)
		sleeper.Write(t, 1, 1)
		r.live(t, time.Second)
		r.Net.Stall(sleeper.Addr)
		r.clocks[2].sleep()
		nodetest.Pass(time.Minute)
		other.Write(t, 1, 2)
		other.Write(t, 2, 2)
		nodetest.Pass(9 * time.Minute)
		r.clocks[2].wake()
		r.Net.Resume(sleeper.Addr)
		sleeper.Write(t, 3, 3) // at once
		r.Converge(t, time.Minute)
		r.check(t)
		r.want(t, 1, 2)
		r.want(t, 3, 3)
		if got := ahead(t, other, 3); got < -time.Minute || got > 0 {
			t.Errorf("the first change after the sleep is stamped %v ahead", got)
		}
		for i, n := range r.Members {
			if s, told := n.MapStatus(t), r.logs[i].String(); s.Counters.FutureTimes != 0 || strings.Contains(told, toldBad) {
				t.Errorf("%s refused %d entries and told %q", n.Name, s.Counters.FutureTimes, told)
			}
		}
	})
}

// TestFutureTimes checks that entries from too far in the future are refused, advance no clock, and are reported by map and
// member. They are accepted once their time has come, without another write.
func TestFutureTimes(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := newClockRig(t, 1, nodetest.LAN, 0, 0, 0, time.Hour)
		a := r.Members[0]
		r.live(t, 5*time.Second)
		bad := r.join(30 * time.Second)
		nodetest.Pass(100 * time.Millisecond) // the member does not know of its skew yet
		bad.Write(t, 1, 1)
		bad.Write(t, 2, 1)
		written := time.Now()
		r.live(t, 15*time.Second)
		if got := ahead(t, bad, 1); got < 14*time.Second {
			t.Fatalf("the entry is just %v ahead: the story is not what it should be", got)
		}
		for _, n := range r.Members[:4] { // also the one that knows that its clock is worse
			s := n.MapStatus(t)
			if s.Entries != 0 || s.Counters.FutureTimes < 2 {
				t.Errorf("an entry from the future was taken: %+v", s)
			}
			if !strings.Contains(s.Error, "entries of member n4 are not taken yet: their time is 1") || !strings.Contains(s.Error, "5s of --max-clock-skew") {
				t.Errorf("it is told of as %q", s.Error)
			}
			if _, reasons := n.Healthy(t.Context()); !strings.HasPrefix(reasons[len(reasons)-1], "map flows: ") {
				t.Errorf("unhealthy: %q", reasons)
			}
		}
		a.Write(t, 3, 1)
		bad.Write(t, 1, 2) // this write follows an entry from the future, so it is ahead, too
		bad.Write(t, 4, 2)
		r.live(t, time.Second)
		r.want(t, 3, 1)
		r.want(t, 4, 2)
		if got := ahead(t, a, 3); got > 0 {
			t.Errorf("the clock was dragged along: a change is stamped %v ahead", got)
		}
		r.Converge(t, time.Minute)
		if took := time.Since(written); took < 24*time.Second || took > 30*time.Second {
			t.Errorf("taken after %v", took)
		}
		r.want(t, 1, 2)
		r.want(t, 2, 1)
		r.live(t, 2*time.Second)
		if s := a.MapStatus(t); s.Error != "" {
			t.Errorf("all is taken, but %q", s.Error)
		}
	})
}

// TestClockStepBeforeABacklog steps the clock between the capture of changes and their processing. The changes must keep their
// order, and get timestamps of the new clock that are not in its future.
func TestClockStepBeforeABacklog(t *testing.T) {
	need.Long(t)
	for _, step := range []time.Duration{-time.Minute, time.Minute} {
		t.Run(step.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newClockRig(t, 1, nodetest.LAN, 0)
				n := r.Members[0]
				r.live(t, 5*time.Second)
				n.Write(t, 1, 1)
				r.live(t, time.Second)
				busy := make(chan struct{})
				go func() { _ = n.Call(t.Context(), func() { <-busy }) }()
				nodetest.Pass(time.Millisecond)
				n.Write(t, 1, 2) // over an entry from before the step
				n.Write(t, 2, 2)
				nodetest.Pass(10 * time.Second)
				r.clocks[0].step(step)
				n.Write(t, 2, 3)
				close(busy)
				r.live(t, time.Second)
				now := r.clocks[0].Wall().UnixNano()
				for key, off := range map[int]time.Duration{2: -time.Second, 1: -11 * time.Second} {
					if key == 1 && step < 0 {
						off = step.Abs() - 12*time.Second // just after what it overwrote
					}
					if got := time.Duration(entryOf(t, n, key).Version.Time.Wall - now).Round(100 * time.Millisecond); got != off {
						t.Errorf("key %d is stamped %v ahead, want %v", key, got, off)
					}
				}
				r.want(t, 1, 2)
				r.want(t, 2, 3)
				late := r.join(step) // both clocks agree
				r.Converge(t, time.Minute)
				if late.At(2) != 3 {
					t.Errorf("a new member has %d", late.At(2))
				}
			})
		})
	}
}

// TestClockOfTheCutOff checks that a member with a wrong clock keeps using the other members' time while it is cut off from them.
func TestClockOfTheCutOff(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := newClockRig(t, 1, nodetest.LAN, 0, 0, time.Hour)
		bad := r.Members[2]
		r.live(t, 10*time.Second)
		r.Net.Partition([]string{r.Members[0].Addr, r.Members[1].Addr}, []string{bad.Addr})
		r.live(t, time.Minute)
		bad.Write(t, 1, 1)
		r.live(t, time.Second)
		if got := ahead(t, bad, 1); got > 0 {
			t.Errorf("cut off, its change is stamped %v ahead", got)
		}
		r.Net.Heal()
		for key := range 100 { // also while it meets them again
			bad.Write(t, key, 2)
			r.live(t, 300*time.Millisecond)
			if got := ahead(t, bad, key); got > 0 {
				t.Errorf("coming back, its change is stamped %v ahead", got)
			}
		}
		r.Converge(t, time.Minute)
		if told := r.logs[2].String(); told != toldBad {
			t.Errorf("it told %q", told)
		}
	})
}
