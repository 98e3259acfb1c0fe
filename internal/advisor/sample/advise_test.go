package sample

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// conn is struct conn { __u8 type; char flags:4; …; __u64 last_seen; __u32 ifindex; __u32 packets; }.
var conn = schema.Type{Bytes: 24, Layout: layout.Layout{Kind: layout.Struct, Type: "struct conn", Bytes: 24, Fields: []layout.Field{
	{Name: "type", Layout: layout.Layout{Kind: layout.Enum, Type: "enum kind", Bytes: 1, Names: []layout.Name{{Name: "DIRECT", Value: 0}, {Name: "NAT", Value: 1}}}},
	{Name: "side", Offset: 8, Bits: 4, Layout: number("__u8", 1)},
	{Name: "last_seen", Offset: 64, Layout: number("__u64", 8)},
	{Name: "ifindex", Offset: 128, Layout: number("__u32", 4)},
	{Name: "packets", Offset: 160, Layout: number("__u32", 4)},
}}}

func number(name string, size int) layout.Layout {
	return layout.Layout{Kind: layout.Int, Type: name, Bytes: size}
}

// program simulates how a BPF program writes an element at the monotonic time now. key identifies the element, and step counts
// its changes.
type program func(value []byte, key, step int, now time.Duration)

// watched samples a map of n elements once a second, for the given number of rounds. About half of the elements change in each
// round.
func watched(value schema.Type, h *schema.Host, uptime time.Duration, n, rounds int, write program) *Watched {
	w := &Watched{Key: schema.Type{Bytes: 4}, Value: value}
	random := rand.New(rand.NewPCG(1, 2))
	keys, values, steps := make([]byte, 4*n), make([]byte, value.Bytes*n), make([]int, n)
	now := uptime
	for i := range n { // The initial elements have random ages.
		binary.NativeEndian.PutUint32(keys[4*i:], uint32(0x0a000000+i*7919))
		write(values[i*value.Bytes:][:value.Bytes], i, 0, now-time.Duration(random.Int64N(int64(min(uptime/2, 5*time.Minute)))))
	}
	for range rounds {
		w.Add(keys, values, n, now, now+5*time.Millisecond, h)
		from := now
		now += time.Second
		for i := range n {
			if random.IntN(2) == 0 {
				steps[i]++
				write(values[i*value.Bytes:][:value.Bytes], i, steps[i], from+time.Duration(random.Int64N(int64(time.Second))))
			}
		}
	}
	return w
}

func (a Advice) text() string {
	var lines []string
	for _, f := range a.Fields {
		lines = append(lines, f.Name+": "+f.String())
	}
	return strings.Join(lines, "\n")
}

// busyHost returns a host with some high interface indexes, as after a long uptime.
func busyHost() *schema.Host {
	h := &schema.Host{Booted: 1_700_000_000_000_000_000, Hz: 250, Jiffies: 1<<32 - 300*250}
	h.Interfaces, _ = h.Interfaces.Update(map[string]int{"lo": 1, "eth0": 2, "eth1": 3, "veth7": 1041, "veth8": 1043}, nil)
	return h
}

func put(b []byte, n uint64) {
	switch len(b) {
	case 1:
		b[0] = byte(n)
	default:
		number("", len(b)).Store(b, n)
	}
}

// TestAdvise checks the advice for the ways in which real programs use a struct member.
func TestAdvise(t *testing.T) {
	const uptime = 10 * 24 * time.Hour
	const untyped = "untyped"
	word := func(name string, size int) layout.Layout {
		return layout.Layout{Kind: layout.Struct, Type: "struct v", Bytes: 8, Fields: []layout.Field{{Name: name, Layout: number("__u", size)}}}
	}
	jiffies := func(now time.Duration) uint64 { return 1<<32 - 300*250 + uint64(now*250/time.Second) }
	sizes := []int{1, 2, 3, 5, 8}
	for _, c := range []struct {
		name, member string
		bytes        int
		write        program
		want, doubt  string
	}{
		{"last seen", "last_seen", 8, func(b []byte, key, step int, now time.Duration) { put(b, uint64(now)) }, "value.last_seen: time", ""},
		{"last seen", untyped, 8, func(b []byte, key, step int, now time.Duration) { put(b, uint64(now)) }, "value[0:8]: time", ""},
		{"last seen, written late", "last_seen", 8, func(b []byte, key, step int, now time.Duration) {
			put(b, uint64(now-time.Duration(100+key%7*50)*time.Millisecond))
		}, "value.last_seen: time", ""},
		{"wall time, written late", "last_seen", 8, func(b []byte, key, step int, now time.Duration) {
			put(b, uint64(1_700_000_000_000_000_000+now-time.Duration(100+key%7*50)*time.Millisecond))
		}, "", ""},
		{"created", "created", 8, func(b []byte, key, step int, now time.Duration) {
			if step == 0 {
				put(b, uint64(now))
			}
		}, "value.created: time", ""},
		{"seconds", "seen", 4, func(b []byte, key, step int, now time.Duration) { put(b, uint64(now/time.Second)) }, "value.seen: time s", ""},
		{"seconds", untyped, 4, func(b []byte, key, step int, now time.Duration) { put(b[:4], uint64(now/time.Second)) }, "value[0:4]: time s", ""},
		{"ends in a minute, in s", "lifetime", 4, func(b []byte, key, step int, now time.Duration) { put(b, 60+uint64(now/time.Second)) }, "value.lifetime: time s", ""},
		{"jiffies", "seen", 8, func(b []byte, key, step int, now time.Duration) { put(b, jiffies(now)) }, "value.seen: time jiffies", ""},
		{"jiffies/256", "seen", 4, func(b []byte, key, step int, now time.Duration) { put(b, jiffies(now)/256) }, "value.seen: time jiffies/256", ""},
		{"4 bytes of ms", "seen", 4, func(b []byte, key, step int, now time.Duration) { put(b, uint64(now/time.Millisecond)) }, "value.seen: local", ""},
		{"wall time", "seen", 8, func(b []byte, key, step int, now time.Duration) { put(b, uint64(1_700_000_000_000_000_000+now)) }, "", ""},
		{"wall time in s", "seen", 4, func(b []byte, key, step int, now time.Duration) { put(b, uint64(1_700_000_000+now/time.Second)) }, "", ""},
		{"packets", "packets", 8, func(b []byte, key, step int, now time.Duration) { put(b, uint64(step*sizes[key%5]*9)) }, "value.packets: local", ""},
		{"packets", untyped, 8, func(b []byte, key, step int, now time.Duration) { put(b, uint64(step*sizes[key%5]*9)) }, "value[0:8]: local", ""},
		{"packets beside a server", untyped, 8, func(b []byte, key, step int, now time.Duration) {
			put(b[:4], uint64(step*sizes[key%5]*9))
			put(b[4:], uint64(0x0a000001+key%3))
		}, "value[0:4]: local", ""},
		{"packets above flags", "rule", 8, func(b []byte, key, step int, now time.Duration) {
			put(b, uint64(step*sizes[key%5]*9)<<6|uint64(1+key%3))
		}, "value.rule: local bits 6-63", ""},
		{"packets above flags", untyped, 8, func(b []byte, key, step int, now time.Duration) {
			put(b, uint64(step*sizes[key%5]*9)<<6|uint64(1+key%3))
		}, "value[0:8]: local bits 6-63", ""},
		{"state", "state", 4, func(b []byte, key, step int, now time.Duration) { put(b, uint64(min(step, 5))) }, "", ""},
		{"reference count", "refs", 4, func(b []byte, key, step int, now time.Duration) { put(b, uint64(100+100*(step%3))) }, "", ""},
		{"identity", "id", 8, func(b []byte, key, step int, now time.Duration) { put(b, uint64(key)*0x9e3779b97f4a7c15) }, "", ""},
		{"interface", "ifindex", 4, func(b []byte, key, step int, now time.Duration) { put(b, uint64(1+key%2)) }, "value.ifindex: interface", ""},
		{"backend", "backend", 4, func(b []byte, key, step int, now time.Duration) { put(b, uint64(1+key%2)) }, "", ""},
		{"rare interface", "out", 4, func(b []byte, key, step int, now time.Duration) { put(b, uint64(1041+2*(key%2))) }, "value.out: interface", ""},
		{"never", "rst_seen", 8, func(b []byte, key, step int, now time.Duration) {}, "", "value.rst_seen: always 0"},
		{"number of a message", "notif_idx", 4, func(b []byte, key, step int, now time.Duration) { put(b, uint64(1+key%2)) }, "", ""},
		{"how long it may live", "ttl_ns", 8, func(b []byte, key, step int, now time.Duration) { put(b, uint64(9+key%3)*uint64(24*time.Hour)) }, "", ""},
		{"no interface", "ifindex", 4, func(b []byte, key, step int, now time.Duration) { put(b, uint64(1+key%7)) }, "", ""},
		{"small number", untyped, 4, func(b []byte, key, step int, now time.Duration) { put(b[:4], uint64(1+key%2)) }, "", "value[0:4] may be an interface index"},
	} {
		value := schema.Type{Bytes: 8}
		write := c.write
		if c.member != untyped {
			value.Layout = word(c.member, c.bytes)
			write = func(b []byte, key, step int, now time.Duration) { c.write(b[:c.bytes], key, step, now) }
		}
		got := watched(value, busyHost(), uptime, 40, 12, write).Advise()
		doubts := strings.Join(got.Doubts, "\n")
		if got.text() != c.want || !strings.HasPrefix(doubts, c.doubt) || c.doubt == "" && doubts != "" {
			t.Errorf("%s (%s): advice %q and doubts %q, want %q and %q", c.name, c.member, got.text(), doubts, c.want, c.doubt)
		}
	}
}

// TestNameIsNotSure checks that a member's name alone does not make an interface field sure. A flow record has the ifindex of
// the router that sent it, and most hosts have interfaces 1 and 2.
func TestNameIsNotSure(t *testing.T) {
	for _, c := range []struct {
		member      string
		first, step int
		sure        bool
	}{{"ifindex", 1, 1, false}, {"exporter_ifindex", 1, 1, false}, {"oif", 2, 0, false}, {"ifindex", 1041, 2, true}, {"out", 1041, 2, false}} {
		got := watched(schema.Type{Bytes: 4, Layout: layout.Layout{Kind: layout.Struct, Bytes: 4, Fields: []layout.Field{{Name: c.member, Layout: number("__u32", 4)}}}}, busyHost(), time.Hour, 40, 3, func(b []byte, key, _ int, _ time.Duration) {
			put(b, uint64(c.first+key%2*c.step))
		}).Advise()
		if got.text() != "value."+c.member+": interface" || got.Fields[0].Sure != c.sure {
			t.Errorf("%s from %d on: %+v, want sure %v", c.member, c.first, got.Fields, c.sure)
		}
	}
}

// TestAdviseLittle checks that little evidence gives no advice.
func TestAdviseLittle(t *testing.T) {
	if got := (&Watched{Value: conn}).Advise(); len(got.Fields)+len(got.Doubts) > 0 {
		t.Errorf("nothing was read, and yet: %+v", got)
	}
	lastSeen := func(b []byte, key, step int, now time.Duration) { put(b[8:16], uint64(now)) }
	if got := watched(conn, busyHost(), time.Hour, FewElements-1, 20, lastSeen).Advise(); len(got.Fields) > 0 {
		t.Errorf("%d elements prove %s", FewElements-1, got.text())
	}
	seconds := func(b []byte, key, step int, now time.Duration) { put(b[20:24], uint64(now/time.Second)) }
	if got := watched(conn, busyHost(), time.Minute, 40, 9, seconds).Advise(); len(got.Fields) > 0 || !strings.HasPrefix(got.Doubts[0], "value.packets may count s") {
		t.Errorf("a minute after the boot, a number of seconds is %s, doubts %q", got.text(), got.Doubts)
	}
}

// TestAdviseBirths checks that four bans that are inserted during sampling reveal a deadline one day ahead, on a host that has
// been up for two minutes.
func TestAdviseBirths(t *testing.T) {
	w, uptime := &Watched{Key: schema.Type{Bytes: 4}, Value: schema.Type{Bytes: 8}}, 2*time.Minute
	var keys, values []byte
	for ban := range uint32(5) {
		w.Add(keys, values, int(ban), uptime, uptime, busyHost())
		w.EndRead(true)
		keys = binary.NativeEndian.AppendUint32(keys, ban*ban)
		values = binary.NativeEndian.AppendUint64(values, uint64(uptime+24*time.Hour+time.Duration(ban*ban)*34567891))
		uptime += time.Second
	}
	if got := w.Advise(); got.text() != "value[0:8]: time" || got.Fields[0].Sure {
		t.Errorf("advice %q, doubts %q", got.text(), got.Doubts)
	}
}

// TestAdviseLong checks that only the beginning of a long value without BTF is examined, because all of it would take minutes.
func TestAdviseLong(t *testing.T) {
	got := watched(schema.Type{Bytes: 64 << 10}, busyHost(), time.Hour, 40, 12, func(b []byte, key, step int, now time.Duration) {
		put(b[8:16], uint64(now))
		put(b[MostJudged:][:8], uint64(now))
	}).Advise()
	if got.text() != "value[8:16]: time" || len(got.Doubts) != 1 || !strings.HasPrefix(got.Doubts[0], "value[512:65536]: not classified") {
		t.Errorf("advice %s, doubts %q", got.text(), got.Doubts)
	}
}

// TestAdviseKey checks that the only fields advised for a key are interfaces.
func TestAdviseKey(t *testing.T) {
	key := schema.Type{Bytes: 16, Layout: layout.Layout{Kind: layout.Struct, Bytes: 16, Fields: []layout.Field{
		{Name: "ifindex", Layout: number("__u32", 4)}, {Name: "since", Offset: 64, Layout: number("__u64", 8)}}}}
	w, now := &Watched{Key: key, Value: schema.Type{Bytes: 1}}, time.Hour+1234567
	b := make([]byte, 16*20)
	for i := range 20 {
		put(b[16*i:][:4], uint64(1+i%3))
		put(b[16*i+8:][:8], uint64(now)-uint64(i*1e9))
	}
	w.Add(b, make([]byte, 20), 20, now, now, busyHost())
	got := w.Advise()
	if got.text() != "key.ifindex: interface" || len(got.Doubts) != 1 || !strings.Contains(got.Doubts[0], "do not replicate the map") {
		t.Errorf("advice %s, doubts %q", got.text(), got.Doubts)
	}
}

// TestAdviseUnion checks that a field in a union gets the condition that selects its variant.
func TestAdviseUnion(t *testing.T) {
	value := schema.Type{Bytes: 16, Layout: layout.Layout{Kind: layout.Struct, Bytes: 16, Fields: []layout.Field{
		{Name: "type", Layout: layout.Layout{Kind: layout.Enum, Bytes: 4, Names: []layout.Name{{Name: "FLOW", Value: 0}, {Name: "LINK", Value: 1}, {Name: "BACK", Value: 2}}}},
		{Offset: 64, Layout: layout.Layout{Kind: layout.Union, Bytes: 8, Fields: []layout.Field{
			{Name: "last_seen", Layout: number("__u64", 8)}, {Name: "link", Layout: number("__u64", 8)}}}}}}}
	for _, c := range []struct {
		with []int
		want string
	}{{[]int{0}, "time when type=FLOW"}, {[]int{0, 2}, "time when type!=LINK"}, {[]int{0, 1, 2}, "time"}} {
		got := watched(value, busyHost(), time.Hour, 60, 6, func(b []byte, key, step int, now time.Duration) {
			put(b[:4], uint64(key%3))
			put(b[8:], uint64(key)*0x9e3779b97f4a7c15>>1)
			if slices.Contains(c.with, key%3) {
				put(b[8:], uint64(now))
			}
		}).Advise()
		if got.text() != "value.last_seen: "+c.want || len(got.Doubts) > 0 {
			t.Errorf("in variants %v: advice %q, doubts %q, want %s", c.with, got.text(), got.Doubts, c.want)
		}
	}
}

// TestAdviseNoHarm draws values that are the same on all hosts. None may become a time or an
// interface, whatever the programs do with them.
func TestAdviseNoHarm(t *testing.T) {
	habits := map[string]func(seed uint64, size, key, step int) uint64{
		"constant":   func(seed uint64, size, key, step int) uint64 { return seed },
		"random":     func(seed uint64, size, key, step int) uint64 { return (seed + uint64(key*9+step)) * 0x9e3779b97f4a7c15 },
		"address":    func(seed uint64, size, key, step int) uint64 { return 0x0a000001 + uint64(key) },
		"port":       func(seed uint64, size, key, step int) uint64 { return 1024 + (seed+uint64(key*7))%60000 },
		"packets":    func(seed uint64, size, key, step int) uint64 { return seed%1000*uint64(key) + uint64(step)*(1+seed%9) },
		"bytes":      func(seed uint64, size, key, step int) uint64 { return (seed%1e6 + 1) * uint64(key+step*(1+key%5)) },
		"state":      func(seed uint64, size, key, step int) uint64 { return uint64(step+key) % (2 + seed%7) },
		"references": func(seed uint64, size, key, step int) uint64 { return (seed + uint64(key*5)) % 4000 },
		"pointer":    func(seed uint64, size, key, step int) uint64 { return 0xffff888000000000 + uint64(key)*64 },
	}
	names := make([]string, 0, len(habits))
	for name := range habits {
		names = append(names, name)
	}
	slices.Sort(names)
	rapid.Check(t, func(t *rapid.T) {
		size := rapid.SampledFrom([]int{2, 4, 8}).Draw(t, "size")
		habit := rapid.SampledFrom(names).Draw(t, "habit")
		seed := rapid.Uint64().Draw(t, "seed")
		uptime := time.Duration(rapid.Int64Range(int64(10*time.Second), int64(1000*24*time.Hour)).Draw(t, "uptime"))
		value := schema.Type{Bytes: 8}
		if rapid.Bool().Draw(t, "typed") {
			value.Layout = layout.Layout{Kind: layout.Struct, Bytes: 8, Fields: []layout.Field{{Name: cmp.Or(habit, "x"), Layout: number("__u", size)}}}
		}
		w := watched(value, busyHost(), uptime, rapid.IntRange(1, 60).Draw(t, "elements"), 8, func(b []byte, key, step int, now time.Duration) {
			put(b[:size], habits[habit](seed, size, key, step))
		})
		for _, f := range w.Advise().Fields {
			if f.Kind != schema.Local || habit != "packets" && habit != "bytes" && habit != "random" {
				t.Fatalf("%s of %d bytes became %s: %s", habit, size, fmt.Sprint(f.Field), f.Reason)
			}
		}
	})
}

// TestAdviseIdentifiers checks that subscriber numbers of 15 digits are not taken for times, although they are as large as the
// clock after days of uptime.
func TestAdviseIdentifiers(t *testing.T) {
	const now = 3*24*time.Hour + 1234567
	for member, want := range map[string]string{"imsi": "", "created": "value.created: time"} {
		w := &Watched{Key: schema.Type{Bytes: 1}, Value: schema.Type{Bytes: 8,
			Layout: layout.Layout{Kind: layout.Struct, Bytes: 8, Fields: []layout.Field{{Name: member, Layout: number("__u64", 8)}}}}}
		for i := range 20 {
			value := make([]byte, 8)
			put(value, 262_010_000_000_001+uint64(i)*7919)
			w.Add([]byte{byte(i)}, value, 1, now, now, busyHost())
		}
		if got := w.Advise(); got.text() != want || (len(got.Doubts) == 1) != (want == "") {
			t.Errorf("%s: advice %q, doubts %q", member, got.text(), got.Doubts)
		}
	}
}
