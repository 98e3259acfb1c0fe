package ports

import (
	"encoding/binary"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
)

// busyWindow calls program before each Add, to simulate a BPF program that races with the agent.
type busyWindow struct {
	mapwatch.Window
	program func()
}

func (w busyWindow) Add(ops []mapwatch.WindowOp) { w.program(); w.Window.Add(ops) }

// A program with a counter that never wraps allocates ports after the agent has read the counter
// and before the agent moves it. None of these ports may be allocated again.
func TestNumberThatCountsMeanwhile(t *testing.T) {
	kernel := fake.NewKernel(nil)
	defer kernel.Close()
	kernel.AddMap(mapwatch.Shape{Target: mapPin, KeyBytes: 4, ValueBytes: 4, MaxEntries: 10})
	number := kernel.AddMap(mapwatch.Shape{Target: counterPin, Type: mapwatch.TypeArray, ValueBytes: 8, MaxEntries: 1})
	opened, err := kernel.Open(mapPin)
	if err != nil {
		t.Fatal(err)
	}
	agent, err := Open(kernel, opened, config(t, counterPin+"=key from 1 at value[4:8]"))
	if err != nil {
		t.Fatal(err)
	}
	defer agent.Close()
	f := agent.counters[0]
	only := make([]byte, 4)
	program := func() {
		if err := number.Add(only, 4, 4, 10, 0); err != nil {
			t.Fatal(err)
		}
	}
	f.adder = busyWindow{f.adder, program}
	f.move(map[string]bool{f.onlyKey(): true}, map[string][]uint64{f.onlyKey(): {5}}, 0)
	if element, _ := number.Get(only); binary.LittleEndian.Uint32(element[4:]) != 16 {
		t.Errorf("the next port is %x, want 16: the program has given out 10, and 5 is in use", element)
	}
}

// addCounter adds an array with one counter of 4 bytes. The function that it returns reads the counter.
func (h *host) addCounter(start uint32) func() uint32 {
	m, key := h.kernel.AddMap(mapwatch.Shape{Target: counterPin, Type: mapwatch.TypeArray, ValueBytes: 4, MaxEntries: 1}), make([]byte, 4)
	h.must(m.Write(key, port(start), 0))
	return func() uint32 {
		value, _ := m.Get(key)
		return binary.LittleEndian.Uint32(value)
	}
}

// A remote connection whose port is just ahead of the counter moves the counter at once, without
// waiting for Maintain.
func TestCounterAvoidsRemotePorts(t *testing.T) {
	h := newHost(t)
	next := h.addCounter(100)
	h.open(counterPin + "=key from 100 to 199")
	h.maintain()
	h.receive(190)
	if next() != 100 {
		t.Errorf("a distant port moved the counter to %d", next())
	}
	h.receive(101)
	if next() != 146 {
		t.Errorf("the counter is %d, want 146, the middle of 102 to 189", next())
	}
}

// If the counter's own map is replicated, the agent reports a problem and does not move the counter.
func TestReplicatedCounterStays(t *testing.T) {
	h := newHost(t)
	next := h.addCounter(100)
	h.open(counterPin + "=key from 100 to 199")
	h.replicates = "next"
	h.receive(100)
	h.maintain()
	if err := h.Problem(); err == nil || !strings.Contains(err.Error(), "map next has") || next() != 100 {
		t.Errorf("the counter is %d, and the problem is %v", next(), err)
	}
}

// The agent tolerates that the counter's kernel map disappears during validation.
func TestNumberThatIsGone(t *testing.T) {
	h := newHost(t)
	h.addCounter(1000)
	h.open(counterPin + "=key from 1000 to 60000")
	h.maintain()
	h.maintain()
	c := h.counters[0]
	h.must(c.counters.Close())
	c.validate(view{h, h.state})
	h.maintain()
	h.maintain()
	h.must(h.Problem())
}

// The agent forgets a counter whose element was deleted.
func TestCountersOfGoneSubscribers(t *testing.T) {
	h := newHost(t)
	counters := h.kernel.AddMap(mapwatch.Shape{Target: counterPin, KeyBytes: 4, ValueBytes: 4, MaxEntries: 20})
	h.open(counterPin + "=key from 100 to 199 of value")
	h.maintain()
	for subscriber := range uint32(20) {
		h.must(counters.Write(port(100+subscriber), port(100), 0))
		h.receive(100 + subscriber)
	}
	if n := len(h.counters[0].runs); n != 20 {
		t.Fatalf("the agent knows %d of 20 counters", n)
	}
	for key := range counters.Content() {
		h.must(counters.Remove([]byte(key), 0))
	}
	h.maintain()
	if n := len(h.counters[0].runs); n != 0 {
		t.Errorf("the agent remembers %d counters that are gone", n)
	}
}

// The agent moves no counter while all connections are local, so that a wrong option cannot do harm.
func TestCounterOfOneHostStays(t *testing.T) {
	for name, adopt := range map[string]func(*host){
		"an entry of another host": func(h *host) { h.state.Standby = true; h.receive(190) },
		"a restored element":       func(h *host) { h.Apply([]mapwatch.Op{{Key: port(101), Value: port(101)}}) },
	} {
		h := newHost(t)
		next := h.addCounter(100)
		h.open(counterPin + "=key from 100 to 199")
		h.merge(crdt.Entry{Key: port(101), Value: port(101)}, h.state.Self)
		if h.maintain(); next() != 100 {
			t.Errorf("before %s, the counter has moved to %d", name, next())
		}
		adopt(h)
		if h.maintain(); next() == 100 {
			t.Errorf("after %s, the counter has not moved", name)
		}
	}
}

// After a reboot, another member sends this host's own connections back. The counter must avoid
// their ports too.
func TestCounterAvoidsOwnPortsAfterReboot(t *testing.T) {
	h := newHost(t)
	next := h.addCounter(100)
	h.open(counterPin + "=key from 100 to 199")
	h.maintain()
	h.receive(190)
	h.maintain()
	h.now.Add(int64(tick))
	slot, _, err := h.state.Store.Merge(crdt.Entry{Key: port(101), Value: port(101), Version: crdt.Version{Member: h.state.Self}})
	h.must(err)
	h.Apply([]mapwatch.Op{{Key: port(101), Value: port(101)}})
	if h.Follow(h, []crdt.Slot{slot}, true); next() != 146 {
		t.Errorf("the counter is %d, want 146, the middle of 102 to 189", next())
	}
}

// The port of an element with a queued delete still counts as in use, because the agent may yet
// undo the delete.
func TestCounterAvoidsUndeletedElement(t *testing.T) {
	h := newHost(t)
	next := h.addCounter(100)
	h.open(counterPin + "=key from 100 to 199")
	h.maintain()
	h.receive(150)
	_, _, err := h.state.Store.Merge(crdt.Entry{Key: port(150), Deleted: true, Version: crdt.Version{Member: "other", Time: crdt.Timestamp{Wall: h.kernel.Now() + 1}}})
	h.must(err)
	if h.receive(100); next() != 125 {
		t.Errorf("the counter is %d, want 125, the middle of 101 to 149", next())
	}
}

// Some programs store the port of their newest connection in the counter. That must not make the
// agent move the counter, or all hosts would move theirs to the same port.
func TestCounterOfLastPortStays(t *testing.T) {
	h := newHost(t)
	next := h.addCounter(100)
	h.open(counterPin + "=key from 100 to 199")
	h.maintain()
	h.receive(190)
	h.counters[0].counters.Apply([]mapwatch.Op{{Key: make([]byte, 4), Value: port(101)}})
	h.maintain()
	h.merge(crdt.Entry{Key: port(101), Value: port(101)}, h.state.Self)
	if h.maintain(); next() != 101 {
		t.Errorf("the counter has moved to %d", next())
	}
}
