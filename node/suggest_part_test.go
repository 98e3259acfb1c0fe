package node

import (
	"encoding/binary"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/code"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
	"github.com/mapgossip/mapgossip/node/schema"
)

// TestSuggestPart: of a large map, only a part is compared with the others, and suggest says so.
func TestSuggestPart(t *testing.T) {
	for elements, says := range map[int]bool{schema.MostRead / 2: false, 4 * schema.MostRead: true} {
		kernel := fake.NewKernel(nil)
		m := kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/nat/flows", ValueBytes: 16})
		m.SetUses(code.Use{Member: code.Member{At: 8, Bytes: 8}, Does: code.StoresClock, Unit: code.Unit{By: 1}, InPlace: true})
		kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/nat/other"})
		for i := range uint64(elements) {
			if err := m.Write(binary.NativeEndian.AppendUint64(nil, i), make([]byte, 16), 0); err != nil {
				t.Fatal(err)
			}
		}
		all, err := Suggest(t.Context(), kernel, []string{"/sys/fs/bpf/nat/"}, "", time.Millisecond)
		if err != nil {
			t.Fatal(err)
		}
		if questions := strings.Join(all[0].Questions, "\n"); strings.Contains(questions, "only its first 512 elements") != says {
			t.Errorf("%d elements: %s", elements, questions)
		}
	}
}

// TestTwinOfGlobals: the global variables of two programs have other places, also if their names differ in the version of
// IP only.
func TestTwinOfGlobals(t *testing.T) {
	shape := mapwatch.Shape{KeyBytes: 4, ValueBytes: 28, Type: mapwatch.TypeArray}
	four, six := studiedMap("nat4.bss", shape, nil), studiedMap("nat6.bss", shape, nil)
	four.Globals, six.Globals = true, true
	of, p := four.propose(), six.propose()
	of.Shared, of.Fields = true, "value[0:16]: local"
	if p.twin(&of, &six.seen, &four.seen, nil); p.Shared {
		t.Errorf("%s is shared with fields %s: %s", p.Name, p.Fields, p.Why)
	}
}

// TestTwinByStruct: an empty map with values of the same struct gets the fields of the busy one. It does not get keeps, which
// would lead into the wrong table. A map for sockets, or one that could not be read, is no twin.
func TestTwinByStruct(t *testing.T) {
	member := func(name string) layout.Layout {
		return layout.Layout{Kind: layout.Struct, Type: "struct " + name, Bytes: 8, Fields: []layout.Field{{Name: name, Layout: layout.Layout{Kind: layout.Int, Bytes: 8}}}}
	}
	table := func(name, key string) *seen {
		m := studiedMap(name, mapwatch.Shape{KeyBytes: 8, ValueBytes: 8}, nil)
		m.Key.Layout, m.Value.Layout = member(key), member("last_seen")
		return &m.seen
	}
	busy, unread := table("flows4", "flow"), table("unread", "flow")
	unread.err = mapwatch.ErrGone
	of := Proposal{Shared: true, MapConfig: MapConfig{Name: "flows4", MapOptions: MapOptions{Fields: "value.last_seen: time", Keeps: "reverse4=key.flow"}}}
	all := []Proposal{of, {MapConfig: MapConfig{Name: "reverse4"}}, {MapConfig: MapConfig{Name: "reverse6"}}}
	for _, c := range []struct {
		*seen
		fields, keeps string
	}{
		{table("flows6", "flow"), of.Fields, "reverse6=key.flow"},
		{table("fragments", "flow"), of.Fields, ""},
		{table("sockets", "cookie"), "", ""},
		{unread, "", ""},
	} {
		p := c.propose()
		if p.twin(&of, c.seen, busy, all); p.Shared != (c.fields != "") || p.Fields != c.fields || p.Keeps != c.keeps {
			t.Errorf("%s: shared %v, fields %q, keeps %q", p.Name, p.Shared, p.Fields, p.Keeps)
		}
	}
}

// TestProposeTypes: the agent refuses the option types for a map that names no member.
func TestProposeTypes(t *testing.T) {
	m := studiedMap("bans", mapwatch.Shape{KeyBytes: 8, ValueBytes: 16}, nil)
	m.types, m.Uses = "nat.o", []code.Use{inserts}
	if p := propose([]seen{m.seen})[0]; !p.Shared || len(p.faults()) > 0 {
		t.Errorf("shared %v: %v", p.Shared, p.faults())
	}
}
