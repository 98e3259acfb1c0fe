package advisor

import (
	"context"
	"encoding/binary"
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

// suggested returns the proposals for all maps of a kernel, by name.
func suggested(t *testing.T, kernel mapwatch.Kernel) map[string]Proposal {
	t.Helper()
	all, err := Suggest(t.Context(), kernel, hosttest.View(), []string{"/sys/fs/bpf/nat/"}, "", time.Millisecond)
	if err != nil {
		t.Fatal(err)
	}
	named := make(map[string]Proposal)
	for _, p := range all {
		if faults := option.Faults(p.MapConfig); p.Shared && len(faults) > 0 {
			t.Errorf("the agent does not take %s: %v", p.Name, faults)
		}
		named[p.Name] = p
	}
	return named
}

func mustWrite(t *testing.T, m *fake.Map, index uint32) {
	t.Helper()
	key := make([]byte, m.Shape().KeyBytes)
	binary.NativeEndian.PutUint32(key, index)
	if err := m.Write(key, slices.Repeat([]byte{7}, m.Shape().ValueBytes), 0); err != nil {
		t.Fatal(err)
	}
}

var (
	storesNow = code.Use{Member: code.Member{At: 8, Bytes: 8}, Does: code.StoresClock, Unit: code.Unit{By: 1}, InPlace: true}
	inserts   = code.Use{Member: code.Member{Key: true, Bytes: 8}, Does: code.Inserts}
)

// outerPins is a kernel whose pins are maps of maps.
type outerPins struct{ mapwatch.Kernel }

func (outerPins) Describe(string) (mapwatch.Description, error) {
	return mapwatch.Description{ID: 99}, nil
}

func (k outerPins) Open(target string) (mapwatch.Map, error) {
	if strings.HasPrefix(target, "/") {
		return nil, mapwatch.ErrType
	}
	return k.Kernel.Open(target)
}

// TestSuggestInner checks that all inner maps are sampled. A load balancer has one for each CPU,
// and only some may get packets.
func TestSuggestInner(t *testing.T) {
	kernel := fake.NewKernel(nil)
	idle, busy := kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/cpu0"}), kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/cpu1"})
	kernel.SetInner("/sys/fs/bpf/nat/flows", idle, busy)
	mustWrite(t, busy, 1)
	all, err := Suggest(t.Context(), outerPins{kernel}, hosttest.View(), []string{"/sys/fs/bpf/nat/flows"}, "", time.Millisecond)
	if err != nil || !strings.HasPrefix(all[0].Why, "settings") {
		t.Errorf("the element of the second map was not seen: %+v, %v", all, err)
	}
}

// TestSuggestInnerByCode covers a program that names an inner map directly. An agent reads that
// program, too.
func TestSuggestInnerByCode(t *testing.T) {
	kernel := fake.NewKernel(nil)
	inner := kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/cpu0", ValueBytes: 16})
	inner.SetUses(storesNow)
	kernel.SetInner("/sys/fs/bpf/nat/flows", inner)
	all, err := Suggest(t.Context(), outerPins{kernel}, hosttest.View(), []string{"/sys/fs/bpf/nat/flows"}, "", time.Millisecond)
	if err != nil || all[0].Fields != "value[8:16]: time" {
		t.Errorf("got %+v, %v", all, err)
	}
}

// unscanned is a kernel that fails the test if a map is scanned.
type unscanned struct {
	mapwatch.Kernel
	t *testing.T
}

type unscannedMap struct {
	mapwatch.Map
	t *testing.T
}

func (k unscanned) Open(target string) (mapwatch.Map, error) {
	m, err := k.Kernel.Open(target)
	return unscannedMap{m, k.t}, err
}

func (m unscannedMap) Scan(context.Context, func(keys, values []byte, n int) error) error {
	m.t.Errorf("%s is scanned", m.Shape().Target)
	return nil
}

// TestSuggestLargeArrays checks that huge arrays and per-CPU arrays are not scanned. Reading
// millions of zeros takes seconds, and per-CPU arrays are never shared.
func TestSuggestLargeArrays(t *testing.T) {
	kernel := fake.NewKernel(nil)
	mustWrite(t, kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/nat/servers", Type: mapwatch.TypeArray, KeyBytes: 4, MaxEntries: 1 << 24}), 3)
	kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/nat/counts", Type: mapwatch.TypePerCPUArray, KeyBytes: 4})
	kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/nat/by_hash", Type: mapwatch.TypeArray, KeyBytes: 4, MaxEntries: 1 << 24})
	all := suggested(t, unscanned{kernel, t})
	if why := all["by_hash"].Why; !strings.Contains(why, "its first 1024 elements") {
		t.Errorf("by_hash: %s", why)
	}
	if why := all["servers"].Why; !strings.HasPrefix(why, "settings") {
		t.Errorf("servers: %s", why)
	}
	if p := all["counts"]; !strings.HasPrefix(p.Why, "statistics") || len(p.Questions) > 0 {
		t.Errorf("counts: %s, %q", p.Why, p.Questions)
	}
}

// TestSuggestEmptyPerCPU checks that a per-CPU map that programs insert into gets "percpu: any",
// because an insert writes only one CPU's value.
func TestSuggestEmptyPerCPU(t *testing.T) {
	kernel := fake.NewKernel(nil)
	kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/nat/flows", Type: mapwatch.TypePerCPUHash, ValueBytes: 16}).SetUses(storesNow, inserts)
	if p := suggested(t, kernel)["flows"]; p.PerCPU != option.PerCPUAny {
		t.Errorf("percpu: %s", p.PerCPU)
	}
}

// TestSuggestArrayOfTimes checks that an array with timestamps gets refresh, so that not every packet
// is replicated.
func TestSuggestArrayOfTimes(t *testing.T) {
	kernel := fake.NewKernel(nil)
	kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/nat/rates", Type: mapwatch.TypeArray, KeyBytes: 4, ValueBytes: 16}).SetUses(storesNow)
	if p := suggested(t, kernel)["rates"]; p.Refresh == 0 || p.Deletes != "" || p.IdleTimeout != 0 {
		t.Error(p.Text())
	}
}

// TestSuggestTimeout covers programs that delete a flow after 10 s without packets. refresh must be
// short enough for other hosts to learn of packets before that.
func TestSuggestTimeout(t *testing.T) {
	kernel := fake.NewKernel(nil)
	after := func(d time.Duration) code.Use {
		return code.Use{Member: storesNow.Member, Does: code.TimesOut, After: d}
	}
	kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/nat/flows", ValueBytes: 16}).SetUses(inserts, storesNow, after(time.Millisecond), after(10*time.Second), after(24*time.Hour))
	if p := suggested(t, kernel)["flows"]; p.Refresh != 2*time.Second || p.IdleTimeout != 48*time.Hour {
		t.Errorf("refresh %v, idle-timeout %v", p.Refresh, p.IdleTimeout)
	}
}

// TestSuggestTimeoutOfDatagrams checks that a short timeout in the code does not become
// idle-timeout, because a daemon may keep other flows for hours.
func TestSuggestTimeoutOfDatagrams(t *testing.T) {
	kernel := fake.NewKernel(nil)
	kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/nat/flows", ValueBytes: 16}).
		SetUses(inserts, storesNow, code.Use{Member: storesNow.Member, Does: code.TimesOut, After: 8 * time.Second})
	p := suggested(t, kernel)["flows"]
	if p.IdleTimeout != 2*time.Hour || p.Refresh != 2*time.Second || !strings.Contains(strings.Join(p.Questions, " "), "idle-timeout is a guess") {
		t.Errorf("got %s with the questions %q", p.Text(), p.Questions)
	}
}

// TestSuggestSameValues checks that an empty map gets the fields of a busy map with the same value
// struct, as when only one direction of sessions has traffic.
func TestSuggestSameValues(t *testing.T) {
	kernel := fake.NewKernel(nil)
	for name, of := range map[string]string{"down": "struct session", "up": "struct session", "other": "struct rule"} {
		m := kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/nat/" + name, ValueBytes: 16})
		m.SetLayouts(layout.Layout{Kind: layout.Int, Bytes: 8}, layout.Layout{Kind: layout.Struct, Type: of, Bytes: 16,
			Fields: []layout.Field{{Name: "used", Offset: 64, Layout: layout.Layout{Kind: layout.Int, Bytes: 8}}}})
		if name == "down" {
			m.SetUses(storesNow)
		}
	}
	all := suggested(t, kernel)
	if up := all["up"]; !up.Shared || up.Fields != "value.used: time" || all["other"].Shared {
		t.Errorf("up: %s with %q; other: %s", up.Why, up.Fields, all["other"].Why)
	}
}

// TestSuggestIndex checks that the user is asked about an unshared table of servers whose indexes
// the connections store.
func TestSuggestIndex(t *testing.T) {
	kernel := fake.NewKernel(nil)
	flows := kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/nat/flows", ValueBytes: 16})
	flows.SetUses(storesNow, inserts)
	servers := kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/nat/servers", Type: mapwatch.TypeArray, KeyBytes: 4})
	servers.SetUses(code.Use{Member: code.Member{Key: true, Bytes: 4}, Does: code.Copies, From: code.Member{Map: flows.Shape().ID, Bytes: 4}})
	mustWrite(t, servers, 1)
	if p := suggested(t, kernel)["servers"]; p.Shared || !strings.Contains(strings.Join(p.Questions, "\n"), "elements of flows have its keys in value[0:4]") {
		t.Errorf("%s: %q", p.Why, p.Questions)
	}
}

// hostNumber returns the proposals for a NAT with one port counter for the whole host. The counter
// starts at first, and the ports start at 20000.
func hostNumber(first uint32, uses ...code.Use) (next, reverse Proposal) {
	number := sampledMap("next", mapwatch.Shape{KeyBytes: 4, ValueBytes: 4, Type: mapwatch.TypeArray}, nil)
	flows := sampledMap("reverse", mapwatch.Shape{KeyBytes: 6, ValueBytes: 4}, nil)
	number.samples.Uses = uses
	var keys, values []byte
	for i := range uint32(30) {
		now := time.Hour + time.Duration(i)*readInterval
		number.samples.Add(make([]byte, 4), binary.NativeEndian.AppendUint32(nil, first+i), 1, now, now+time.Millisecond, &schema.Host{})
		number.samples.EndRead(true)
		flows.samples.Add(keys, values, int(i), now, now+time.Millisecond, &schema.Host{})
		flows.samples.EndRead(true)
		keys = binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint32(keys, 0xc0000201), uint16(20000+i))
		values = binary.BigEndian.AppendUint32(values, 0x0a000002+i%3)
	}
	for _, p := range propose([]observation{number.observation, flows.observation}) {
		if p.Name == "next" {
			next = p
		} else {
			reverse = p
		}
	}
	return next, reverse
}

// TestProposeRange checks that a counter's port range comes from the code, unless the counter was
// sampled outside that range.
func TestProposeRange(t *testing.T) {
	round := code.Use{Member: code.Member{Bytes: 4}, Does: code.GoesRound, First: 10000, Last: 60000}
	adds := code.Use{Member: round.Member, Does: code.Adds, InPlace: true}
	next, reverse := hostNumber(20000, adds, round)
	if want := "/sys/fs/bpf/nat/next=ntohs(key[4:6]) from 10000 to 60000 at value[0:4]"; next.Shared || len(next.Questions) > 0 || reverse.Free != want {
		t.Errorf("shared %v, questions %q, free: %s, want %s", next.Shared, next.Questions, reverse.Free, want)
	}
	round.Last = 15000
	if next, reverse := hostNumber(20000, adds, round); next.Shared || !next.Unconfirmed || reverse.Free != "" {
		t.Errorf("shared %v, free: %s", next.Shared, reverse.Free)
	}
}

// TestProposeEndless checks that a counter that programs only add to gets the option free without
// an upper bound.
func TestProposeEndless(t *testing.T) {
	adds := code.Use{Member: code.Member{Bytes: 4}, Does: code.Adds, InPlace: true}
	next, reverse := hostNumber(20000, adds)
	if want := "/sys/fs/bpf/nat/next=ntohs(key[4:6]) from 0 at value[0:4]"; next.Shared || next.Unconfirmed || reverse.Free != want {
		t.Errorf("shared %v, free: %s, want %s", next.Shared, reverse.Free, want)
	}
	if _, reverse := hostNumber(20000, adds, code.Use{Member: adds.Member, Does: code.StoresNever, InPlace: true}); reverse.Free != "" {
		t.Errorf("a counter that wraps to 0 gets free: %s", reverse.Free)
	}
}

// TestDue checks that cheap maps are read in every interval and expensive maps less often, all
// within the CPU budget.
func TestDue(t *testing.T) {
	const intervals = 1000
	all := []*watchedMap{{cost: 20 * readBudget}, {cost: readBudget / 100}, {cost: readBudget}, {}, {err: mapwatch.ErrGone}, {cost: readBudget}}
	for i, m := range all {
		m.samples = &sample.Watched{}
		m.samples.Add(nil, nil, min(1, len(all)-1-i), 0, 0, nil) // The last map stays empty.
	}
	var spent time.Duration
	reads := make([]int, len(all))
	for range intervals {
		for _, m := range due(all) {
			spent += m.cost
			reads[slices.Index(all, m)]++
		}
	}
	if want := []int{23, intervals, 470, intervals, 0, 50}; !slices.Equal(reads, want) || spent > intervals*readBudget {
		t.Errorf("%v reads in %v, want %v", reads, spent, want)
	}
}

// TestSecondRead checks that a small map is read again at once, because its first read may have
// been disturbed. A large map waits for the budget.
func TestSecondRead(t *testing.T) {
	for took, want := range map[time.Duration]int{readBudget / 2: 1, 3 * readBudget: 0} {
		m := &watchedMap{samples: &sample.Watched{}}
		if m.took(took); len(due([]*watchedMap{m})) != want {
			t.Errorf("after a read of %v, want %d more at once", took, want)
		}
	}
}

// TestProposeDistance checks that a port counter is recognized if the program adds its lowest port
// to the counter. A statistic that counts new connections is not, because no program reads it.
func TestProposeDistance(t *testing.T) {
	adds, reads := code.Use{Member: code.Member{Bytes: 4}, Does: code.Adds, InPlace: true}, code.Use{Member: code.Member{Bytes: 4}, Does: code.Reads}
	if next, reverse := hostNumber(3_000_007, adds, reads); next.Shared || !next.Unconfirmed || reverse.Free != "" || strings.Contains(strings.Join(next.Questions, ""), "free:") {
		t.Errorf("%s: %q; free: %s", next.Why, next.Questions, reverse.Free)
	}
	if next, _ := hostNumber(3_000_007, adds); next.Shared || next.Unconfirmed {
		t.Errorf("statistics are shared: %s", next.Why)
	}
}

// twoTables returns the two tables of a NAT in which one connection begins before each read. element
// returns the key and value of connection i in table 0 or 1, age reads after the connection began.
func twoTables(element func(table, i, age int) (key, value []byte)) []observation {
	key, value := element(0, 0, 0)
	var all []observation
	for table, name := range []string{"out", "in"} {
		m := sampledMap(name, mapwatch.Shape{KeyBytes: len(key), ValueBytes: len(value)}, nil)
		m.has = func([]byte) bool { return true }
		for read := range 40 {
			var keys, values []byte
			for i := range read {
				k, v := element(table, i, read-1-i)
				keys, values = append(keys, k...), append(values, v...)
			}
			now := time.Hour + time.Duration(read)*readInterval
			m.samples.Add(keys, values, len(keys)/len(key), now, now+time.Millisecond, &schema.Host{})
			m.samples.EndRead(true)
		}
		all = append(all, m.observation)
	}
	return all
}

// TestProposeCopiedCounter checks that a packet counter in both tables of a NAT is not taken for a
// port counter, even if it lies between two constants.
func TestProposeCopiedCounter(t *testing.T) {
	all := twoTables(func(table, i, age int) (key, value []byte) {
		if age < table { // The second table gets the element one read later.
			return nil, nil
		}
		value = binary.NativeEndian.AppendUint16(binary.NativeEndian.AppendUint16(nil, 2), 9000)
		value = binary.NativeEndian.AppendUint32(value, uint32(5+3*age))
		return binary.BigEndian.AppendUint32(nil, uint32(0x0a010102+i*i<<8)), value
	})
	for _, p := range propose(all) {
		if _, err := schema.ParseFields(p.Fields); p.Free != "" || err != nil || strings.Contains(p.Fields, "initial") {
			t.Errorf("%s: fields %q, free: %s", p.Name, p.Fields, p.Free)
		}
	}
}

// TestProposeSamePorts covers separate tables for TCP and UDP that count through the same ports.
// Programs insert the elements of one connection together, so elements that appeared at different
// times must not be linked.
func TestProposeSamePorts(t *testing.T) {
	for ahead, keeps := range map[int]bool{0: true, 8: false} {
		all := twoTables(func(table, i, age int) (key, value []byte) {
			key = binary.BigEndian.AppendUint32(nil, uint32(0x0a012710+i+table*-ahead+ahead))
			return key, binary.NativeEndian.AppendUint64(nil, uint64(100*age))
		})
		all[0].samples.Uses, all[1].samples.Uses = []code.Use{inserts}, []code.Use{inserts}
		for _, p := range propose(all) {
			if p.Name == "out" && (p.Keeps != "") != keeps {
				t.Errorf("%d ports ahead: keeps: %s", ahead, p.Keeps)
			}
		}
	}
}

// TestProposeNumberPerProtocol checks that an array with one port counter for TCP and one for UDP
// is recognized and withheld.
func TestProposeNumberPerProtocol(t *testing.T) {
	all := twoTables(func(_, i, _ int) (key, value []byte) {
		return binary.BigEndian.AppendUint16([]byte{[]byte{6, 17}[i%2], 0}, uint16(1024+i/2+i%2*5000)), make([]byte, 4)
	})[:1]
	numbers := sampledMap("numbers", mapwatch.Shape{KeyBytes: 4, ValueBytes: 4, Type: mapwatch.TypeArray}, nil)
	numbers.samples.Uses = []code.Use{{Member: code.Member{Bytes: 4}, Does: code.Adds, InPlace: true}, {Member: code.Member{Bytes: 4}, Does: code.Reads}}
	for read := range uint32(40) {
		now := time.Hour + time.Duration(read)*readInterval
		values := binary.NativeEndian.AppendUint32(binary.NativeEndian.AppendUint32(nil, 7+(read+1)/2), 5007+read/2)
		numbers.samples.Add(binary.NativeEndian.AppendUint32(make([]byte, 4), 1), values, 2, now, now+time.Millisecond, &schema.Host{})
		numbers.samples.EndRead(true)
	}
	for _, p := range propose(append(all, numbers.observation)) {
		if counter := p.Name == "numbers"; p.Shared == counter || p.Unconfirmed != counter {
			t.Errorf("%s: %s", p.Name, p.Why)
		}
	}
}
