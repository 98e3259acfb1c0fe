package lifetime_test

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestFoundBesideUnsharedMap checks that writes to a map that the other host lacks do not decide
// between two pre-existing values. Only one host knows of these writes, so each member would
// consider itself the winner.
func TestFoundBesideUnsharedMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		b, a := r.PrepareHost(0), r.PrepareHost(1) // Without evidence, the greater name wins.
		extra := b.Kernel.AddMap(mapwatch.Shape{Target: nodetest.ReversePin, KeyBytes: 8, ValueBytes: 8})
		b.Config.Maps = append(b.Config.Maps, node.MapConfig{Name: "extra", Target: nodetest.ReversePin})
		a.Write(t, 1, 1)
		b.Write(t, 1, 2)
		a.Up()
		b.Up()
		nodetest.Pass(time.Second)
		if err := extra.Write(nodetest.Number(1), nodetest.Number(1), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(time.Minute)
		a.WantContent(t, map[int]int{1: 1})
		b.WantContent(t, map[int]int{1: 1})
	})
}

// TestQuietHostKeepsItsConnections checks that an element that changed while the agent was down
// wins over the last run's entry, even if the next agent has no state and sees no packet.
func TestQuietHostKeepsItsConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		b, a := r.AddOwnedNAT(nodetest.IdleTimeout), r.AddOwnedNAT(nodetest.IdleTimeout)
		nodetest.Pass(5 * time.Second)
		a.Packet(t, 1)
		nodetest.Pass(time.Second)
		a.Agent.Down(true)
		forward, _ := nodetest.NATKeys(1)
		want, _ := a.Map.Get(forward)
		want[8]++
		if err := a.Map.Write(forward, want, 0); err != nil {
			t.Fatal(err)
		}
		a.Agent.Disk = fakefs.New()
		a.Up()
		nodetest.Pass(20 * time.Second)
		for _, h := range []nodetest.RestartableNAT{a, b} {
			if got, has := h.Map.Get(forward); !has || !bytes.Equal(got[8:12], want[8:12]) {
				t.Errorf("%s has %x, want the port of %x", h.Name, got, want)
			}
		}
	})
}
