package gossip

import (
	"bytes"
	"reflect"
	"testing"
	"time"
)

// TestRefusedUntilItJoins: who had a wrong key and joins with the right one is no longer
// reported as refused.
func TestRefusedUntilItJoins(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		with := func(key byte, seed string) func(*Config) {
			return func(c *Config) {
				patient(seed)(c)
				c.Keyring = [][]byte{bytes.Repeat([]byte{key}, 32)}
			}
		}
		a := w.start("a", addrA, with(1, addrB))
		b := w.start("b", addrB, with(2, addrA))
		within(t, time.Minute, "a refuses b", func() bool { return len(a.RefusedSenders()) > 0 })
		w.kill(b)
		w.start("b", addrB, with(1, addrA))
		within(t, time.Minute, "two members", w.sees(2))
		if got := a.RefusedSenders(); len(got) != 0 {
			t.Errorf("a still reports %q", got)
		}
	})
}

// TestRefusedAsItJoins: a member whose seed encrypts, and that has no key, says so, though that seed never
// calls it. Else it would look as if its own port were closed.
func TestRefusedAsItJoins(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		w.start("a", addrA, func(c *Config) { patient()(c); c.Keyring = [][]byte{bytes.Repeat([]byte{1}, 32)} })
		b := w.start("b", addrB, patient(addrA))
		within(t, 10*time.Second, "b knows why", func() bool { return b.net.refused.why("10.0.0.1", b.cfg.Now()) == encrypted })
	})
}

// TestRefusedAfterItLeft: a host whose agent stopped in order, and is back with another key, is not said to
// be down.
func TestRefusedAfterItLeft(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		with := func(key byte) func(*Config) {
			return func(c *Config) { patient(addrA, addrB)(c); c.Keyring = [][]byte{bytes.Repeat([]byte{key}, 32)} }
		}
		a, b := w.start("a", addrA, with(1)), w.start("b", addrB, with(1))
		within(t, time.Minute, "two members", w.sees(2))
		if err := b.Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		w.kill(b)
		within(t, time.Minute, "b has left", func() bool { return stateOf(a, "b") == StateLeft })
		if got := a.paths.Faults(); len(got) != 0 {
			t.Errorf("b is down, and a says %+v", got)
		}
		w.start("b", addrB, with(2))
		want := []Way{{Node: "b", Addr: addrB, Fault: OtherKey, Refused: otherKey}}
		within(t, time.Minute, "a says why b is not back", func() bool { return reflect.DeepEqual(a.paths.Faults(), want) })
	})
}

// TestWayOfRefusedMemberOfRoster: a member that is known only from a roster has no path to check, and
// its refusal still says why it is not back.
func TestWayOfRefusedMemberOfRoster(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		with := func(key byte, seeds ...string) func(*Config) {
			return func(c *Config) { patient(seeds...)(c); c.Keyring = [][]byte{bytes.Repeat([]byte{key}, 32)} }
		}
		a, b := w.start("a", addrA, with(1, addrA)), w.start("b", addrB, with(1, addrA))
		within(t, time.Minute, "two members", w.sees(2))
		w.kill(b)
		within(t, 5*time.Minute, "b is dead", func() bool { return stateOf(a, "b") == StateDead })
		time.Sleep(10 * time.Minute) // The list of memberlist forgets b.
		c := w.start("c", addrC, with(1, addrA))
		within(t, time.Minute, "c knows b", func() bool { return stateOf(c, "b") == StateDead })
		w.start("b", addrB, with(2, addrC))
		want := []Way{{Node: "b", Addr: addrB, Fault: OtherKey, Refused: otherKey}}
		within(t, time.Minute, "c says why b is not back", func() bool { return reflect.DeepEqual(c.paths.Faults(), want) })
	})
}

// TestWayOfReturned: what was wrong while a member was lost says nothing once it is back.
func TestWayOfReturned(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a, b := w.start("a", addrA, patient(addrB)), w.start("b", addrB, patient(addrA))
		within(t, time.Minute, "two members", w.sees(2))
		w.net.Partition([]string{addrA}, []string{addrB})
		within(t, time.Minute, "b is lost", func() bool { return stateOf(a, "b") == StateDead })
		name := b.net.me().name
		a.paths.HandleReport(name, nil)
		w.net.Heal()
		within(t, time.Minute, "b is back", func() bool { return stateOf(a, "b") == StateAlive })
		if a.paths.Forget(name) {
			t.Error("a keeps what was wrong while b was lost")
		}
	})
}
