package advisor

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/test/hosttest"
)

// wantValid checks maps as the agent does.
func wantValid(t *testing.T, maps []option.MapConfig) {
	t.Helper()
	if len(maps) == 0 {
		t.Error("no map is shared")
	}
	for _, fault := range append(option.ListFaults(maps), option.LinkFaults(maps)...) {
		t.Errorf("the agent does not take it: %v", fault)
	}
}

// natMap is one map of a simulated program. content returns its elements at a given time.
type natMap struct {
	observation
	content func(now time.Duration) (keys, values []byte, n int)
}

func sampledMap(name string, shape mapwatch.Shape, content func(now time.Duration) (keys, values []byte, n int)) *natMap {
	shape.Type, shape.Name = cmp.Or(shape.Type, mapwatch.TypeHash), name
	return &natMap{observation{target: "/sys/fs/bpf/nat/" + name, shape: shape, samples: &sample.Watched{Array: shape.IsArray(),
		Key: schema.Type{Bytes: shape.KeyBytes}, Value: schema.Type{Bytes: shape.ValueBytes}}}, content}
}

// TestPropose checks the proposals for a NAT with two tables, settings, statistics, a port counter
// and other maps.
func TestPropose(t *testing.T) {
	const uptime = 10 * time.Hour
	order := binary.BigEndian
	// A connection begins each second, and ends after 8 s without packets.
	type connection struct {
		client uint32
		port   uint16
		public uint16
		used   time.Duration
	}
	free := &sample.Pool{Bytes: 4}
	begins := func(i int) time.Duration {
		return uptime + time.Duration(i-12)*time.Second + time.Duration(300+i*7%100)*time.Millisecond + time.Duration(i)
	}
	connections := func(now time.Duration) (all []connection) {
		for i := max(0, int((now-uptime)/time.Second)-20); i <= int((now-uptime)/time.Second)+12; i++ {
			c := connection{client: 0x0a000002 + uint32(i%5), port: uint16(33000 + i*7919%20000), public: uint16(20000 + 3*i)}
			c.used = begins(i) + min(now-begins(i), 10*time.Second).Truncate(time.Second) // One packet arrives each second, for 10 s.
			if begins(i) < now && now < c.used+8*time.Second {
				all = append(all, c)
			}
		}
		return all
	}
	forward := sampledMap("connections", mapwatch.Shape{KeyBytes: 12, ValueBytes: 24}, func(now time.Duration) (keys, values []byte, n int) {
		for _, c := range connections(now) {
			keys = order.AppendUint16(order.AppendUint16(order.AppendUint32(order.AppendUint32(keys, c.client), 0x08080808), c.port), 443)
			values = binary.NativeEndian.AppendUint64(values, uint64(c.used))
			values = order.AppendUint32(order.AppendUint16(append(order.AppendUint32(values, 0xc0000201), 0, 0), c.public), 0)
			values, n = binary.NativeEndian.AppendUint32(values, 0), n+1
		}
		return keys, values, n
	})
	reverse := sampledMap("reverse", mapwatch.Shape{KeyBytes: 6, ValueBytes: 8}, func(now time.Duration) (keys, values []byte, n int) {
		for _, c := range connections(now) {
			keys = order.AppendUint16(order.AppendUint32(keys, 0xc0000201), c.public)
			values, n = append(order.AppendUint16(order.AppendUint32(values, c.client), c.port), 0, 0), n+1
		}
		return keys, values, n
	})
	constant := func(elements uint32, bytes int) func(time.Duration) (keys, values []byte, n int) {
		return func(time.Duration) (keys, values []byte, n int) {
			for i := range elements {
				keys, values = binary.NativeEndian.AppendUint32(keys, i), append(values, slices.Repeat([]byte{byte(i + 1)}, bytes)...)
			}
			return keys, values, int(elements)
		}
	}
	variables := func(first uint32, step int) func(time.Duration) (keys, values []byte, n int) {
		return func(now time.Duration) (keys, values []byte, n int) {
			value := binary.NativeEndian.AppendUint64([]byte("settings of host"), uint64(first)+uint64(step*int((now-uptime)/time.Second+12)))
			return make([]byte, 4), append(value, 1, 2, 3, 4), 1
		}
	}
	maps := []*natMap{
		sampledMap("nat.bss", mapwatch.Shape{KeyBytes: 4, ValueBytes: 28, Type: mapwatch.TypeArray}, variables(20000, 3)),
		// This variable only counts connections.
		sampledMap("stats.bss", mapwatch.Shape{KeyBytes: 4, ValueBytes: 28, Type: mapwatch.TypeArray}, variables(7, 1)),
		forward, reverse,
		sampledMap("config", mapwatch.Shape{KeyBytes: 4, ValueBytes: 8, Type: mapwatch.TypeArray}, constant(3, 8)),
		sampledMap("servers", mapwatch.Shape{KeyBytes: 4, ValueBytes: 8}, constant(3, 8)),
		sampledMap("connections6", mapwatch.Shape{KeyBytes: 12, ValueBytes: 24}, constant(0, 0)),
		sampledMap("next_port", mapwatch.Shape{KeyBytes: 4, ValueBytes: 4, Type: mapwatch.TypeArray}, func(now time.Duration) (keys, values []byte, n int) {
			return make([]byte, 4), binary.NativeEndian.AppendUint32(nil, uint32(20000+3*((now-uptime)/time.Second+12))), 1
		}),
	}
	host := &schema.Host{Booted: 1_700_000_000_000_000_000}
	for now := uptime; now < uptime+20*time.Second; now += time.Second {
		next := 0
		for begins(next) < now {
			next++
		}
		free.See(order.AppendUint32(nil, uint32(20000+3*next)<<16), now)
		for _, m := range maps {
			keys, values, n := m.content(now)
			m.samples.Add(keys, values, n, now, now+time.Millisecond, host)
			m.samples.EndRead(true)
			m.has = func(key []byte) bool {
				for i := range n {
					if string(keys[i*m.shape.KeyBytes:][:m.shape.KeyBytes]) == string(key) {
						return true
					}
				}
				return false
			}
		}
	}
	all := []observation{
		{target: "/sys/fs/bpf/nat/events", err: fmt.Errorf("open map: %w", mapwatch.TypeError{Why: "ringbuf: it is a stream"})},
		{target: "/sys/fs/bpf/nat/free", err: fmt.Errorf("open map: %w", mapwatch.TypeError{Why: "queue: its elements have no keys"}), pool: free,
			queueUses: []code.Use{{Member: code.Member{At: 2, Bytes: 2}, Does: code.StoresOther}}},
		{target: "/sys/fs/bpf/nat/broken", err: errors.New("no way")},
	}
	for _, m := range maps {
		m.Globals = strings.HasSuffix(m.target, "bss")
		all = append(all, m.observation)
	}
	var got []string
	var shared []option.MapConfig
	const alternative = "'free: /sys/fs/bpf/nat/next_port=ntohs(key[4:6]) from LOWEST to HIGHEST at value[0:4]'"
	for _, p := range propose(all) {
		if p.Name == "next_port" && (len(p.Questions) != 1 || !strings.Contains(p.Questions[0], alternative)) {
			t.Errorf("of next_port it asks %q, want %s", p.Questions, alternative)
		}
		text := p.Name + ": " + p.Why
		if p.Shared {
			shared = append(shared, p.MapConfig)
			text = strings.Join([]string{p.Name, p.Fields, p.IdleTimeout.String(), p.Keeps, p.Free, p.Group + string(p.Deletes), p.Refresh.String()}, " | ")
		}
		got = append(got, fmt.Sprintf("%s (%d)", text, len(p.Questions)))
	}
	want := []string{
		"reverse |  | 2h0m0s |  | /sys/fs/bpf/nat/free=key[4:6] at value[0:2] |  | 0s (0)",
		"connections | value[0:8]: time | 2h0m0s | reverse=value[8:12]+value[14:16] |  |  | 2s (1)",
		"connections6 | value[0:8]: time | 2h0m0s |  |  |  | 2s (1)",
		"events: ringbuf: it is a stream (0)",
		"free: a free list: new elements of reverse allocate from it (0)",
		"broken: it could not be read (1)",
		"nat.bss: a port counter: new elements of reverse allocate from it (1)",
		"stats.bss: the global variables of a program (0)",
		"config: settings, probably: nothing changed (1)",
		"servers: settings, probably: nothing changed (1)",
		"next_port: a port counter: new elements of reverse allocate from it (1)",
	}
	if !slices.Equal(got, want) {
		t.Errorf("proposals\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	wantValid(t, shared)
	member := func(name, of string) layout.Layout {
		return layout.Layout{Kind: layout.Struct, Fields: []layout.Field{{Name: name, Layout: layout.Layout{Kind: layout.Kernel, Type: of}}}}
	}
	if !sample.HasTimer(member("timer", "struct bpf_timer")) || sample.HasTimer(member("lock", "struct bpf_spin_lock")) {
		t.Error("a bpf_timer in a value is not found")
	}
	if !sample.HasHostKey(member("sock_cookie", "")) || sample.HasHostKey(member("rapid", "")) {
		t.Error("socket cookies are not told from other keys")
	}
	if !sample.IsStatistics("nat64_stats_map") || sample.IsStatistics("v6_state_map") || sample.IsStatistics("static") {
		t.Error("statistics are not told from state")
	}
}

// TestProposedNames checks that maps with the same name get unique names, as when a program is
// loaded once for each interface.
func TestProposedNames(t *testing.T) {
	var all []observation
	for _, target := range []string{"/sys/fs/bpf/eth0/maps/flows", "/sys/fs/bpf/eth1/maps/flows", "/sys/fs/bpf/eth2/maps/flows", "id:7", "id:8"} {
		m := sampledMap("flows", mapwatch.Shape{KeyBytes: 4, ValueBytes: 4}, nil)
		m.target = target
		all = append(all, m.observation)
	}
	var got []string
	for _, p := range propose(all) {
		got = append(got, p.Name)
	}
	if want := []string{"flows", "maps_flows", "eth2_maps_flows", "flows_7", "flows_8"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// TestProposedOptions checks that the agent accepts the proposed options for every type of map.
func TestProposedOptions(t *testing.T) {
	number := layout.Layout{Kind: layout.Int, Type: "__u64", Bytes: 8}
	used := layout.Field{Name: "last_seen", Layout: number}
	timer := layout.Field{Name: "timer", Offset: 64, Layout: layout.Layout{Kind: layout.Kernel, Type: "struct bpf_timer", Bytes: 16}}
	for _, of := range []string{mapwatch.TypeHash, mapwatch.TypeLRUHash, mapwatch.TypeLPMTrie, mapwatch.TypeArray, mapwatch.TypePerCPUHash, mapwatch.TypeLRUPerCPUHash} {
		for _, fields := range [][]layout.Field{{used}, {used, timer}, {timer}} {
			shape := mapwatch.Shape{KeyBytes: 8, ValueBytes: 24, Type: of}
			if shape.IsArray() && len(fields) == 1 && fields[0].Name == "timer" {
				continue // Such an array has no state.
			}
			if shape.IsPerCPU() {
				shape.CPUs = 2
			}
			m := sampledMap("flows", shape, nil)
			m.samples.CPUs, m.samples.Value.Layout = shape.CPUs, layout.Layout{Kind: layout.Struct, Bytes: 24, Fields: fields}
			m.has = func([]byte) bool { return true }
			if m.samples.Uses = []code.Use{inserts}; sample.HasTimer(m.samples.Value.Layout) {
				m.samples.Uses = append(m.samples.Uses, deletesByTimer)
			}
			for now := time.Hour; now < time.Hour+8*time.Second; now += time.Second {
				var keys, values []byte
				for key := range uint64(10) {
					keys = binary.NativeEndian.AppendUint64(keys, key*key)
					for range max(1, shape.CPUs) {
						values = append(binary.NativeEndian.AppendUint64(values, uint64(now-time.Duration(key*12345))), make([]byte, 16)...)
					}
				}
				m.samples.Add(keys, values, 10, now, now+time.Millisecond, &schema.Host{Booted: 1_700_000_000_000_000_000})
				m.samples.EndRead(true)
			}
			p := propose([]observation{m.observation})[0]
			if faults := option.Faults(p.MapConfig); !p.Shared || len(faults) > 0 {
				t.Errorf("%s with %d fields: shared %v (%s) as %s: %v", of, len(fields), p.Shared, p.Why, p.Text(), faults)
			}
			if wants := len(fields) == 2 || fields[0].Name == "timer"; wants != (p.Timer > 0) && !shape.IsArray() {
				t.Errorf("%s with %d fields: timer %s", of, len(fields), p.Timer)
			}
		}
	}
}

// TestProposeLimits checks that the counters of a fixed-window rate limit are summed over all hosts
// and all CPUs.
func TestProposeLimits(t *testing.T) {
	for _, of := range []string{mapwatch.TypeHash, mapwatch.TypeLRUHash, mapwatch.TypePerCPUHash, mapwatch.TypeLRUPerCPUHash} {
		shape := mapwatch.Shape{KeyBytes: 4, ValueBytes: 16, Type: of}
		var want option.PerCPU
		if shape.IsPerCPU() {
			shape.CPUs, want = 2, option.PerCPUSum
		}
		m := sampledMap("clients", shape, nil)
		m.samples.CPUs = shape.CPUs
		for now := time.Hour; now < time.Hour+20*time.Second; now += readInterval {
			var keys, values []byte
			for client := range uint32(10) {
				keys = binary.NativeEndian.AppendUint32(keys, client*client)
				phase := time.Duration(client) * 123456789
				in := (now + phase) % (1100 * time.Millisecond) // This is the time since the window began.
				for range max(1, shape.CPUs) {
					values = binary.NativeEndian.AppendUint64(binary.NativeEndian.AppendUint64(values, uint64(now-in)), uint64(1+in/time.Millisecond))
				}
			}
			m.samples.Add(keys, values, 10, now, now+time.Millisecond, &schema.Host{Booted: 1_700_000_000_000_000_000})
			m.samples.EndRead(true)
		}
		p := propose([]observation{m.observation})[0]
		if faults := option.Faults(p.MapConfig); !p.Shared || len(faults) > 0 || !strings.HasPrefix(p.Fields, "value[8:12]: count since value[0:8]") || p.PerCPU != want {
			t.Errorf("%s: shared %v (%s) as %s with fields %s: %v", of, p.Shared, p.Why, p.Text(), p.Fields, faults)
		}
	}
}

// TestProposeRules covers the port forwards of a NAT whose program inserts its own connections. Rules
// must not expire, and neither must elements that a daemon adds, unless some were seen to time out.
func TestProposeRules(t *testing.T) {
	for _, daemon := range []bool{false, true} {
		used := code.Use{Member: code.Member{At: 8, Bytes: 8}, Does: code.StoresClock, Unit: code.Unit{By: 1}, InPlace: true}
		connections := sampledMap("connections", mapwatch.Shape{KeyBytes: 8, ValueBytes: 16}, nil)
		forwards := sampledMap("forwards", mapwatch.Shape{KeyBytes: 4, ValueBytes: 16}, nil)
		connections.samples.Uses, forwards.samples.Uses = []code.Use{used}, []code.Use{used}
		if !daemon {
			connections.samples.Uses = append(connections.samples.Uses, code.Use{Member: code.Member{Key: true, Bytes: 4}, Does: code.Inserts})
		}
		for second := range uint32(8) {
			now := time.Hour + time.Duration(second)*time.Second
			var keys, values []byte
			for i := range 10 + second {
				keys = binary.NativeEndian.AppendUint64(keys, uint64(i*i))
				values = binary.NativeEndian.AppendUint64(binary.NativeEndian.AppendUint64(values, 7), uint64(now))
			}
			host := &schema.Host{Booted: 1_700_000_000_000_000_000}
			connections.samples.Add(keys, values, int(10+second), now, now+time.Millisecond, host)
			connections.samples.EndRead(true)
			forwards.samples.Add(nil, nil, 0, now, now, host)
			forwards.samples.EndRead(true)
		}
		for _, p := range propose([]observation{connections.observation, forwards.observation}) {
			expires := p.Name == "connections" && !daemon
			if !p.Shared || p.Fields != "value[8:16]: time" || (p.Refresh == 0) != expires || p.Deletes != "" || (p.IdleTimeout > 0) != expires {
				t.Errorf("daemon %v, %s: shared %v, as %s with %q", daemon, p.Name, p.Shared, p.Text(), p.Fields)
			}
		}
	}
}

// TestProposeUnused covers elements with a timestamp that no packet was seen to update. The user is
// asked about that, unless the code shows that packets do not update it.
func TestProposeUnused(t *testing.T) {
	m := sampledMap("flows", mapwatch.Shape{KeyBytes: 4, ValueBytes: 8}, nil)
	var keys, values []byte
	for flow := range uint32(20) {
		now := time.Hour + time.Duration(flow)*time.Second
		m.samples.Add(keys, values, int(flow), now, now+time.Millisecond, &schema.Host{Booted: 1_700_000_000_000_000_000})
		m.samples.EndRead(true)
		keys = binary.NativeEndian.AppendUint32(keys, flow*flow)
		values = binary.NativeEndian.AppendUint64(values, uint64(now+time.Duration(flow*flow)*time.Millisecond))
	}
	asks := func(uses ...code.Use) bool {
		m.samples.Uses = uses
		p := propose([]observation{m.observation})[0]
		if p.Fields != "value[0:8]: time" || p.Deletes != "" {
			t.Errorf("fields %q, deletes %q", p.Fields, p.Deletes)
		}
		return slices.ContainsFunc(p.Questions, func(q string) bool { return strings.Contains(q, "run this as root") })
	}
	if !asks() {
		t.Error("it does not say that elements may be in use")
	}
	if asks(useOf(0, code.StoresClock)) {
		t.Error("the programs say that packets do not set the time anew, and yet it asks")
	}
}

// TestSuggestTypes checks that Suggest fails if the types file describes none of the maps.
func TestSuggestTypes(t *testing.T) {
	kernel := fake.NewKernel(nil)
	kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/nat/flows"})
	if _, err := Suggest(t.Context(), kernel, hosttest.View(), []string{"/sys/fs/bpf/nat/flows"}, t.TempDir()+"/nat.o", time.Millisecond); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("without the file: %v", err)
	}
}

// useOf returns a program's use of an 8-byte member of the value.
func useOf(at int, does code.Doing) code.Use {
	return code.Use{Member: code.Member{At: at, Bytes: 8}, Does: does, Unit: code.Unit{By: 1}}
}
