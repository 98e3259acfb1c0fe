package gossip

import (
	"slices"
	"testing"
	"time"
)

// bootedNow returns the Config.Boot of a host that boots at this moment.
func bootedNow() func() int64 {
	booted := time.Now()
	return func() int64 { return int64(time.Since(booted)) }
}

// Most summaries that a new member gets were made before its host booted. They prove as much there
// as on a host that has been up for long.
func TestFreshlyBootedHostGetsInSyncAsSoon(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		slow := func(_ int, c *Config) { c.SyncInterval = time.Minute } // Summaries are renewed every 45 s.
		w.growTo(largeSize, slow)
		time.Sleep(time.Minute)
		old := w.openNumbered(largeSize, slow)
		fresh := w.openNumbered(largeSize+1, func(i int, c *Config) {
			slow(i, c)
			c.Boot = bootedNow()
		})
		old.run()
		fresh.run()
		seesEarlierInSync := func(m *agent) func() bool {
			return func() bool {
				return !slices.ContainsFunc(w.members[:largeSize], func(o *agent) bool { return !seen(m, o.node).InSync })
			}
		}
		within(t, time.Minute, "in sync on the old host", seesEarlierInSync(old))
		within(t, 5*time.Second, "in sync on the fresh host", seesEarlierInSync(fresh))
	})
}

// A member that never proved anything is outdated, also against a time before this host's boot.
func TestNoProofIsOutdatedAfterBoot(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		boot := bootedNow()
		a := w.start("a", addrA, func(c *Config) { c.Boot = boot })
		b, err := w.open("b", addrB, seeds(addrA))
		if err != nil {
			t.Fatal(err)
		}
		b.setLag(time.Minute)
		defer b.setLag(0)
		b.run()
		within(t, 20*time.Second, "a knows b", func() bool { return alive(a) == 2 })
		if outdated := a.Outdated(boot() - int64(time.Minute)); len(outdated) != 1 {
			t.Errorf("outdated: %v, want b", outdated)
		}
	})
}
