package advisor

import (
	"encoding/binary"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/code"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
)

// TestUndeclaredCounters checks that the message offers only fields that the map can have.
func TestUndeclaredCounters(t *testing.T) {
	const sum, own = "'value.a: count up'", "'value.a: local'"
	for name, c := range map[string]struct {
		mapType string
		options option.MapOptions
		says    string
	}{
		"hash":     {mapType: mapwatch.TypeHash, says: sum + " for the cluster's sum"},
		"per-CPU":  {mapwatch.TypePerCPUHash, option.MapOptions{PerCPU: option.PerCPUAny}, sum + " and 'percpu: sum'"},
		"LRU":      {mapType: mapwatch.TypeLRUHash, says: sum + " for the cluster's sum"},
		"LPM trie": {mapType: mapwatch.TypeLPMTrie},
		"into":     {mapType: mapwatch.TypeHash, options: option.MapOptions{Into: "id:2"}},
	} {
		f := UndeclaredCounters(option.MapConfig{Name: "m", MapOptions: c.options}, mapwatch.Shape{Type: c.mapType}, []string{"value.a", "value.b"})
		if text := f.String(); f.Severity != 0 || !strings.HasPrefix(text, "map m: value.a and value.b seem") ||
			!strings.Contains(text, own) || !strings.Contains(text, c.says) || strings.Contains(text, sum) != (c.says != "") {
			t.Errorf("%s: %+v", name, f)
		}
	}
}

// clientsOf returns a map with six clients, whose values consist of the given words.
func clientsOf(name string, words func(now time.Duration) []uint64, uses ...code.Use) *natMap {
	m := sampledMap(name, mapwatch.Shape{KeyBytes: 4, ValueBytes: 8 * len(words(time.Hour))}, func(now time.Duration) (keys, values []byte, n int) {
		for i := range uint32(6) {
			keys = binary.BigEndian.AppendUint32(keys, 0x0a010102+i)
			values, _ = binary.Append(values, binary.NativeEndian, words(now-time.Duration(i)*1234))
		}
		return keys, values, 6
	})
	m.samples.Uses = uses
	return m
}

// TestProposeCounters checks that a proposal offers "count up" for each counter: in a question where
// the counter is the purpose of the map, and otherwise in a comment.
func TestProposeCounters(t *testing.T) {
	packets := func(now time.Duration) uint64 { return uint64(now-time.Hour+time.Second) / 7e6 }
	for name, c := range map[string]struct {
		m        *natMap
		question bool
	}{
		"only a counter": {clientsOf("m", func(now time.Duration) []uint64 { return []uint64{packets(now)} }, inserts, useOf(0, code.Adds)), true},
		"an idle quota":  {clientsOf("m", func(time.Duration) []uint64 { return []uint64{9, 5000} }, inserts, useOf(0, code.Adds), useOf(0, code.Reads)), true},
		"a connection": {clientsOf("m", func(now time.Duration) []uint64 { return []uint64{uint64(now), packets(now)} },
			inserts, refreshes, useOf(8, code.Adds)), false},
	} {
		const offer = ": count up' for the cluster's sum"
		p := proposeAfter(t, time.Hour, 12, c.m)["m"]
		if strings.Contains(strings.Join(p.Questions, "\n"), offer) != c.question || strings.Contains(p.Because["fields"], offer) == c.question {
			t.Errorf("%s: fields %q, because %q, questions %q", name, p.Fields, p.Because["fields"], p.Questions)
		}
	}
}

// TestProposeBuckets covers token buckets of clients that stay below their limit, so that the
// samples never show the tokens change. The empty twin of such a map gets the question, too.
func TestProposeBuckets(t *testing.T) {
	word := layout.Layout{Kind: layout.Int, Type: "__u64", Bytes: 8}
	typed := layout.Layout{Kind: layout.Struct, Type: "struct limit", Bytes: 16, Fields: []layout.Field{{Name: "last", Layout: word}, {Name: "tokens", Offset: 64, Layout: word}}}
	spends := []code.Use{inserts, refreshes, useOf(8, code.Subtracts), useOf(8, code.Reads)}
	refills := code.Use{Member: code.Member{At: 8, Bytes: 8}, Does: code.StoresOther, InPlace: true}
	for name, c := range map[string]struct {
		layout layout.Layout
		uses   []code.Use
		want   bool
	}{
		"by name":             {layout: typed, want: true},
		"by code":             {uses: append(slices.Clip(spends), refills, useOf(8, code.Adds)), want: true},
		"made of the clock":   {uses: append(slices.Clip(spends), refills, useOf(8, code.StoresUnknown)), want: true},
		"refilled by daemons": {uses: spends, want: true},
		"one merged store":    {uses: []code.Use{inserts, refreshes, refills, useOf(8, code.Reads)}, want: true},
		"replaced elements":   {uses: []code.Use{inserts, useOf(0, code.StoresClock), useOf(8, code.StoresOther), useOf(8, code.Reads)}, want: true},
		"a backend":           {uses: []code.Use{inserts, refreshes, refills, useOf(8, code.Reads), useOf(8, code.Sends)}},
		"a constant verdict":  {uses: []code.Use{inserts, refreshes, useOf(8, code.StoresOther), useOf(8, code.Reads)}},
		"a reference count":   {uses: append(slices.Clip(spends), useOf(8, code.Adds))},
	} {
		busy := clientsOf("limits4", func(now time.Duration) []uint64 { return []uint64{uint64(now), 99} }, c.uses...)
		twin := sampledMap("limits6", busy.shape, func(time.Duration) (_, _ []byte, _ int) { return nil, nil, 0 })
		busy.samples.Value.Layout, twin.samples.Value.Layout = c.layout, c.layout
		for _, p := range proposeAfter(t, time.Hour, 12, busy, twin) {
			if !p.Shared || slices.ContainsFunc(p.Questions, sample.IsAboutBucket) != c.want {
				t.Errorf("%s: %s is shared: %v, questions %q", name, p.Name, p.Shared, p.Questions)
			}
		}
	}
}
