package gossip

import (
	"github.com/mapgossip/mapgossip/internal/wire"
	"math"
	"testing"
	"time"
)

// told returns what a member was last told of the room in the map of another one.
func told(m *agent, node, mapName string) Room {
	for _, o := range m.Members() {
		if o.Node == node {
			return o.Room[mapName]
		}
	}
	return Room{}
}

func TestRoomReachesAll(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a := w.start("a", addrA, nil)
		b, c := w.start("b", addrB, seeds(addrA)), w.start("c", addrC, seeds(addrA))
		within(t, 3*time.Second, "three members", w.sees(3))
		within(t, 3*time.Second, "ready", ready(a, b, c))
		if got := told(b, "a", "flows"); got != (Room{}) {
			t.Errorf("told %+v before anything was said", got)
		}
		for _, room := range []Room{{MaxEntries: 1000}, {MaxEntries: 1000, Waiting: 17}, {MaxEntries: 2000}} {
			a.SetRoom("flows", room)
			if got := told(a, "a", "flows"); got != room {
				t.Errorf("the member itself says %+v, want %+v", got, room)
			}
			t.Log("told in", within(t, 2*time.Minute, "room is told", func() bool {
				return told(b, "a", "flows") == room && told(c, "a", "flows") == room
			}))
		}
		before := a.Members()
		a.SetRoom("flows", Room{MaxEntries: -1, Waiting: math.MaxInt})
		a.SetRoom("nobody's", Room{MaxEntries: 1, Waiting: 1})
		if got := told(a, "a", "flows"); got != (Room{MaxEntries: 0, Waiting: wire.MaxRoom}) {
			t.Errorf("a room beyond the bounds became %+v", got)
		}
		if got := told(a, "a", "nobody's"); got != (Room{}) {
			t.Errorf("a map that is not there has room %+v", got)
		}
		for _, m := range before {
			if m.Self && m.Room["flows"] != (Room{MaxEntries: 2000, Waiting: 0}) {
				t.Errorf("what Members returned has changed: %+v", m.Room)
			}
		}
		within(t, 2*time.Minute, "bounded room is told", func() bool { return told(b, "a", "flows") == Room{MaxEntries: 0, Waiting: wire.MaxRoom} })
		// A member that is gone is remembered with what it said.
		w.kill(a)
		within(t, time.Minute, "dead", func() bool { return stateOf(b, "a") == StateDead })
		if got := told(b, "a", "flows"); got != (Room{MaxEntries: 0, Waiting: wire.MaxRoom}) {
			t.Errorf("of the dead %+v is known", got)
		}
	})
}

// oneMap is a state frame about one map with these numbers.
func oneMap(sender string, order uint64, since int64, maxEntries, waiting int) []byte {
	return wire.State{Ready: true, Order: order, Maps: []wire.MapState{{Map: Map{Name: "x", Type: "hash", KeyBytes: 4, ValueBytes: 4, Since: since},
		Filled: true, Room: Room{MaxEntries: maxEntries, Waiting: waiting}}}}.Encode(sender)
}

// A state is taken whole or not at all.
func TestHostileStates(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a, b := w.start("a", addrA, nil), w.start("b", addrB, seeds(addrA))
		within(t, 3*time.Second, "ready", ready(a, b))
		a.SetRoom("flows", Room{MaxEntries: 1000, Waiting: 3})
		within(t, time.Minute, "told", func() bool { return told(b, "a", "flows") == Room{MaxEntries: 1000, Waiting: 3} })
		send := func(frame []byte) {
			t.Helper()
			if err := a.net.me().list.SendReliable(a.roster.peers()[0].node, frame); err != nil {
				t.Fatal(err)
			}
		}
		send(oneMap(a.net.me().name, 1<<40, 1, -5, 6))
		within(t, time.Second, "counted", func() bool { return b.Stats().Malformed == 1 })
		send(oneMap(a.net.me().name, 1, 1, 5, 6)) // an old one, overtaken by newer ones
		<-time.After(time.Second)
		if got := told(b, "a", "flows"); got != (Room{MaxEntries: 1000, Waiting: 3}) {
			t.Errorf("b believes %+v", got)
		}
		a.put("flows", key(1), value(1))
		within(t, 20*time.Millisecond, "spread", same("flows", a, b))
		// Of a map that b does not have nothing is made.
		send(oneMap(a.net.me().name, 1<<40, 1, 5, 6))
		within(t, time.Second, "taken", func() bool { return told(b, "a", "x") == Room{MaxEntries: 5, Waiting: 6} })
		if ok, _ := b.Filled("x"); ok || len(b.Conflicts()) > 0 {
			t.Errorf("filled with a map that is not here; conflicts %q", b.Conflicts())
		}
	})
}
