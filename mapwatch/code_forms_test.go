//go:build linux

package mapwatch_test

import (
	_ "embed"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// formsWant lists for each map of testdata/forms.bpf.c the members that need a field, by its source.
//
//go:embed testdata/forms.txt
var formsWant string

// subscript matches the index or the byte range at the end of a name.
var subscript = regexp.MustCompile(`\[[0-9:]+\]`)

// provedIn returns what the programs prove about a map, in the words of testdata/forms.txt.
func provedIn(t *testing.T, h *mapwatch.Host, id uint32) (words []string) {
	t.Helper()
	m, err := h.Open(mapwatch.Target{ID: id}.String())
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	uses, err := h.Uses(t.Context(), []uint32{id})
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range advisor.Prove(m, "", sample.UsesOf(uses, id)) {
		name, _, _ := strings.Cut(p.Line, ": ")
		words = append(words, fmt.Sprintf("%s:%s", subscript.ReplaceAllString(name, ""), p.Nature))
	}
	slices.Sort(words)
	return slices.Compact(words)
}

func checkForms(t *testing.T, h *mapwatch.Host) {
	spec, err := loadForms()
	if err != nil {
		t.Fatal(err)
	}
	c, err := ebpf.NewCollection(spec)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for line := range strings.Lines(formsWant) {
		words := strings.Fields(line)
		m := c.Maps[words[0]]
		if m.Type() == ebpf.RingBuf {
			continue
		}
		want := slices.DeleteFunc(words[1:], func(word string) bool { return word == "-" })
		slices.Sort(want)
		if got := provedIn(t, h, idOfMap(t, m)); !slices.Equal(got, want) {
			t.Errorf("map %s: got %q, want %q", words[0], got, want)
		}
	}
}

// TestOrdinaryForms wants a proof for just the bytes that need a field, in forty programs.
func TestOrdinaryForms(t *testing.T) { checkForms(t, hostThatHasListed(t)) }
