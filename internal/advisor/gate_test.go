package advisor

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/test/hosttest"
)

func TestGates(t *testing.T) {
	type maps = []mapwatch.ProgramMap
	filter := mapwatch.ProgramMap{ID: 1, Name: "filter", Type: "bloom_filter", ValueBytes: 4}
	bans := mapwatch.ProgramMap{ID: 2, Name: "bans", Type: mapwatch.TypeHash, KeyBytes: 4}
	users := mapwatch.ProgramMap{ID: 3, Name: "users", Type: mapwatch.TypeLRUHash, KeyBytes: 4}
	nets := mapwatch.ProgramMap{ID: 4, Name: "nets", Type: mapwatch.TypeLPMTrie, KeyBytes: 8}
	settings := mapwatch.ProgramMap{ID: 5, Name: "settings", Type: mapwatch.TypeArray, KeyBytes: 4}
	next := mapwatch.ProgramMap{ID: 6, Name: "next", Type: "prog_array", KeyBytes: 4}
	asked := code.Use{Member: code.Member{Map: bans.ID, Key: true, Bytes: 4}, Does: code.Copies, From: code.Member{Map: filter.ID, Bytes: 4}}
	inert := func(m mapwatch.ProgramMap) []code.Use {
		return []code.Use{{Member: code.Member{Map: m.ID}, Does: code.Inert}}
	}
	for name, test := range map[string]struct {
		first, second maps // These are the maps of two programs.
		uses          []code.Use
		want          string // want names the lists, and marks a guess with a question mark.
	}{
		"the code decides":              {first: maps{filter, bans, users}, uses: []code.Use{asked}, want: "bans"},
		"the size of the key":           {first: maps{filter, bans, nets, settings}, want: "bans?"},
		"no key of that size":           {first: maps{filter, nets, settings}, want: "nets?"},
		"statistics":                    {first: maps{filter, bans, users}, uses: inert(users), want: "bans?"},
		"a filter that decides nothing": {first: maps{filter, bans}, uses: inert(filter)},
		"another program":               {first: maps{filter, settings}, second: maps{settings, bans}},
		"a tail call":                   {first: maps{filter, next}, second: maps{bans}, want: "bans?"},
		"two programs":                  {first: maps{filter, bans}, second: maps{filter, bans}, want: "bans?"},
	} {
		var got []string
		for _, g := range Gates([]mapwatch.Program{{Maps: test.first}, {Maps: test.second}}, test.uses) {
			if g.Guessed {
				g.List.Name += "?"
			}
			got = append(got, g.List.Name)
		}
		if strings.Join(got, " ") != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func TestSuggestNamesTheFilterOfAList(t *testing.T) {
	const pin = "/sys/fs/bpf/fw/bans"
	kernel := fake.NewKernel(nil)
	kernel.AddMap(mapwatch.Shape{Target: pin})
	kernel.AddMap(mapwatch.Shape{Target: "/elsewhere/seen", Type: "bloom_filter"})
	all, err := Suggest(t.Context(), kernel, hosttest.View(), []string{"/sys/fs/bpf/fw/"}, "", time.Millisecond)
	if err != nil {
		t.Fatal(err)
	}
	one, _, _, err := SuggestOne(t.Context(), kernel, hosttest.View(), pin, "", time.Millisecond)
	if err != nil {
		t.Fatal(err)
	}
	namesBoth := func(question string) bool {
		return strings.Contains(question, Gate{Guessed: true}.Evidence("seen", "bans"))
	}
	for _, p := range append(all, one) {
		if !slices.ContainsFunc(p.Questions, namesBoth) {
			t.Errorf("%q", p.Questions)
		}
	}
}
