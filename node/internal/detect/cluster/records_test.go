package cluster

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// TestRepeatedWrites writes the same value each second, 40 times.
func TestRepeatedWrites(t *testing.T) {
	for name, c := range map[string]struct {
		mapType  string
		options  node.MapOptions
		versions uint64
	}{
		"hash":   {mapwatch.TypeHash, node.MapOptions{}, 3}, // These are the insert, the first rewrite, and one after 30 s.
		"lru":    {mapwatch.TypeLRUHash, node.MapOptions{}, 3},
		"expire": {mapwatch.TypeHash, node.MapOptions{Expire: time.Hour}, 40},
		"owners": {mapwatch.TypeHash, node.MapOptions{Deletes: node.DeletesNewest}, 40},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, a, b := firewalls(t, mapwatch.ModeFexit, mapwatch.Shape{Type: c.mapType, MaxEntries: 1000}, func(config *node.Config) { config.Maps[0].MapOptions = c.options })
				write := func(h firewallHost, state int) {
					h.Write(t, 1, state)
					nodetest.Pass(time.Second)
				}
				for range 40 {
					write(a, established)
				}
				if got := b.MapStatus(t).Counters.Remote; got != c.versions {
					t.Errorf("the other host has got %d versions, want %d", got, c.versions)
				}
				write(b, established)
				write(a, established)
				if got := b.MapStatus(t).Counters.Remote - c.versions; got != 1 {
					t.Errorf("the rewrite of another host's entry has made %d versions", got)
				}
				if write(a, closed); !b.holds(1, closed) {
					t.Error("another value has not arrived")
				}
			})
		})
	}
}

func TestMissesCountOnlyWithAChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, a, _ := firewalls(t, mapwatch.ModeFexit, mapwatch.Shape{MaxEntries: 1000})
		want := func(after string, missed, found uint64) {
			nodetest.Pass(5 * time.Second)
			if c := a.MapStatus(t).Counters; c.Missed != missed || c.MissedFound != found {
				t.Errorf("after %s, %d of %d misses count, want %d of %d", after, c.MissedFound, c.Missed, found, missed)
			}
		}
		a.Map.Lose(2, fake.Missed)
		a.Write(t, 1, synSent)
		want("a missed insert", 1, 1)
		a.Write(t, 1, synSent)
		want("a miss that has changed nothing", 2, 1)
		a.set(t, 1, established)
		want("a later change in place", 2, 1)
	})
}
