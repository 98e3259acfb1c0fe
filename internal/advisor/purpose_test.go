package advisor

import (
	"encoding/binary"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// TestUndeclaredCounters checks that the message offers only fields that the map can have.
func TestUndeclaredCounters(t *testing.T) {
	const sum, own = "'value.a: count up'", "'value.a: local'"
	for name, c := range map[string]struct {
		mapType string
		options option.MapOptions
		says    string
	}{
		"hash":     {mapType: mapwatch.TypeHash, says: "For the sum of all hosts' counts, write " + sum},
		"per-CPU":  {mapwatch.TypePerCPUHash, option.MapOptions{PerCPU: option.PerCPUAny}, "with the option 'percpu: sum'"},
		"LRU":      {mapType: mapwatch.TypeLRUHash, says: "For the sum of all hosts' counts, write " + sum},
		"LPM trie": {mapType: mapwatch.TypeLPMTrie},
		"into":     {mapType: mapwatch.TypeHash, options: option.MapOptions{Into: "id:2"}},
	} {
		j := sample.Judgement{Purpose: sample.Counting, Counters: []string{"value.a", "value.b"}}
		m := mapWith(c.mapType, "a", "b")
		config := option.MapConfig{Name: "m", MapOptions: c.options}
		f, _ := NewSampler(m, 1, option.Parse(config), nil).PurposeFinding(j, config, m.shape)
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
		"only a counter":  {clientsOf("m", func(now time.Duration) []uint64 { return []uint64{packets(now)} }, inserts, useOf(0, code.Adds)), true},
		"an idle counter": {clientsOf("m", func(time.Duration) []uint64 { return []uint64{9, 0} }, inserts, useOf(0, code.Adds)), true},
		"a connection": {clientsOf("m", func(now time.Duration) []uint64 { return []uint64{uint64(now), packets(now)} },
			inserts, refreshes, useOf(8, code.Adds)), false},
	} {
		const offer = ": count up'. Or, for each host's own count"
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
			if !p.Shared || strings.Contains(strings.Join(p.Questions, "\n"), "cannot share a token bucket") != c.want {
				t.Errorf("%s: %s is shared: %v, questions %q", name, p.Name, p.Shared, p.Questions)
			}
		}
	}
}

// TestProposeBanBesideAttempts covers a counter of attempts that the code shows to go round, so that
// it is no plain counter.
func TestProposeBanBesideAttempts(t *testing.T) {
	clock := func(at int, does code.Doing) code.Use {
		return code.Use{Member: code.Member{At: at, Bytes: 8}, Does: does, Unit: code.Unit{By: 1}}
	}
	m := clientsOf("logins", func(time.Duration) []uint64 { return []uint64{3, uint64(time.Hour - 1234), 0} }, inserts,
		clock(0, code.Adds), clock(0, code.Reads), clock(0, code.GoesRound),
		clock(8, code.StoresClock), clock(8, code.ComparesClock), clock(16, code.StoresEnd), clock(16, code.ComparesClock))
	p := proposeAfter(t, time.Hour, 12, m)["logins"]
	if p.IdleTimeout != 0 || !strings.Contains(strings.Join(p.Questions, "\n"), "value[16:24] seems to be the end of a ban") {
		t.Errorf("%s, with the questions %q", p.Text(), p.Questions)
	}
}

// TestProposePurposes checks the options that follow from each purpose, and that a look-alike among
// connections keeps the options for connections. Every proposal that undoes deletes must say so.
func TestProposePurposes(t *testing.T) {
	inPlace := func(at int, does code.Doing) code.Use {
		return code.Use{Member: code.Member{At: at, Bytes: 8}, Does: does, Unit: code.Unit{By: 1}, InPlace: true}
	}
	atInsert := func(at int, does code.Doing) code.Use {
		return code.Use{Member: code.Member{At: at, Bytes: 8}, Does: does, Unit: code.Unit{By: 1}}
	}
	fixedEnd := func(time.Duration) []uint64 { return []uint64{uint64(70*time.Minute + 1234), 0} }
	movingEnd := func(now time.Duration) []uint64 { return []uint64{uint64(now + 10*time.Minute), 0} }
	quota := func(time.Duration) []uint64 { return []uint64{9, 5000} }
	bucket := func(now time.Duration) []uint64 { return []uint64{uint64(now), 99} }
	bans := []code.Use{inserts, atInsert(0, code.StoresEnd), atInsert(0, code.ComparesClock)}
	decides := []code.Use{inserts, inPlace(0, code.Adds), atInsert(0, code.Reads), atInsert(8, code.Reads)}
	spends := []code.Use{inserts, refreshes, inPlace(8, code.Subtracts), atInsert(8, code.Reads)}
	sends := atInsert(8, code.Sends)
	timesOut := code.Use{Member: code.Member{Bytes: 8}, Does: code.TimesOut, After: 10 * time.Minute}
	lru := clientsOf("m", quota, decides...)
	lru.shape.Type = mapwatch.TypeLRUHash
	for name, c := range map[string]struct {
		m      *natMap
		fields string
		undoes bool
	}{
		"timed bans":              {clientsOf("m", fixedEnd, bans...), "value[0:8]: time", false},
		"bans that are put off":   {clientsOf("banned", movingEnd, bans...), "value[0:8]: time", false},
		"leases":                  {clientsOf("m", movingEnd, append(slices.Clip(bans), timesOut)...), "value[0:8]: time", true},
		"sessions with a backend": {clientsOf("m", fixedEnd, append(slices.Clip(bans), sends, timesOut)...), "value[0:8]: time", true},
		"a quota":                 {clientsOf("m", quota, decides...), "value[0:8]: count up", false},
		"a quota in an LRU map":   {lru, "value[0:8]: local", false},
		"a counter of a session":  {clientsOf("m", quota, append(slices.Clip(decides), sends)...), "value[0:8]: count up", false},
		"token buckets":           {clientsOf("rate_limit", bucket, spends...), "value[8:16]: local confirmed\nvalue[0:8]: local confirmed", false},
		"what may be tokens":      {clientsOf("m", bucket, spends...), "value[0:8]: time\nvalue[8:16]: local", false},
	} {
		p := proposeAfter(t, time.Hour, 12, c.m)[c.m.shape.Name]
		undoes := p.Deletes != "" || p.IdleTimeout > 0
		if p.Fields != c.fields || undoes != c.undoes || strings.Contains(strings.Join(p.Questions, "\n"), "'mapgossip delete'") != undoes {
			t.Errorf("%s: %s, with the questions %q", name, p.Text(), p.Questions)
		}
	}
}

// TestProposeQuotaThatCountsDown checks that a counter which programs lower is offered no sum. With
// "count up", each subtraction would be a reset, and with "count", two refills would add up.
func TestProposeQuotaThatCountsDown(t *testing.T) {
	left := func(time.Duration) []uint64 { return []uint64{9000} }
	p := proposeAfter(t, time.Hour, 12, clientsOf("quota", left, usesOf(firstWord, code.Subtracts, code.Reads)...))["quota"]
	if text := p.Fields + strings.Join(p.Questions, "\n"); !strings.Contains(text, ": local'") || strings.Contains(text, ": count") {
		t.Errorf("fields %q, questions %q", p.Fields, p.Questions)
	}
}
