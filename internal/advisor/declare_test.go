package advisor

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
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
)

// sampled returns a map with some elements, in which each word has the value that word returns.
func sampled(name string, m typedMap, uses []code.Use, elements uint32, word func(at int, now time.Duration) uint64) *natMap {
	s := sampledMap(name, m.shape, func(now time.Duration) (keys, values []byte, n int) {
		for i := range elements {
			keys = binary.NativeEndian.AppendUint32(keys, i*i)
			for at := range max(1, m.shape.CPUs) * m.shape.ValueBytes / 8 {
				values = binary.NativeEndian.AppendUint64(values, word(8*at%m.shape.ValueBytes, now-time.Duration(i)*1234))
			}
		}
		return keys, values, int(elements)
	})
	s.samples, _ = newSamples(m, "")
	s.samples.Uses = uses
	return s
}

func constantWord(n uint64) func(int, time.Duration) uint64 {
	return func(int, time.Duration) uint64 { return n }
}

// proposeFor samples some maps for a few seconds, and returns their proposals.
func proposeFor(maps ...*natMap) []Proposal {
	return propose(observeFor(time.Hour, 6, maps...))
}

// TestProposalsAreNotHeld checks every item that suggest could print, for idle and busy maps whose values
// need not agree with the code.
func TestProposalsAreNotHeld(t *testing.T) {
	printed := 0
	for seed := range uint64(600) {
		dice := rand.New(rand.NewPCG(seed, 1))
		m, uses := randomProgram(dice)
		kinds := dice.Perm(4)
		word := func(at int, now time.Duration) uint64 {
			return []uint64{0, uint64(now), uint64(now-59*time.Minute) / 7e6, 0x7f01020304050607}[kinds[at/8]]
		}
		busy := sampled("m4", m, uses, uint32(6*dice.IntN(2)), word)
		busy.chosen = dice.IntN(2) == 0
		for _, p := range proposeFor(busy, sampled("m6", m, uses, 0, word)) {
			if !p.Shared && (p.Unshareable || !p.Unconfirmed && len(p.Questions) == 0) {
				continue
			}
			printed++
			proofs := Prove(m, "", uses)
			if f, held := Hold(m, option.Parse(p.MapConfig), proofs); held {
				t.Errorf("seed %d: with %q, %s", seed, p.Fields, f)
			}
			isSame := func(f sample.Advised) bool { return f.Kind == schema.Same }
			withoutSame := p.MapConfig
			withoutSame.Fields = fieldsText(slices.DeleteFunc(slices.Clone(p.Advice.Fields), isSame), "\n")
			_, others := partition(proofs, func(p Proof) bool { return p.Doubt == sample.Sequence })
			if _, held := Hold(m, option.Parse(withoutSame), others); held {
				t.Errorf("seed %d: the kind same answers a proof in %q", seed, p.Fields)
			}
			if err := refusal(m, p.MapConfig); err != nil && p.Shared {
				t.Errorf("seed %d: %s with %q is refused: %v", seed, p.Text(), p.Fields, err)
			}
		}
	}
	if printed == 0 {
		t.Error("no map was proposed")
	}
}

// TestLimitsAreSummedOrAsked covers counters that programs compare.
func TestLimitsAreSummedOrAsked(t *testing.T) {
	limit := usesOf(firstWord, code.Adds, code.Reads)
	grows := func(at int, now time.Duration) uint64 { return uint64(1-at/8) * uint64(now-59*time.Minute) / 7e6 }
	for name, c := range map[string]struct {
		mapType string
		uses    []code.Use
		summed  bool
		offers  string
	}{
		"in a hash map":       {mapwatch.TypeHash, limit, true, ""},
		"in an array":         {mapwatch.TypeArray, limit, true, ""},
		"beside a backend":    {mapwatch.TypeHash, slices.Concat(limit, usesOf(secondWord, code.Sends)), true, ""},
		"in an LRU map":       {mapwatch.TypeLRUHash, limit, false, "'value.used: count up'"},
		"of each CPU":         {mapwatch.TypePerCPUHash, limit, false, "'value.used: count up', with the option 'percpu: sum'"},
		"in a trie":           {mapwatch.TypeLPMTrie, limit, false, "Divide it among the hosts"},
		"that programs reset": {mapwatch.TypeHash, slices.Concat(limit, usesOf(firstWord, code.StoresNever)), false, "'value.used: count up'"},
		"of open connections": {mapwatch.TypeHash, slices.Concat(limit, usesOf(firstWord, code.Subtracts)), false, "Divide it among the hosts"},
	} {
		for _, elements := range []uint32{0, 6} {
			m := sampled("m", mapWith(c.mapType, "used", "allowed"), c.uses, elements, grows)
			m.chosen = true
			p := proposeFor(m)[0]
			asks := slices.ContainsFunc(p.Questions, func(q string) bool {
				return strings.HasPrefix(q, "value.used is a limit") && strings.Contains(q, c.offers)
			})
			if strings.Contains(p.Fields, "value.used: count up") != c.summed || asks == c.summed {
				t.Errorf("%s, with %d elements: fields %q, questions %q", name, elements, p.Fields, p.Questions)
			}
		}
	}
}

// TestDoubtfulProofsAreWithheld checks that no map is shared with a field that may corrupt its elements.
func TestDoubtfulProofsAreWithheld(t *testing.T) {
	plain := mapWith(mapwatch.TypeHash, "a", "b")
	union := mapWith(mapwatch.TypeHash, "until", "server")
	union.value.Kind = layout.Union
	union.value.Fields[1].Offset = 0
	redirects := append(usesOf(lowerHalf, code.IsInterface), inserts)
	for name, c := range map[string]struct {
		maps []*natMap
		says string
	}{
		"values that are no interfaces": {[]*natMap{sampled("m", plain, redirects, 6, constantWord(0x0500000a))}, "'value.a: same'"},
		"a union":                       {[]*natMap{sampled("m", union, usesOf(firstWord, code.StoresClock, code.StoresOther), 0, nil)}, "when type=1"},
		"an array by interface":         {[]*natMap{sampled("m", mapWith(mapwatch.TypeArray, "a"), usesOf(wholeKey, code.StoresInterface), 0, nil)}, "'key[0:4]: same'"},
		"the twin of such values":       {[]*natMap{sampled("m4", plain, redirects, 6, constantWord(0x0500000a)), sampled("m6", plain, redirects, 0, nil)}, "'value.a: same'"},
	} {
		c.maps[0].chosen = true
		for _, p := range proposeFor(c.maps...) {
			if p.Shared || !strings.Contains(fmt.Sprint(p.Questions), c.says) {
				t.Errorf("%s: %s is shared: %v, with %q and the questions %q", name, p.Name, p.Shared, p.Fields, p.Questions)
			}
		}
	}
}

// TestLocalTimeHasOwners covers a ban whose end no field can translate. Another host has zero there,
// and its program would lift the ban on all hosts.
func TestLocalTimeHasOwners(t *testing.T) {
	unit := code.Unit{By: 1e6}
	uses := []code.Use{inserts, {Member: lowerHalf, Does: code.StoresEnd, Unit: unit}, {Member: lowerHalf, Does: code.ComparesClock, Unit: unit}}
	p := proposeFor(sampled("m", mapWith(mapwatch.TypeHash, "until").untyped(), uses, 0, nil))[0]
	if !strings.HasPrefix(p.Fields, "value[0:4]: local") || p.Deletes != option.DeletesNewest {
		t.Errorf("got %s with %q", p.Text(), p.Fields)
	}
}

// TestNoLinkToWithheldMap checks that the agent accepts the other maps if a kept one is withheld.
func TestNoLinkToWithheldMap(t *testing.T) {
	flows := flowsOf("flows", true, func(uint32) time.Duration { return time.Hour }, inserts, refreshes)
	byTime := code.Use{Member: wholeKey, Does: code.StoresClock, Unit: code.Unit{By: 1 << 30}}
	all := proposeAfter(t, time.Hour, 20, flows, constantsFor("reverse", flows, inserts, byTime))
	if p := all["flows"]; all["reverse"].Shared || p.Keeps != "" || !strings.Contains(fmt.Sprint(p.Questions), "'keeps: reverse=key[0:4]'") {
		t.Errorf("flows: %s, with the questions %q; reverse: %s", p.Text(), p.Questions, all["reverse"].Why)
	}
}
