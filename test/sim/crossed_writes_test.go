package sim

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestKilledInDoubt kills an agent before it knows which of two concurrent writes its kernel map
// holds. The next run must not take the older write for a change during the downtime, because other
// members' later writes must win.
func TestKilledInDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.StartHost(0), r.StartHost(1)
		nodetest.Pass(10 * time.Second)
		const old, crossing, newest = 1, 2, 3
		a.Map.Stall(1, 40*time.Millisecond)
		a.Write(t, 7, crossing)
		b.Write(t, 7, old)
		nodetest.Pass(40*time.Millisecond + 1100*time.Microsecond) // a has merged its own write, and its map holds the other one
		a.Write(t, 8, 8)
		nodetest.Pass(1100 * time.Microsecond)
		a.Down(true)
		nodetest.Pass(5 * time.Second)
		b.Write(t, 7, newest)
		nodetest.Pass(5 * time.Second)
		a.Up()
		nodetest.Pass(5 * time.Second)
		r.Converge(t, time.Minute)
		if got := a.Map.Content()[string(nodetest.Number(7))]; got != string(nodetest.Number(newest)) {
			t.Errorf("the key holds %x, the last write was %d", got, newest)
		}
	})
}

// TestDeletedAfterCrossing checks that what a program deletes while no agent runs stays deleted,
// also if two threads had written the key right before the agent was killed.
func TestDeletedAfterCrossing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.StartHost(0), r.StartHost(1)
		nodetest.Pass(10 * time.Second)
		for thread := range uint32(2) {
			if err := a.Map.Write(nodetest.Number(7), nodetest.Number(int(thread)), thread); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Pass(1100 * time.Microsecond) // the records were taken, and nothing else
		a.Down(true)
		if err := a.Map.Remove(nodetest.Number(7), 0); err != nil {
			t.Fatal(err)
		}
		a.Up()
		nodetest.Pass(5 * time.Second)
		r.Converge(t, time.Minute)
		if n := b.Map.Len(); n != 0 {
			t.Errorf("%d keys, want the delete", n)
		}
	})
}

// TestLateHookAndOlderWrite stalls the hook of a write until long after another host's newer write was
// applied over it. Once the newer value is everywhere, neither host may return to the older one.
func TestLateHookAndOlderWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.Add(), r.Add()
		nodetest.Pass(10 * time.Second)
		a.Map.Stall(1, 10*time.Second)
		a.Write(t, 7, 1)                // its thread stalls
		b.Write(t, 7, 2)                // this write completes at once
		nodetest.Pass(12 * time.Second) // the first write has ended, after the second one
		r.Converge(t, time.Minute)
		b.Write(t, 7, 3)
		nodetest.Pass(time.Minute)
		r.Converge(t, time.Minute)
		if got := a.Map.Content()[string(nodetest.Number(7))]; got != string(nodetest.Number(3)) {
			t.Errorf("the key holds %x, the last write was 3", got)
		}
	})
}
