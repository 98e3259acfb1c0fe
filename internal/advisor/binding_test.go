package advisor

import (
	"encoding/binary"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/test/hosttest"
)

// proposeAfter samples maps once a second, beginning at the uptime start, and returns the proposals
// by name. It fails the test if the agent would refuse them.
func proposeAfter(t *testing.T, start time.Duration, reads int, maps ...*natMap) map[string]Proposal {
	t.Helper()
	byName := make(map[string]Proposal)
	var shared []option.MapConfig
	for _, p := range propose(observeFor(start, reads, maps...)) {
		if byName[p.Name] = p; p.Shared {
			shared = append(shared, p.MapConfig)
		}
	}
	wantValid(t, shared)
	return byName
}

// observeFor reads some maps once a second.
func observeFor(start time.Duration, reads int, maps ...*natMap) []observation {
	var all []observation
	for _, m := range maps {
		for second := range time.Duration(reads) {
			now := start + second*time.Second
			keys, values, n := m.content(now)
			m.samples.Add(keys, values, n, now, now+time.Millisecond, &schema.Host{Booted: 1_700_000_000_000_000_000})
			m.samples.EndRead(true)
			m.has = func(key []byte) bool {
				at := strings.Index(string(keys), string(key))
				return at >= 0 && at%len(key) == 0
			}
		}
		all = append(all, m.observation)
	}
	return all
}

// secondOf converts an uptime to the seconds since the start of a test, which begins one hour after
// boot.
func secondOf(now time.Duration) uint32 { return uint32((now - time.Hour) / time.Second) }

// TestProposeReferences checks that a count of a NAT binding's connections is proposed as a
// reference count only if it also decreases.
func TestProposeReferences(t *testing.T) {
	const clients = 10
	number := func(does code.Doing) code.Use {
		return code.Use{Member: code.Member{At: 4, Bytes: 4}, Does: does, InPlace: true}
	}
	for name, c := range map[string]struct {
		connections func(client, second uint32) uint32
		more        uint32 // more is added to the true number of connections.
		uses        []code.Use
		want        bool
	}{
		"seen to fall":      {connections: func(client, second uint32) uint32 { return 1 + (client+second)%4 }, want: true},
		"by the code":       {connections: func(_, _ uint32) uint32 { return 1 }, uses: []code.Use{number(code.Adds), number(code.Subtracts)}, want: true},
		"always 1":          {connections: func(_, _ uint32) uint32 { return 1 }},
		"all that began":    {connections: func(client, second uint32) uint32 { return 1 + (client+second)/4 }, uses: []code.Use{number(code.Adds)}},
		"one for the owner": {connections: func(client, second uint32) uint32 { return 1 + (client+second)%4 }, more: 1, uses: []code.Use{number(code.Adds), number(code.Subtracts)}},
	} {
		connections := sampledMap("connections", mapwatch.Shape{KeyBytes: 8, ValueBytes: 8}, func(now time.Duration) (keys, values []byte, n int) {
			for client := range uint32(clients) {
				for i := range c.connections(client, secondOf(now)) {
					keys = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(keys, 0x0a010102+client), 0xc6336401+i)
					values, n = binary.NativeEndian.AppendUint64(values, uint64(now)-uint64(client)), n+1
				}
			}
			return keys, values, n
		})
		bindings := sampledMap("bindings", mapwatch.Shape{KeyBytes: 4, ValueBytes: 8}, func(now time.Duration) (keys, values []byte, n int) {
			for client := range uint32(clients) {
				keys = binary.BigEndian.AppendUint32(keys, 0x0a010102+client)
				values = binary.NativeEndian.AppendUint32(binary.BigEndian.AppendUint32(values, 0xcb007101+client), c.connections(client, secondOf(now))+c.more)
			}
			return keys, values, clients
		})
		if bindings.samples.Uses = c.uses; c.uses != nil {
			bindings.samples.Uses = append(c.uses, inserts)
		}
		p := proposeAfter(t, time.Hour, 12, connections, bindings)["bindings"]
		if !p.Shared || (p.Fields == "value[4:8]: local references") != c.want {
			t.Errorf("%s: shared %v with %q", name, p.Shared, p.Fields)
		}
	}
}

// TestProposeTimerOnly covers connections in which packets change only the bpf_timer. Their map
// gets the options timer and keeps, but no refresh.
func TestProposeTimerOnly(t *testing.T) {
	table := func(name string) *natMap {
		return sampledMap(name, mapwatch.Shape{KeyBytes: 4, ValueBytes: 24}, func(now time.Duration) (keys, values []byte, n int) {
			for i := range 5 + secondOf(now) {
				keys, values, n = binary.BigEndian.AppendUint32(keys, 0x0a010102+i), append(values, make([]byte, 24)...), n+1
			}
			return keys, values, n
		})
	}
	connections := table("connections")
	connections.samples.Value.Layout = layout.Layout{Kind: layout.Struct, Bytes: 24, Fields: []layout.Field{
		{Name: "ifindex", Layout: layout.Layout{Kind: layout.Int, Bytes: 4}},
		{Name: "timer", Offset: 64, Layout: layout.Layout{Kind: layout.Kernel, Type: "struct bpf_timer", Bytes: 16}}}}
	connections.samples.Uses = []code.Use{{Member: code.Member{Bytes: 4}, Does: code.StoresInterface}, deletesByTimer}
	p := proposeAfter(t, time.Hour, 12, connections, table("bindings"))["connections"]
	if p.Fields == "" || p.IdleTimeout == 0 || p.Timer == 0 || p.Keeps == "" || p.Refresh != 0 {
		t.Errorf("got %s with %q", p.Text(), p.Fields)
	}
}

// TestProposeTimeout covers a program that stores the kernel's clock plus a constant. The constant
// is not a timeout if the stored value is the current time.
func TestProposeTimeout(t *testing.T) {
	for ahead, want := range map[time.Duration]time.Duration{0: 2 * time.Hour, 400 * time.Hour: 800 * time.Hour} {
		m := sampledMap("connections", mapwatch.Shape{KeyBytes: 4, ValueBytes: 8}, func(now time.Duration) (keys, values []byte, n int) {
			for i := range uint32(10) {
				keys, values = binary.BigEndian.AppendUint32(keys, 0x0a010102+i), binary.NativeEndian.AppendUint64(values, uint64(now+ahead)-uint64(i))
			}
			return keys, values, 10
		})
		used := code.Member{Bytes: 8}
		m.samples.Uses = []code.Use{inserts, {Member: used, Does: code.StoresEnd, Unit: code.Unit{By: 1}, InPlace: true}, {Member: used, Does: code.TimesOut, After: 400 * time.Hour}}
		if got := proposeAfter(t, time.Hour, 12, ofTuples(m))["connections"].IdleTimeout; got != want {
			t.Errorf("%v ahead: idle-timeout %v, want %v", ahead, got, want)
		}
	}
}

// TestProposeSets checks that a port set is found although programs take ports from it at random,
// and it has many more elements than are sampled.
func TestProposeSets(t *testing.T) {
	const first, ports, connections = 2000, 3000, 20
	port := func(i uint32) uint32 { return first + i*1237%ports }
	for name, c := range map[string]struct {
		shape mapwatch.Shape
		take  func(port uint32) mapwatch.Op
		want  string
	}{
		"hash": {mapwatch.Shape{KeyBytes: 2, ValueBytes: 1}, func(port uint32) mapwatch.Op {
			return mapwatch.Op{Key: binary.BigEndian.AppendUint16(nil, uint16(port)), Delete: true}
		}, "key[4:6]"},
		"array": {mapwatch.Shape{Type: mapwatch.TypeArray, KeyBytes: 4, ValueBytes: 1}, func(port uint32) mapwatch.Op {
			return mapwatch.Op{Key: binary.NativeEndian.AppendUint32(nil, port), Value: []byte{1}}
		}, "ntohs(key[4:6])+0x0000"},
		"an array with the client of each port": {mapwatch.Shape{Type: mapwatch.TypeArray, KeyBytes: 4, ValueBytes: 4}, func(port uint32) mapwatch.Op {
			return mapwatch.Op{Key: binary.NativeEndian.AppendUint32(nil, port), Value: []byte{10, 0, 0, 2}}
		}, ""},
		"ports of another table": {mapwatch.Shape{KeyBytes: 2, ValueBytes: 1}, func(port uint32) mapwatch.Op {
			return mapwatch.Op{Key: binary.BigEndian.AppendUint16(nil, uint16(port+1)), Delete: true}
		}, ""},
	} {
		c.shape.Target, c.shape.MaxEntries = "/sys/fs/bpf/nat/ports", first+ports
		kernel := fake.NewKernel(nil)
		kernel.AddMap(c.shape)
		list, err := kernel.Open(c.shape.Target)
		if err != nil {
			t.Fatal(err)
		}
		for i := uint16(0); i < ports && !c.shape.IsArray(); i++ {
			list.Apply([]mapwatch.Op{{Key: binary.BigEndian.AppendUint16(nil, first+i), Value: []byte{1}}})
		}
		view := hosttest.View()
		before := readPortKeys(t.Context(), list, view)
		for i := range uint32(connections) {
			list.Apply([]mapwatch.Op{c.take(port(i))})
		}
		set := sampledMap("ports", c.shape, func(time.Duration) (keys, values []byte, n int) { return nil, nil, 0 })
		set.samples.Uses, set.pool = []code.Use{inserts}, before.takenSince(t.Context(), list, view)
		reverse := sampledMap("reverse", mapwatch.Shape{KeyBytes: 6, ValueBytes: 4}, func(now time.Duration) (keys, values []byte, n int) {
			for i := uint32(0); i < connections && now > before.at; i++ {
				keys = binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint32(keys, 0xc0000201), uint16(port(i)))
				values, n = binary.BigEndian.AppendUint32(values, 0x0a000002+i), n+1
			}
			return keys, values, n
		})
		all := proposeAfter(t, before.at, 2, set, reverse)
		if got := strings.TrimPrefix(all["reverse"].Free, c.shape.Target+"="); got != c.want || c.want != "" && all["ports"].Shared {
			t.Errorf("%s: free %q, want %q; the ports are shared: %v", name, got, c.want, all["ports"].Shared)
		}
	}
}

// TestProposeStates checks that a connection's state is not taken for a counter. It only grows, but
// all elements pass through the same few values.
func TestProposeStates(t *testing.T) {
	m := sampledMap("connections", mapwatch.Shape{KeyBytes: 4, ValueBytes: 4}, func(now time.Duration) (keys, values []byte, n int) {
		for i := range 1 + secondOf(now) {
			state := []uint32{0, 20, 30, 31, 40, 41}[min((secondOf(now)-i)/2, 5)]
			keys, values, n = binary.BigEndian.AppendUint32(keys, 0x0a010102+i), binary.NativeEndian.AppendUint32(values, state), n+1
		}
		return keys, values, n
	})
	if p := proposeAfter(t, time.Hour, 30, m)["connections"]; !p.Shared || p.Fields != "" {
		t.Errorf("shared %v with %q", p.Shared, p.Fields)
	}
}

// TestProposeSubscribers checks that connections get no link (keeps) to subscribers that a daemon
// has written. With such a link, a subscriber without traffic would expire.
func TestProposeSubscribers(t *testing.T) {
	for _, daemon := range []bool{true, false} {
		table := func(name string, value func(now time.Duration) uint64) *natMap {
			return sampledMap(name, mapwatch.Shape{KeyBytes: 4, ValueBytes: 8}, func(now time.Duration) (keys, values []byte, n int) {
				for i := range uint32(10) {
					keys, values = binary.BigEndian.AppendUint32(keys, 0x0a010102+i), binary.NativeEndian.AppendUint64(values, value(now))
				}
				return keys, values, 10
			})
		}
		connections := table("connections", func(now time.Duration) uint64 { return uint64(now) })
		subscribers := table("subscribers", func(time.Duration) uint64 { return 7 })
		connections.samples.Uses, subscribers.samples.Uses = []code.Use{inserts}, []code.Use{inserts}
		if daemon {
			subscribers.samples.Uses = []code.Use{useOf(0, code.Reads)}
		}
		if all := proposeAfter(t, time.Hour, 12, connections, subscribers); all["subscribers"].Shared == daemon || (all["connections"].Keeps == "") != daemon {
			t.Errorf("daemon %v: subscribers are shared (%v), and kept by %q", daemon, all["subscribers"].Shared, all["connections"].Keeps)
		}
	}
}

// TestAskUnkept checks that the user is asked for a line of keeps if no connection contains the
// address in the keys of a second table.
func TestAskUnkept(t *testing.T) {
	table := func(name string, address uint32, value func(now time.Duration) uint64) *natMap {
		return sampledMap(name, mapwatch.Shape{KeyBytes: 6, ValueBytes: 8}, func(now time.Duration) (keys, values []byte, n int) {
			for i := range 5 + secondOf(now) {
				keys = binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint32(keys, address), uint16(20000+i*37))
				values, n = binary.NativeEndian.AppendUint64(values, value(now)), n+1
			}
			return keys, values, n
		})
	}
	for public, asks := range map[uint32]bool{0xcb007101: true, 0x0a010102: false} {
		p := proposeAfter(t, time.Hour, 12, table("connections", 0x0a010102, func(now time.Duration) uint64 { return uint64(now) }),
			table("reverse", public, func(time.Duration) uint64 { return 7 }))["reverse"]
		if strings.Contains(strings.Join(p.Questions, ""), "add a line of keeps") != asks {
			t.Errorf("address %x: questions %q", public, p.Questions)
		}
	}
}
