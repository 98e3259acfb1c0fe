package node_test

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestClocksAtRandom lets the clocks of three to five members drift, jump and sleep, while all members write over a lossy
// network. Once every clock is right and the latest timestamp has passed, all members must be equal.
func TestClocksAtRandom(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for seed := range nodetest.Seeds(24) {
		synctest.Test(t, func(t *testing.T) {
			dice := rand.New(rand.NewPCG(seed, 18))
			between := func(d time.Duration) time.Duration { return time.Duration(dice.Int64N(int64(2*d))) - d }
			r := newClockRig(t, seed, simnet.Link{Delay: time.Millisecond, Jitter: 3 * time.Millisecond, Loss: 0.05})
			for range 3 + dice.IntN(3) {
				r.join(between(time.Second))
			}
			drift := make([]time.Duration, len(r.Members)) // for each round
			for range 60 {
				i := dice.IntN(len(r.Members))
				switch dice.IntN(12) {
				case 0:
					r.clocks[i].step(between(time.Minute))
				case 1:
					drift[i] = between(200 * time.Millisecond)
				case 2:
					r.clocks[i].mend()
					drift[i] = 0
				case 3:
					r.Net.Stall(r.Members[i].Addr)
					r.clocks[i].sleep()
					nodetest.Pass(between(10*time.Second) + 10*time.Second)
					r.clocks[i].wake()
					r.Net.Resume(r.Members[i].Addr)
				case 4:
					r.Members[i].Map.Lose(1, fake.Dropped)
				}
				for range dice.IntN(4) {
					n, key := r.Members[dice.IntN(len(r.Members))], dice.IntN(5)
					if dice.IntN(4) == 0 {
						_ = n.Map.Remove(nodetest.Number(key), 0) // absent is fine
					} else {
						n.Write(t, key, dice.IntN(1000))
					}
				}
				r.live(t, time.Duration(dice.IntN(2000))*time.Millisecond)
				for i, d := range drift {
					r.clocks[i].step(d)
				}
			}
			for _, c := range r.clocks {
				c.mend()
			}
			r.live(t, 90*time.Second) // no timestamp that others accepted is further ahead
			r.Converge(t, time.Minute)
			for i, n := range r.Members {
				if said := complaint(t, n); said != "" {
					t.Errorf("mended, %s says %q, told %q", n.Name, said, r.logs[i])
				}
			}
			for i := range 10 {
				n := r.Members[dice.IntN(len(r.Members))]
				n.Write(t, i%5, 2000+i)
				r.live(t, 2*time.Second)
				r.want(t, i%5, 2000+i)
			}
			if t.Failed() {
				t.Fatalf("seed %d", seed)
			}
		})
	}
}

// TestScanAfterAStepBack checks that scans come at their interval whatever the wall clock says.
func TestScanAfterAStepBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newClockRig(t, 1, nodetest.LAN, 0, 0)
		r.live(t, 5*time.Second)
		for i, c := range r.clocks {
			c.step(-time.Hour)
			r.Members[i].Map.Lose(1, fake.Silent)
			r.Members[i].Write(t, i, 1)
		}
		r.live(t, node.DefaultScanInterval+2*time.Second)
		r.want(t, 0, 1)
		r.want(t, 1, 1)
	})
}

// TestPromiseOfAMendedClock starts a host with a clock that is years off, as without a battery, and then corrects the clock. That
// must neither delay the collection of tombstones nor cause timestamps from the future.
func TestPromiseOfAMendedClock(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for _, off := range []time.Duration{-10 * year, 20 * time.Minute} {
		t.Run(off.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newClockRig(t, 1, nodetest.LAN, 0, 0, off)
				n := r.Members[2]
				r.live(t, 10*time.Second)
				r.clocks[2].mend()
				r.live(t, 10*time.Second)
				n.Write(t, 1, 1)
				r.live(t, time.Second)
				r.want(t, 1, 1)
				if got := ahead(t, n, 1); got > 0 || got < -10*time.Second {
					t.Errorf("its change is stamped %v ahead", got)
				}
				var promise int64
				if err := n.Call(t.Context(), func() { promise = n.Promise() }); err != nil {
					t.Fatal(err)
				}
				if late := time.Duration(time.Now().UnixNano() - promise); late > node.DefaultTombstoneMinAge {
					t.Errorf("its promise is %v old, and deletes are to be remembered for %v", late, node.DefaultTombstoneMinAge)
				}
			})
		})
	}
}
