package advisor

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/test/hosttest"
)

func holdOf(m typedMap, c option.MapConfig, uses []code.Use) hold {
	w, _ := newSamples(m, "")
	return newHold(w, m.shape, option.Parse(c), Prove(m, "", uses))
}

// with returns a configuration with the lines of a choice.
func (c choice) with(config option.MapConfig) option.MapConfig {
	for _, f := range c.fields {
		config.Fields += f.Name + ": " + f.String() + "\n"
	}
	config.PerCPU = cmp.Or(c.percpu, config.PerCPU)
	config.Deletes = cmp.Or(c.deletes, config.Deletes)
	return config
}

// refusal returns why an agent would not replicate a map with this configuration, or nil.
func refusal(m typedMap, c option.MapConfig) error {
	if faults := option.Faults(c); len(faults) > 0 {
		return faults[0].Err
	}
	kernel := fake.NewKernel(nil)
	m.shape.Target = c.Target
	kernel.AddMap(m.shape).SetLayouts(m.Layouts())
	opened, err := (&hostmap.Opener{Kernel: kernel, View: hosttest.View()}).Open(option.Parse(c))
	if err == nil {
		opened.Close()
	}
	return err
}

// wantWaysOut checks that each combination of one choice for each decision ends the hold, and is
// accepted.
func wantWaysOut(t *testing.T, name string, m typedMap, c option.MapConfig, uses []code.Use) {
	t.Helper()
	combinations := []option.MapConfig{c}
	for _, d := range holdOf(m, c, uses).decisions() {
		if !slices.ContainsFunc(d[len(d)-1].fields, func(f schema.Field) bool { return f.Kind == schema.Same }) {
			t.Errorf("%s: the last choice is %s, without the kind same", name, d[len(d)-1].lines())
		}
		var longer []option.MapConfig
		for _, choice := range d {
			if strings.Contains(choice.lines(), ": count'") {
				t.Errorf("%s: a choice has a plain count: %s", name, choice.lines())
			}
			for _, c := range combinations {
				longer = append(longer, choice.with(c))
			}
		}
		combinations = longer
	}
	for _, c := range combinations {
		if f, held := Hold(m, option.Parse(c), Prove(m, "", uses)); held {
			t.Errorf("%s: with %q, %s", name, c.Fields, f)
		}
		if err := refusal(m, c); err != nil {
			t.Errorf("%s: %s with %q is refused: %v", name, c.Text(), c.Fields, err)
		}
	}
}

// configOf returns the least configuration of a map.
func configOf(m typedMap, options option.MapOptions) option.MapConfig {
	if m.shape.IsPerCPU() {
		options.PerCPU = cmp.Or(options.PerCPU, option.PerCPUAny)
	}
	return option.MapConfig{Name: "m", Target: "/sys/fs/bpf/m", MapOptions: options}
}

func TestChoices(t *testing.T) {
	const (
		hash = mapwatch.TypeHash
		sum  = "'value.n: count up' | "
		own  = "'value.n: local' | 'value.n: same'"
		// The choices of a window, apart from the sum.
		ownWindow = "'value.n: local' and 'value.t: local confirmed' | 'value.t: time' and 'value.n: local' | 'value.t: time' and 'value.n: same'"
	)
	counts := usesOf(firstWord, code.Adds)
	falls := usesOf(firstWord, code.Adds, code.Subtracts)
	starts := usesOf(secondWord, code.StoresClock, code.ComparesClock)
	window := slices.Concat(usesOf(firstWord, code.Adds, code.StoresNever, code.Reads), starts)
	bucket := slices.Concat(usesOf(firstWord, code.StoresOther, code.Reads), starts)
	flags := []code.Use{{Member: firstWord, Does: code.Adds, InPlace: true, FlagBits: 6}, {Member: firstWord, Does: code.Reads}}
	milliseconds := []code.Use{{Member: lowerHalf, Does: code.ComparesClock, Unit: code.Unit{By: 1e6}}}
	rivals := []code.Use{{Member: firstWord, Does: code.MayBeMoment, Unit: code.Unit{By: 1}, From: secondWord}, {Member: secondWord, Does: code.MayBeMoment, Unit: code.Unit{By: 1}, From: firstWord}}
	of := func(mapType string) typedMap { return mapWith(mapType, "n", "t") }
	large := of(mapwatch.TypeArray)
	large.shape.ValueBytes = 2 * mapwatch.InPlaceLimit
	large.value.Bytes = large.shape.ValueBytes
	union := of(hash)
	union.value.Kind = layout.Union
	union.value.Fields = []layout.Field{union.value.Fields[0], {Name: "other", Layout: union.value.Fields[0].Layout}}
	for name, c := range map[string]struct {
		m       typedMap
		options option.MapOptions
		uses    []code.Use
		want    string // want has the lines of each choice.
	}{
		"a counter":              {m: of(hash), uses: counts, want: sum + own},
		"without types":          {m: of(hash).untyped(), uses: counts, want: "'value[0:8]: count up' | 'value[0:8]: local' | 'value[0:8]: same'"},
		"in an LRU map":          {m: of(mapwatch.TypeLRUHash), uses: counts, want: sum + own},
		"in an array":            {m: of(mapwatch.TypeArray), uses: counts, want: sum + own},
		"in large variables":     {m: large, uses: counts, want: own},
		"in a trie":              {m: of(mapwatch.TypeLPMTrie), uses: counts, want: own},
		"in a union":             {m: union, uses: counts, want: "'value[0:8]: local' | 'value[0:8]: same'"},
		"above flags":            {m: of(hash), uses: flags, want: "'value.n: local bits 6-63' | 'value.n: same'"},
		"in a part of a map":     {of(hash), option.MapOptions{Only: "key[0:1]=1"}, counts, own},
		"of each CPU":            {m: of(mapwatch.TypePerCPUHash), uses: counts, want: "'value.n: count up', with the option 'percpu: sum' | " + own},
		"of each CPU, with sum":  {of(mapwatch.TypePerCPUArray), option.MapOptions{PerCPU: option.PerCPUSum}, counts, sum + "'value.n: local', with the option 'percpu: any' | 'value.n: same', with the option 'percpu: any'"},
		"that falls":             {m: of(hash), uses: falls, want: own},
		"that falls in LRU maps": {m: of(mapwatch.TypeLRUHash), uses: falls, want: own},
		"beside a time":          {m: of(hash), uses: slices.Concat(counts, starts), want: "'value.t: time' | 'value.t: same'; " + sum + own},
		"a window":               {m: of(hash), uses: window, want: "'value.n: count since t' | " + ownWindow},
		"a window in a trie":     {m: of(mapwatch.TypeLPMTrie), uses: window, want: ownWindow},
		"a window without types": {m: of(hash).untyped(), uses: window, want: "'value[0:8]: count since value[8:16]' | " +
			"'value[0:8]: local' and 'value[8:16]: local confirmed' | 'value[8:16]: time' and 'value[0:8]: local' | 'value[8:16]: time' and 'value[0:8]: same'"},
		"a token bucket":           {m: of(hash), uses: bucket, want: "'value.n: local confirmed' and 'value.t: local confirmed' | 'value.t: time' | 'value.t: same'"},
		"a time that wraps":        {m: of(hash).untyped(), uses: append(milliseconds, inserts), want: "'value[0:4]: local confirmed', with the option 'deletes: newest' | 'value[0:4]: same'"},
		"and only a daemon writes": {m: of(hash).untyped(), uses: milliseconds, want: "'value[0:4]: same'"},
		"a sequence number":        {m: of(hash), uses: usesOf(firstWord, code.Adds, code.Sends), want: "'value.n: local confirmed' | 'value.n: same'"},
		"a start and a duration": {m: mapWith(hash, "lasts", "since"), uses: rivals,
			want: "'value.lasts: same' and 'value.since: time' | 'value.since: same' and 'value.lasts: time' | 'value.lasts: same' and 'value.since: same'"},
		"an array without types": {m: of(hash).untyped(), uses: []code.Use{{Member: firstWord, Does: code.Subtracts, Stride: 8}},
			want: "'value[0:8]: local' and 'value[8:16]: local' | 'value[0:8]: same' and 'value[8:16]: same'"},
		"an interface":            {m: of(hash), uses: usesOf(lowerHalf, code.IsInterface), want: "'value.n: interface' | 'value.n: same'"},
		"an interface in the key": {m: of(hash), uses: usesOf(wholeKey, code.StoresInterface), want: "'key[0:4]: interface' | 'key[0:4]: same'"},
		"an array by interface":   {m: of(mapwatch.TypeArray), uses: usesOf(wholeKey, code.StoresInterface), want: "'key[0:4]: same'"},
		"a time in the key":       {m: of(hash), uses: []code.Use{{Member: wholeKey, Does: code.StoresClock, Unit: code.Unit{By: 1e9}}}, want: "'key[0:4]: same'"},
	} {
		config := configOf(c.m, c.options)
		var decisions []string
		for _, d := range holdOf(c.m, config, c.uses).decisions() {
			var choices []string
			for _, choice := range d {
				choices = append(choices, choice.lines())
			}
			decisions = append(decisions, strings.Join(choices, " | "))
		}
		if got := strings.Join(decisions, "; "); got != c.want {
			t.Errorf("%s: got\n%s\nwant\n%s", name, got, c.want)
		}
		wantWaysOut(t, name, c.m, config, c.uses)
	}
}

func TestSentences(t *testing.T) {
	m := mapWith(mapwatch.TypeHash, "hits", "until")
	f, _ := Hold(m, option.Parse(configOf(m, option.MapOptions{})), Prove(m, "", slices.Concat(usesOf(firstWord, code.Adds), usesOf(secondWord, code.ComparesClock))))
	const want = "map m is held back, because its programs keep this host's uptime in value.until, and count in value.hits: " +
		"add lines to its fields on all hosts, and reload. For the same moment on each host's clock, write 'value.until: time'. " +
		"Or, if nothing depends on that moment, write 'value.until: same'. " +
		"For the sum of all hosts' counts, write 'value.hits: count up'. Or, for each host's own count, write 'value.hits: local'. " +
		"Or, if only one host at a time counts, write 'value.hits: same'. A map that its owner clears, as after each report, cannot be summed"
	if f.String() != want {
		t.Errorf("got\n%s\nwant\n%s", f, want)
	}
}

// TestWindowWithDeclaredStart covers a user who has declared only the time. The sum of a plain counter
// would be wrong for the window.
func TestWindowWithDeclaredStart(t *testing.T) {
	m := mapWith(mapwatch.TypeHash, "n", "t")
	config := option.Parse(configOf(m, option.MapOptions{Fields: "value.t: time"}))
	starts := usesOf(secondWord, code.StoresClock, code.ComparesClock)
	f, _ := Hold(m, config, Prove(m, "", slices.Concat(usesOf(firstWord, code.Adds, code.StoresNever, code.Reads), starts)))
	if !strings.Contains(f.Remedy, "First remove the line for value.t. ") || !strings.Contains(f.Remedy, "'value.n: count since t'") || strings.Contains(f.Remedy, "count up") {
		t.Errorf("of a window: %s", f)
	}
	if f, _ = Hold(m, config, Prove(m, "", slices.Concat(usesOf(firstWord, code.Adds), starts))); strings.Contains(f.Remedy, "value.t") {
		t.Errorf("of a statistic: %s", f)
	}
}

// TestMoreCountersThanSums checks that the limit is among the counters that get a sum.
func TestMoreCountersThanSums(t *testing.T) {
	var names []string
	var uses []code.Use
	for i := range mapwatch.CountersLimit + 2 {
		names = append(names, fmt.Sprint("n", i))
		uses = append(uses, usesOf(code.Member{At: 8 * i, Bytes: 8}, code.Adds)...)
	}
	uses = append(uses, usesOf(uses[len(uses)-1].Member, code.Reads)...)
	m := mapWith(mapwatch.TypeArray, names...)
	config := configOf(m, option.MapOptions{})
	lines := holdOf(m, config, uses).decisions()[0][0].lines()
	if strings.Count(lines, "count up") != mapwatch.CountersLimit || !strings.HasSuffix(lines, "count up'") {
		t.Errorf("the sum has the lines %s", lines)
	}
	wantWaysOut(t, "many counters", m, config, uses)
}

// randomProgram returns a map of any type, and uses of its bytes that need not make sense together.
func randomProgram(dice *rand.Rand) (m typedMap, uses []code.Use) {
	types := []string{mapwatch.TypeHash, mapwatch.TypeLRUHash, mapwatch.TypeArray, mapwatch.TypeLPMTrie,
		mapwatch.TypePerCPUHash, mapwatch.TypeLRUPerCPUHash, mapwatch.TypePerCPUArray}
	m = mapWith(types[dice.IntN(len(types))], "a", "tokens", "banned_until", "d")
	if dice.IntN(3) == 0 {
		m = m.untyped()
	}
	patterns := [][]code.Doing{{code.StoresClock}, {code.StoresClock, code.ComparesClock, code.Reads}, {code.StoresEnd, code.StoresOther},
		{code.ComparesClock}, {code.IsInterface}, {code.StoresInterface, code.StoresOther}, {code.Adds}, {code.Adds, code.Reads},
		{code.Adds, code.Reads, code.StoresNever}, {code.Subtracts, code.Reads}, {code.StoresOther, code.Reads}, {code.Sends}, {code.StoresScaledClock}}
	for range 1 + dice.IntN(4) {
		member := code.Member{At: 8 * dice.IntN(4), Bytes: 4 << dice.IntN(2)}
		if dice.IntN(12) == 0 {
			member = wholeKey
		}
		unit := code.Unit{By: []uint64{1, 1, 1e6, 1e9, 1 << 20}[dice.IntN(5)]}
		for _, u := range usesOf(member, patterns[dice.IntN(len(patterns))]...) {
			u.Unit = unit
			uses = append(uses, u)
		}
	}
	if dice.IntN(2) == 0 {
		uses = append(uses, code.Use{Member: wholeKey, Does: code.Inserts})
	}
	return m, uses
}

func TestEveryHoldHasWaysOut(t *testing.T) {
	held := make(map[sample.Nature]bool)
	for seed := range uint64(1000) {
		m, uses := randomProgram(rand.New(rand.NewPCG(seed, 0)))
		wantWaysOut(t, fmt.Sprint("seed ", seed), m, configOf(m, option.MapOptions{}), uses)
		for _, p := range Prove(m, "", uses) {
			held[p.Nature] = true
		}
	}
	if len(held) != 3 {
		t.Errorf("the programs proved only %v", held)
	}
}
