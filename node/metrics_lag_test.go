package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// lagOf returns the count and the sum of the lags that a node reports.
func lagOf(t *testing.T, n *nodetest.Member) (count uint64, seconds float64) {
	t.Helper()
	if err := n.Call(t.Context(), func() {
		h := &n.Binding("flows").State.Lags
		count, _ = h.Total()
		seconds = h.Seconds
	}); err != nil {
		t.Fatal(err)
	}
	return count, seconds
}

// TestLag checks that lag is the time from a write to its arrival in another member's kernel map. Each member measures an entry
// once, and skips the entries of the initial sync.
func TestLag(t *testing.T) {
	need.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const delay = 20 * time.Millisecond
		r := nodetest.New(t, 1, simnet.Link{Delay: delay})
		a, b := r.Add(), r.Add()
		for i := range 100 { // the initial sync
			a.Write(t, i, i)
		}
		nodetest.Pass(5 * time.Second)
		filled, _ := lagOf(t, b)
		for i := range 10 {
			a.Write(t, 1000+i, i)
		}
		if err := a.Map.Remove(nodetest.Number(1), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(5 * time.Second)
		count, seconds := lagOf(t, b)
		if count-filled != 11 || seconds < 11*delay.Seconds() || seconds > 11*(delay+100*time.Millisecond).Seconds() {
			t.Errorf("%d lags of %.3f s together, want 11 of some %v each", count-filled, seconds, delay)
		}
		if count, _ := lagOf(t, a); count != 0 {
			t.Errorf("%d lags of own entries", count)
		}

		nodetest.Pass(10 * time.Minute)
		c := r.Add()
		r.Converge(t, time.Minute)
		nodetest.Pass(5 * time.Second)
		if count, _ := lagOf(t, c); count != 0 {
			t.Errorf("%d lags of entries from before the member was there", count)
		}
		a.Write(t, 7, 77)
		nodetest.Pass(time.Second)
		if count, _ := lagOf(t, c); count != 1 {
			t.Errorf("%d lags at the new member, want 1", count)
		}
	})
}

// TestLagOfLate checks that delays in the network and in the kernel write count as lag. Rewriting an element that a program has
// undone does not.
func TestLagOfLate(t *testing.T) {
	need.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a := r.Add()
		config, kernel, m := r.Prepare(1, mapwatch.Shape{MaxEntries: 3})
		config.Maps[0].Direction = node.DirectionReceive
		b := r.Start(config, kernel, m)
		nodetest.Pass(5 * time.Second)
		r.Net.Partition([]string{a.Addr}, []string{b.Addr})
		a.Write(t, 1, 1)
		nodetest.Pass(5 * time.Minute)
		r.Net.Heal()
		r.Converge(t, time.Minute)
		count, seconds := lagOf(t, b)
		if count != 1 || seconds < 300 {
			t.Errorf("%d lags of %.3f s, want one of 300 s or more", count, seconds)
		}

		for i := range 3 { // one more than there is room for
			a.Write(t, 2+i, 2)
		}
		nodetest.Pass(time.Minute)
		if err := a.Map.Remove(nodetest.Number(1), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(5 * time.Second)
		r.Converge(t, time.Minute)
		count, after := lagOf(t, b)
		if count != 5 || after-seconds < 60 || after-seconds > 70 {
			t.Errorf("%d lags of %.3f s more, want 5, and one of a minute more", count, after-seconds)
		}

		nodetest.Pass(10 * time.Minute)
		b.Write(t, 2, 22)
		nodetest.Pass(time.Minute)
		r.Converge(t, time.Second)
		if again, _ := lagOf(t, b); again != count {
			t.Errorf("%d lags after a local change was undone, want %d", again, count)
		}
	})
}

// TestLagOfReplacedMap checks that filling a replaced kernel map with old entries does not count as lag.
func TestLagOfReplacedMap(t *testing.T) {
	need.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a, b := r.Add(), r.Add()
		nodetest.Pass(5 * time.Second)
		for i := range 10 {
			a.Write(t, i, i)
		}
		nodetest.Pass(time.Second)
		before, _ := lagOf(t, b)
		nodetest.Pass(10 * time.Minute)
		b.ReplaceMap(mapwatch.Shape{})
		nodetest.Pass(10 * time.Second)
		r.Converge(t, time.Minute)
		if count, _ := lagOf(t, b); before != 10 || count != before {
			t.Errorf("%d lags, and %d before the map was replaced, want 10", count, before)
		}
		a.Write(t, 1, 11)
		nodetest.Pass(time.Second)
		if count, _ := lagOf(t, b); count != before+1 {
			t.Errorf("%d lags, want %d", count, before+1)
		}
	})
}
