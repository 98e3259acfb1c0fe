package ports

import (
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/portlist"
	_ "github.com/mapgossip/mapgossip/test/raceproc"
	"github.com/mapgossip/mapgossip/test/seed"
)

// busyKernel, busyMap and busyList call program before each system call, to simulate a BPF program
// that races with the agent.
type (
	busyKernel struct {
		mapwatch.Kernel
		program func()
	}
	busyMap struct {
		mapwatch.Map
		program func()
	}
	busyList struct {
		mapwatch.FreeList
		program func()
	}
)

func (k busyKernel) FreeList(target string) (mapwatch.FreeList, error) {
	l, err := k.Kernel.FreeList(target)
	return busyList{l, k.program}, err
}

func (k busyKernel) Open(target string) (mapwatch.Map, error) {
	m, err := k.Kernel.Open(target)
	return busyMap{m, k.program}, err
}

func (m busyMap) Scan(ctx context.Context, fn func(keys, values []byte, n int) error) error {
	m.program()
	return m.Map.Scan(ctx, fn)
}

func (m busyMap) Lookup(key []byte) ([]byte, error) { m.program(); return m.Map.Lookup(key) }
func (m busyMap) Apply(ops []mapwatch.Op)           { m.program(); m.Map.Apply(ops) }
func (l busyList) Next() ([]byte, error)            { l.program(); return l.FreeList.Next() }
func (l busyList) Pop() ([]byte, error)             { l.program(); return l.FreeList.Pop() }
func (l busyList) Push(port []byte) error           { l.program(); return l.FreeList.Push(port) }

// Two hosts with few ports carry traffic and often allocate the same port, even in the middle of
// the agent's work. Keys include the client as well as the port. After all connections have ended,
// the list must hold each port once.
func TestFreePortsAtAnyMoment(t *testing.T) {
	stories := uint64(200)
	if os.Getenv("MAPGOSSIP_EXHAUSTIVE") != "" {
		stories = 2400
	}
	for seed := range seed.Range(stories) {
		synctest.Test(t, func(t *testing.T) { freePortsAtAnyMoment(t, seed) })
	}
}

func freePortsAtAnyMoment(t *testing.T, seed uint64) {
	const size = 20
	dice := rand.New(rand.NewPCG(seed, 1))
	kernel := fake.NewKernel(nil)
	defer kernel.Close()
	m := kernel.AddMap(mapwatch.Shape{Target: mapPin, KeyBytes: 4, ValueBytes: 4, MaxEntries: 10 * size})
	ports := portlist.Add(t, kernel, portlist.Types()[seed%3], 2, size, size) // Not an array: a program and the agent could both take one of its ports.
	theirs := ports.Free()                                                    // the free ports of the other host
	clients := uint16(0)
	connection := func(port []byte) (key []byte) {
		clients++
		return append(binary.LittleEndian.AppendUint16(nil, clients), port...)
	}

	// A local connection outlives one rotation of the list.
	type own struct {
		key   []byte
		round int
	}
	var began []own
	var taken []byte     // the port of a connection that is just beginning
	var records []func() // the changes to local connections that the agent has not seen yet
	round, idle, last := 0, false, false
	var agent *Allocators
	program := func() {
		if idle {
			return
		}
		switch n := dice.IntN(12); {
		case taken != nil:
			key := connection(taken)
			if err := m.Insert(key, key, 0); err != nil {
				t.Fatal(err)
			}
			records = append(records, func() { agent.pools[0].share(string(key[2:]), string(key)) })
			began, taken = append(began, own{key, round}), nil
		case n == 0 && !last:
			taken, _ = ports.Pop()
		case n == 1 && len(began) > 0 && (began[0].round < round || last):
			key := began[0].key
			if err := errors.Join(m.Remove(key, 0), ports.Push(key[2:])); err != nil {
				t.Errorf("seed %d: %v", seed, err)
			}
			records = append(records, func() { agent.pools[0].deleted(string(key)) })
			began = began[1:]
		}
	}

	start := func() {
		opened, err := kernel.Open(mapPin)
		if err != nil {
			t.Fatal(err)
		}
		if agent, err = Open(busyKernel{kernel, program}, busyMap{opened, program}, config(t, portlist.Pin+"=key[2:4]")); err != nil {
			t.Fatal(err)
		}
	}
	start()
	maintain := func() {
		for len(records) > 0 {
			records[0]()
			records = records[1:]
		}
		agent.pools[0].maintain(tick)
		round++
	}
	check := func() { // check verifies that no port is both free and in use.
		if taken != nil {
			program()
		}
		idle = true
		for maintain(); len(agent.pools[0].pending) > 0; {
			maintain()
		}
		idle = false
		for key := range m.Content() {
			if slices.ContainsFunc(ports.Free(), func(port []byte) bool { return string(port) == key[2:] }) {
				t.Errorf("seed %d: port %x is free and in use", seed, key[2:])
			}
		}
	}
	var others, late [][]byte // remote connections: the open ones, and ended ones whose delete has not arrived
	hear := func() {
		for _, key := range late {
			agent.Apply([]mapwatch.Op{{Key: key, Delete: true}})
		}
		late = nil
	}
	for range 200 {
		switch n := dice.IntN(20); {
		case n < 6 && len(theirs) > 0:
			at := dice.IntN(len(theirs))
			key := connection(theirs[at])
			theirs, others = slices.Delete(theirs, at, at+1), append(others, key)
			agent.Apply([]mapwatch.Op{{Key: key, Value: key}})
		case n < 12 && len(others) > 0:
			at := dice.IntN(len(others))
			theirs, late = append(theirs, others[at][2:]), append(late, others[at])
			others = slices.Delete(others, at, at+1)
			if dice.IntN(3) > 0 {
				hear()
			}
		case n == 12:
			maintain()
		case n == 14 && dice.IntN(4) == 0:
			check()
		case n == 13 && dice.IntN(4) == 0:
			if err := agent.Close(); err != nil {
				t.Fatal(err)
			}
			if taken != nil {
				program()
			}
			idle = true // A starting agent trusts that the ports missing from the list are in use.
			start()
			maintain()
			idle = false
		default:
			program()
		}
	}
	last, late = true, append(late, others...)
	hear()
	for len(began) > 0 || taken != nil {
		program()
	}
	for range 3 { // Missing ports are released in the second rotation.
		maintain()
	}
	free := ports.Free()
	slices.SortFunc(free, slices.Compare)
	if len(free) != size || len(slices.CompactFunc(free, slices.Equal)) != size {
		t.Errorf("seed %d: the queue has %x", seed, ports.Free())
	}
}

// A program deletes a remote connection before the agent has removed its port from the queue, so
// the queue has the port twice. Then the connection is opened again.
func TestFreePortGivenBackEarly(t *testing.T) {
	kernel := fake.NewKernel(nil)
	defer kernel.Close()
	m := kernel.AddMap(mapwatch.Shape{Target: mapPin, KeyBytes: 2, ValueBytes: 4, MaxEntries: 10})
	ports := kernel.AddMap(mapwatch.Shape{Target: portlist.Pin, Type: mapwatch.TypeQueue, ValueBytes: 2, MaxEntries: 10})
	push := func(port string) {
		if err := ports.Push([]byte(port)); err != nil {
			t.Fatal(err)
		}
	}
	for _, port := range []string{"aa", "bb", "cc"} {
		push(port)
	}
	opened, err := kernel.Open(mapPin)
	if err != nil {
		t.Fatal(err)
	}
	agent, err := Open(kernel, opened, config(t, portlist.Pin+"=key"))
	if err != nil {
		t.Fatal(err)
	}
	defer agent.Close()
	begin := func(port string) { agent.Apply([]mapwatch.Op{{Key: []byte(port), Value: make([]byte, 4)}}) }
	begin("bb")
	if err := m.Remove([]byte("bb"), 0); err != nil {
		t.Fatal(err)
	}
	push("bb")
	begin("bb")
	begin("aa") // now bb is next
	agent.pools[0].maintain(tick)
	if free := ports.Free(); len(free) != 1 || string(free[0]) != "cc" {
		t.Errorf("the queue has %s, want cc", free)
	}
}

// Other hosts have allocated one port to two connections. The test tries every order of a few
// steps, in which the agent writes and deletes the elements and the local cleanup deletes them. The
// list must then have the port once if no element uses it, and otherwise not at all.
func TestSharedPortInAnyOrder(t *testing.T) {
	need.Long(t)
	depth := 7
	if os.Getenv("MAPGOSSIP_EXHAUSTIVE") != "" {
		depth = 9
	}
	for _, kind := range portlist.Types()[:3] {
		var extend func(steps []string)
		extend = func(steps []string) {
			for _, step := range sharedPortAfter(t, kind, steps) {
				if len(steps) < depth {
					extend(append(slices.Clip(steps), step))
				}
			}
		}
		extend([]string{"write a"})
	}
}

// sharedPortAfter takes the steps, checks the list, and returns the steps that can follow.
func sharedPortAfter(t *testing.T, kind string, steps []string) (next []string) {
	h := &host{t: t, kernel: fake.NewKernel(nil)}
	defer h.kernel.Close()
	h.connections = h.kernel.AddMap(mapwatch.Shape{Target: mapPin, KeyBytes: 4, ValueBytes: 4, MaxEntries: 2})
	list := portlist.Add(t, h.kernel, kind, 2, 3, 10)
	port := list.Free()[1]
	h.open(portlist.Pin + "=key[2:4]")
	pool := h.pools[0]
	keyOf := func(name string) []byte { return append([]byte(name+name), port...) }
	last := map[string]string{"a": "delete", "b": "delete"}
	take := func(verb, name string) {
		switch key := keyOf(name); verb {
		case "maintain":
			pool.maintain(time.Hour)
			return
		case "release": // A program releases the port for a connection that the agent does not know.
			h.must(list.Push(port))
			return
		case "write":
			h.Apply([]mapwatch.Op{{Key: key, Value: key}})
			pool.share(string(port), string(key))
		case "cleanup": // A later "write" undoes this delete, and a later "delete" accepts it.
			h.must(errors.Join(h.connections.Remove(key, 0), list.Push(port)))
		case "delete":
			h.Apply([]mapwatch.Op{{Key: key, Delete: true}})
			pool.deleted(string(key))
		}
		last[name] = verb
	}
	for _, step := range steps {
		verb, name, _ := strings.Cut(step, " ")
		take(verb, name)
	}
	follows := map[string][]string{"delete": {"write"}, "write": {"cleanup", "delete"}, "cleanup": {"write", "delete"}}
	for _, name := range []string{"a", "b"} {
		for _, verb := range follows[last[name]] {
			next = append(next, verb+" "+name)
		}
		if last[name] == "cleanup" {
			take("delete", name)
		}
	}
	for range 3 {
		take("maintain", "")
	}
	free := slices.DeleteFunc(list.Free(), func(p []byte) bool { return !slices.Equal(p, port) })
	if users := h.connections.Len(); len(free) != 1-min(users, 1) {
		t.Fatalf("%s, after %q: %d elements use the port, and the list has it %d times", kind, steps, users, len(free))
	}
	return append(next, "maintain")
}

// While no agent ran, the cleanup deleted two connections that share a port, and released it twice.
// Both connections are then written again.
func TestSharedPortReleasedTwice(t *testing.T) {
	for _, kind := range []string{mapwatch.TypeQueue, mapwatch.TypeStack} {
		sharedPortAfter(t, kind, []string{"release", "write a", "write b", "maintain", "delete a"})
		sharedPortAfter(t, kind, []string{"write a", "maintain", "cleanup a", "release", "write a", "write b", "maintain", "delete a"})
	}
}
