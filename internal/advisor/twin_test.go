package advisor

import (
	"encoding/binary"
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

// TestSuggestPart checks that suggest tells the user if it has compared only part of a large map
// with the other maps.
func TestSuggestPart(t *testing.T) {
	for elements, says := range map[int]bool{sample.MostRead / 2: false, 4 * sample.MostRead: true} {
		kernel := fake.NewKernel(nil)
		m := kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/nat/flows", ValueBytes: 16})
		m.SetUses(code.Use{Member: code.Member{At: 8, Bytes: 8}, Does: code.StoresClock, Unit: code.Unit{By: 1}, InPlace: true})
		kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/nat/other"})
		for i := range uint64(elements) {
			if err := m.Write(binary.NativeEndian.AppendUint64(nil, i), make([]byte, 16), 0); err != nil {
				t.Fatal(err)
			}
		}
		all, err := Suggest(t.Context(), kernel, hosttest.View(), []string{"/sys/fs/bpf/nat/"}, "", time.Millisecond)
		if err != nil {
			t.Fatal(err)
		}
		if questions := strings.Join(all[0].Questions, "\n"); strings.Contains(questions, "only its first 512 elements") != says {
			t.Errorf("%d elements: %s", elements, questions)
		}
	}
}

// TestTwinOfGlobals checks that the global variables of two programs are never twins. Their offsets
// differ, even if their names differ only in the IP version.
func TestTwinOfGlobals(t *testing.T) {
	shape := mapwatch.Shape{KeyBytes: 4, ValueBytes: 28, Type: mapwatch.TypeArray}
	four, six := sampledMap("nat4.bss", shape, nil), sampledMap("nat6.bss", shape, nil)
	four.Globals, six.Globals = true, true
	of, p := classify(&four.observation), classify(&six.observation)
	of.Shared = true
	of.setField(sample.Advised{Field: schema.Field{Name: "value[0:16]", Kind: schema.Local}})
	if p.copyTwin(of, nil); p.Shared {
		t.Errorf("%s is shared with fields %s: %s", p.Name, p.Fields, p.Why)
	}
}

// TestTwinByStruct checks that an empty map gets the fields of a busy map with the same value
// struct. It does not get keeps, which would lead into the wrong table. A map keyed by sockets, or
// an unreadable map, is not a twin.
func TestTwinByStruct(t *testing.T) {
	member := func(name string) layout.Layout {
		return layout.Layout{Kind: layout.Struct, Type: "struct " + name, Bytes: 8, Fields: []layout.Field{{Name: name, Layout: layout.Layout{Kind: layout.Int, Bytes: 8}}}}
	}
	table := func(name, key string) *observation {
		m := sampledMap(name, mapwatch.Shape{KeyBytes: 8, ValueBytes: 8}, nil)
		m.samples.Key.Layout, m.samples.Value.Layout = member(key), member("last_seen")
		return &m.observation
	}
	busy, unread := table("flows4", "flow"), table("unread", "flow")
	unread.err = mapwatch.ErrGone
	of := classify(busy)
	of.Shared = true
	of.setField(sample.Advised{Field: schema.Field{Name: "value.last_seen", Kind: schema.Time}})
	of.addLink("reverse4", "key.flow")
	all := []*candidate{of, classify(table("reverse4", "flow")), classify(table("reverse6", "flow"))}
	for _, c := range []struct {
		*observation
		fields, keeps string
	}{
		{table("flows6", "flow"), "value.last_seen: time", "reverse6=key.flow"},
		{table("fragments", "flow"), "value.last_seen: time", ""},
		{table("sockets", "cookie"), "", ""},
		{unread, "", ""},
	} {
		p := classify(c.observation)
		if p.copyTwin(of, all); p.Shared != (c.fields != "") || p.Fields != c.fields || p.Keeps != c.keeps {
			t.Errorf("%s: shared %v, fields %q, keeps %q", p.Name, p.Shared, p.Fields, p.Keeps)
		}
	}
}

// TestProposeTypes checks that the option types is left out if no option names a struct member,
// because the agent would refuse it.
func TestProposeTypes(t *testing.T) {
	m := sampledMap("bans", mapwatch.Shape{KeyBytes: 8, ValueBytes: 16}, nil)
	m.typesFile, m.samples.Uses = "nat.o", []code.Use{inserts}
	if p := propose([]observation{m.observation})[0]; !p.Shared || len(option.Faults(p.MapConfig)) > 0 {
		t.Errorf("shared %v: %v", p.Shared, option.Faults(p.MapConfig))
	}
}

// counting returns the observation of a map with 10 elements that was read 20 times. value returns
// an element's value at a given time.
func counting(name string, value func(now time.Duration) []byte, uses ...code.Use) observation {
	m := sampledMap(name, mapwatch.Shape{KeyBytes: 4, ValueBytes: len(value(0))}, nil)
	m.samples.Uses = uses
	for read := range time.Duration(20) {
		now := time.Hour + read*700*time.Millisecond
		var keys, values []byte
		for i := range uint32(10) {
			keys, values = binary.NativeEndian.AppendUint32(keys, i*i), append(values, value(now-time.Duration(i)*1234567)...)
		}
		m.samples.Add(keys, values, 10, now, now+time.Millisecond, &schema.Host{Booted: 1_700_000_000_000_000_000})
		m.samples.EndRead(true)
	}
	return m.observation
}

// TestProposeBans checks that bans get neither refresh nor owners, although programs count their
// packets. With these, a host that still gets such packets would undo the end of a ban.
func TestProposeBans(t *testing.T) {
	adds := code.Use{Member: code.Member{Bytes: 8}, Does: code.Adds, InPlace: true}
	for name, c := range map[string]struct {
		uses []code.Use
		asks bool
	}{
		"a daemon adds them": {[]code.Use{adds}, true},
		"programs add them":  {[]code.Use{adds, inserts}, false},
		"that is not known":  {nil, false},
	} {
		o := counting("clients", func(now time.Duration) []byte {
			return binary.NativeEndian.AppendUint64(nil, uint64(max(0, now-59*time.Minute)/(17*time.Millisecond)))
		}, c.uses...)
		o.chosen = true
		p := propose([]observation{o})[0]
		if p.Fields != "value[0:8]: local" || p.Deletes != "" || p.Refresh > 0 || strings.Contains(strings.Join(p.Questions, ""), "bans") != c.asks {
			t.Errorf("%s: shared %v as %s with %q; asks %q", name, p.Shared, p.Text(), p.Fields, p.Questions)
		}
	}
}

// TestTwinOfLimits checks that an empty IPv6 map gets the rate-limit window that the IPv4 traffic
// shows, although the code shows only a timestamp.
func TestTwinOfLimits(t *testing.T) {
	uses := []code.Use{inserts, {Member: code.Member{Bytes: 8}, Does: code.StoresClock, Unit: code.Unit{By: 1}, InPlace: true}}
	six := sampledMap("clients_v6", mapwatch.Shape{KeyBytes: 16, ValueBytes: 16}, nil)
	six.samples.Uses = uses
	six.samples.Add(nil, nil, 0, time.Hour, time.Hour, &schema.Host{})
	for _, p := range propose([]observation{six.observation, counting("clients", func(now time.Duration) []byte {
		age := (now + 123456789) % time.Second
		return binary.NativeEndian.AppendUint64(binary.NativeEndian.AppendUint64(nil, uint64(now-age)), uint64(age/time.Millisecond))
	}, uses...)}) {
		if p.Fields != "value[8:12]: count since value[0:8]" {
			t.Errorf("%s: %s", p.Name, p.Fields)
		}
	}
}

// TestTwinWithoutFields checks that an empty IPv6 map that programs insert into gets a time field
// that only the IPv4 traffic shows.
func TestTwinWithoutFields(t *testing.T) {
	six := sampledMap("flows6", mapwatch.Shape{KeyBytes: 16, ValueBytes: 8}, nil)
	six.samples.Uses = []code.Use{inserts}
	six.samples.Add(nil, nil, 0, time.Hour, time.Hour, &schema.Host{})
	four := counting("flows4", func(now time.Duration) []byte { return binary.NativeEndian.AppendUint64(nil, uint64(now)) }, inserts)
	for _, p := range propose([]observation{six.observation, four}) {
		if p.Fields != "value[0:8]: time" {
			t.Errorf("%s: fields %q", p.Name, p.Fields)
		}
	}
}

// TestTwinGetsAllFields checks that an empty map gets its busy twin's time field beside the counter
// that the code shows. A possible interface gets the kind same, because the twin's values refute it.
func TestTwinGetsAllFields(t *testing.T) {
	uses := []code.Use{inserts, {Member: code.Member{At: 8, Bytes: 4}, Does: code.Escapes}, {Member: code.Member{At: 12, Bytes: 4}, Does: code.Adds}}
	six := sampledMap("flows6", mapwatch.Shape{KeyBytes: 16, ValueBytes: 16}, nil)
	six.samples.Uses = uses
	six.samples.Add(nil, nil, 0, time.Hour, time.Hour, &schema.Host{})
	four := counting("flows4", func(now time.Duration) []byte {
		return append(binary.NativeEndian.AppendUint64(nil, uint64(now)), 10, 0, 0, 5, 0, 0, 0, 0)
	}, uses...)
	const fields = "value[0:8]: time\nvalue[12:16]: local"
	if all := propose([]observation{six.observation, four}); all[0].Fields != fields+"\nvalue[8:12]: same" || all[1].Fields != fields {
		t.Errorf("fields %q and %q", all[0].Fields, all[1].Fields)
	}
}

// TestTwinWithAnotherKeyOrder checks that keeps is not copied to a twin whose key has another
// order, because a link lists the parts of a key in order.
func TestTwinWithAnotherKeyOrder(t *testing.T) {
	table := func(name, first, second string) *candidate {
		number := layout.Layout{Kind: layout.Int, Bytes: 4}
		m := sampledMap(name, mapwatch.Shape{KeyBytes: 8, ValueBytes: 8}, nil)
		m.samples.Key.Layout = layout.Layout{Kind: layout.Struct, Bytes: 8, Fields: []layout.Field{{Name: first, Layout: number}, {Name: second, Offset: 32, Layout: number}}}
		return classify(&m.observation)
	}
	for twin, want := range map[*candidate]string{table("flows6", "src", "dst"): "flows6=key.dst+key.src", table("flows6", "dst", "src"): ""} {
		busy := table("flows4", "src", "dst")
		busy.Shared = true
		busy.addLink("flows4", "key.dst+key.src")
		if twin.copyTwin(busy, []*candidate{busy, twin}); twin.Keeps != want || (len(twin.Questions) == 0) != (want != "") {
			t.Errorf("keeps is %q, want %q; the questions are %q", twin.Keeps, want, twin.Questions)
		}
	}
}
