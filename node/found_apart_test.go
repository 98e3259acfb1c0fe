package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// TestFoundBesideUnsharedMap: two hosts have found different values, and one host writes to a map that the other one lacks. Only that
// host knows of these writes, so they are no evidence: else each member would take itself for the winner.
func TestFoundBesideUnsharedMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.prepareLasting(0), r.prepareLasting(1)
		extra := b.kernel.AddMap(mapwatch.Shape{Target: reversePin, KeyBytes: 8, ValueBytes: 8})
		b.config.Maps = append(b.config.Maps, MapConfig{Name: "extra", Target: reversePin})
		a.write(t, 1, 1)
		b.write(t, 1, 2)
		a.up()
		b.up()
		pass(time.Second)
		if err := extra.Write(number(1), number(1), 0); err != nil {
			t.Fatal(err)
		}
		pass(time.Minute)
		a.holds(t, map[int]int{1: 1})
		b.holds(t, map[int]int{1: 1})
	})
}
