package advisor

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// typedMap is a TypedMap without a kernel.
type typedMap struct {
	shape mapwatch.Shape
	value layout.Layout
}

func (m typedMap) Shape() mapwatch.Shape               { return m.shape }
func (m typedMap) Layouts() (key, value layout.Layout) { return key, m.value }

// mapWith returns a map whose keys are addresses, and whose values have members of 8 bytes.
func mapWith(mapType string, members ...string) typedMap {
	m := typedMap{shape: mapwatch.Shape{Type: mapType, KeyBytes: 4, ValueBytes: 8 * len(members)}}
	if m.shape.IsPerCPU() {
		m.shape.CPUs = 2
	}
	m.value = layout.Layout{Kind: layout.Struct, Bytes: m.shape.ValueBytes}
	for i, name := range members {
		m.value.Fields = append(m.value.Fields, layout.Field{Name: name, Offset: 64 * i, Layout: layout.Layout{Kind: layout.Int, Bytes: 8}})
	}
	return m
}

func (m typedMap) untyped() typedMap { return typedMap{shape: m.shape} }

// usesOf returns uses of some bytes in existing elements.
func usesOf(m code.Member, all ...code.Doing) (uses []code.Use) {
	for _, does := range all {
		uses = append(uses, code.Use{Member: m, Does: does, Unit: code.Unit{By: 1}, InPlace: does.Writes()})
	}
	return uses
}

// The first two members of mapWith, the lower half of the first, and the key.
var (
	firstWord  = code.Member{Bytes: 8}
	secondWord = code.Member{At: 8, Bytes: 8}
	lowerHalf  = code.Member{Bytes: 4}
	wholeKey   = code.Member{Key: true, Bytes: 4}
)

func TestProve(t *testing.T) {
	changed := func(uses []code.Use, change func(*code.Use)) []code.Use {
		change(&uses[len(uses)-1])
		return uses
	}
	inUnit := func(by uint64, uses []code.Use) []code.Use {
		return changed(uses, func(u *code.Use) { u.Unit.By = by })
	}
	shifted := func(uses []code.Use) []code.Use { return changed(uses, func(u *code.Use) { u.Shifted = true }) }
	roundFrom := func(first uint16) []code.Use {
		return changed(usesOf(firstWord, code.Adds, code.GoesRound), func(u *code.Use) { u.First = first })
	}
	whole := code.Member{Bytes: 16}
	for name, c := range map[string]struct {
		uses []code.Use
		want string
	}{
		"the clock":                   {usesOf(firstWord, code.StoresClock), "value.a: time"},
		"an end that a tool writes":   {usesOf(secondWord, code.ComparesClock), "value.b: time"},
		"seconds in a longer word":    {inUnit(1e9, usesOf(lowerHalf, code.StoresClock)), "value.a: time s"},
		"a unit without a name":       {inUnit(1<<20, usesOf(firstWord, code.StoresClock)), "value.a: local"},
		"two units":                   {inUnit(1e9, usesOf(firstWord, code.StoresClock, code.StoresEnd)), "value.a: local"},
		"a time that grows":           {usesOf(firstWord, code.Adds, code.ComparesClock), "value.a: time"},
		"an end by a setting":         {shifted(usesOf(firstWord, code.ComparesClock, code.StoresEnd)), "value.a: time"},
		"an interface":                {usesOf(lowerHalf, code.IsInterface), "value.a: interface"},
		"an interface in the key":     {usesOf(wholeKey, code.StoresInterface), "key[0:4]: interface"},
		"a counter":                   {usesOf(firstWord, code.Adds), "value.a: count up"},
		"a counter that falls":        {usesOf(firstWord, code.Adds, code.Subtracts), "value.a: count"},
		"the counter of a window":     {roundFrom(1), "value.a: count up"},
		"a counter above flags":       {changed(usesOf(firstWord, code.Reads, code.Adds), func(u *code.Use) { u.FlagBits = 6 }), "value.a: local bits 6-63"},
		"a duration":                  {usesOf(firstWord, code.IsDuration, code.ComparesClock), "value.a: time or duration"},
		"a timeout that grows":        {usesOf(firstWord, code.IsDuration, code.Adds), "value.a: count up"},
		"the time of day":             {slices.Concat(shifted(usesOf(firstWord, code.StoresEnd)), shifted(usesOf(firstWord, code.ComparesClock))), "value.a: time or time of day"},
		"a seed":                      {usesOf(lowerHalf, code.StoresClock, code.Reads), "value.a: time or identifier"},
		"an identifier":               {usesOf(firstWord, code.StoresClock, code.Sends), "value.a: time or identifier"},
		"a sequence number":           {usesOf(firstWord, code.Adds, code.Sends), "value.a: count up or sequence"},
		"a port counter":              {roundFrom(1024), "value.a: count up or sequence"},
		"a subscriber's port counter": {usesOf(firstWord, code.Adds, code.GoesBetween), "value.a: count up or sequence"},
		"a counter for keys":          {usesOf(firstWord, code.Adds, code.MakesKeys), "value.a: count up or sequence"},
		"a step of two bytes":         {usesOf(code.Member{Bytes: 2}, code.Adds), "value.a: count up"},

		"names alone":                {usesOf(firstWord, code.StoresOther, code.Reads), ""},
		"a time of day by both uses": {append(shifted(usesOf(firstWord, code.StoresEnd)), usesOf(firstWord, code.KeepsShift)...), ""},
		"hints":                      {usesOf(firstWord, code.MayBeTime, code.StoresUnknown, code.Escapes), ""},
		"offsets that are not known": {usesOf(whole, code.ComparesClock, code.IsInterface, code.Adds), ""},
		"one of two interfaces":      {usesOf(firstWord, code.IsInterface), ""},
		"bytes behind the value":     {usesOf(code.Member{At: 16, Bytes: 8}, code.StoresClock), ""},
	} {
		var lines []string
		proofs := Prove(mapWith(mapwatch.TypeHash, "a", "b"), "", c.uses)
		for _, p := range proofs {
			lines = append(lines, strings.TrimSuffix(p.Line+" or "+string(p.Doubt), " or "))
		}
		if got := strings.Join(lines, ", "); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
		for _, other := range []typedMap{mapWith(mapwatch.TypeHash, "expires", "ifindex"), mapWith(mapwatch.TypeHash, "a", "b").untyped()} {
			if got := Prove(other, "", c.uses); len(got) != len(proofs) {
				t.Errorf("%s: the names have an influence: %+v", name, got)
			}
		}
	}
}

// TestHoldEnds checks which configurations answer a proof.
func TestHoldEnds(t *testing.T) {
	m := mapWith(mapwatch.TypeHash, "until", "reason")
	proofs := Prove(m, "", usesOf(firstWord, code.ComparesClock))
	for options, want := range map[option.MapOptions]bool{
		{}:                                          true,
		{Fields: "value.reason: same"}:              true,
		{Fields: "key: same"}:                       true,
		{Fields: "value.until: time"}:               false,
		{Fields: "value[0:8]: local"}:               false,
		{Fields: "value.until: same"}:               false,
		{Fields: "value: same"}:                     false,
		{Fields: "value.until: time when reason=1"}: false,
		{Fields: "value.reason: count since until"}: false,
		{Profile: "xdp-filter"}:                     false,
	} {
		f, held := Hold(m, option.Parse(option.MapConfig{Name: "bans", MapOptions: options}), proofs)
		if held != want || held && !regexp.MustCompile(`^map bans is held back.*'value.until: time'.*'value.until: same'$`).MatchString(f.String()) {
			t.Errorf("with %q%s, held is %v: %s", options.Fields, options.Profile, held, f)
		}
	}
}

// TestSavedProofs checks that a proof survives the state directory, also if the next run has no types or
// does not know the line.
func TestSavedProofs(t *testing.T) {
	m := mapWith(mapwatch.TypeHash, "tokens", "refilled")
	proofs := Prove(m, "", append(usesOf(secondWord, code.StoresClock, code.ComparesClock), inserts))
	text, err := json.Marshal(proofs)
	const want = `[{"at":8,"bytes":8,"nature":"time","line":"value.refilled: time","decides":true,"starts":true,"tokens":"value.tokens"}]`
	if err != nil || string(text) != want {
		t.Fatalf("got %s, %v", text, err)
	}
	var saved []Proof
	if err := json.Unmarshal(text, &saved); err != nil || !slices.Equal(saved, proofs) {
		t.Fatalf("got %+v, %v", saved, err)
	}
	if f, _ := Hold(m.untyped(), option.Parsed{}, saved); !strings.Contains(f.Remedy, "'value[8:16]: time'") {
		t.Errorf("without types: %s", f)
	}
	saved[0].Line = "value.refilled: time in moons"
	if f, _ := Hold(m, option.Parsed{}, saved); !strings.Contains(f.Remedy, "'value[8:16]: local confirmed'") {
		t.Errorf("with a line of a later release: %s", f)
	}
}

func TestMergeProofs(t *testing.T) {
	older := []Proof{{Bytes: 8, Line: "replaced"}, {At: 8, Bytes: 8, Line: "kept"}, {Key: true, Bytes: 4, Line: "of the key"}}
	newer := []Proof{{At: 4, Bytes: 4, Line: "new"}}
	if got, want := MergeProofs(older, newer), slices.Concat(newer, older[1:]); !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
