package test

import (
	"cmp"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/upgrade"
)

// newExports are the names that programs can reach besides those of testdata/api.txt. The next
// release freezes each of them, even a method of an internal type that an offered signature leads to.
var newExports = []string{"api.Config.Insecure", "node.Config.CapturePinsOptional", "node.Config.Insecure", "node.LoadOptions.Delete", "option.MapOptions.Convert", "option.MapOptions.Loader", "status.FirstRead.Guessed", "status.FirstRead.GuessedExample", "status.MapStatus.Lateness", "status.MapStatus.ProgramGone"}

// TestExports: programs can reach and import only the released names and newExports.
func TestExports(t *testing.T) {
	text, err := os.ReadFile("testdata/api.txt")
	if err != nil {
		t.Fatal(err)
	}
	files := read(t, func(path string) bool { return strings.HasSuffix(path, ".go") })
	added := addedNames(slices.Collect(strings.Lines(string(text))), newChecker(t, files).api())

	releases := upgrade.Releases()
	released := packages(t, tree(t, releases[len(releases)-1]))
	for _, name := range packages(t, files) {
		if !slices.Contains(released, name) && !slices.Contains(added, name) {
			added = append(added, name)
		}
	}
	for _, name := range added {
		if !slices.Contains(newExports, name) {
			t.Errorf("the next release would freeze %q: put it out of programs' reach, or add it to newExports if users need it", name)
		}
	}
	for _, name := range newExports {
		if !slices.Contains(added, name) {
			t.Errorf("newExports has %s, which is released or gone: remove it there", name)
		}
	}
}

// TestExportsGuardsReachableTypes: a name is guarded in any package that an offered type leads to.
func TestExportsGuardsReachableTypes(t *testing.T) {
	api := func(crdt string) []string {
		return newChecker(t, map[string]string{
			"gossip/a.go":   "package gossip",
			"mapwatch/a.go": "package mapwatch",
			"state/a.go":    `package state; import "` + module + `/crdt"; func Open() *crdt.Store`,
			"crdt/a.go":     "package crdt; " + crdt,
		}).api()
	}
	got := addedNames(api("type Store struct{}"),
		api("type Store struct{ Size int }; type Spot int; func (*Store) Seek() Spot; func Unreachable()"))
	if want := []string{"crdt.Spot", "crdt.Store.Seek", "crdt.Store.Size"}; !slices.Equal(got, want) {
		t.Errorf("the new names are %q, want %q", got, want)
	}
}

// addedNames returns the sorted names that today's lines of the API declare and the released lines
// do not. A type that has moved and left an alias is not new.
func addedNames(released, today []string) (added []string) {
	aliases, known := newNames(today).aliases, make(map[string]bool)
	for _, line := range released {
		known[declared(line)] = true
		known[goName.ReplaceAllStringFunc(declared(line), func(name string) string { return cmp.Or(aliases[name], name) })] = true
	}
	for _, line := range today {
		// A line "package PATH has NAME" only repeats a type.
		if !strings.HasPrefix(line, "package ") && !known[declared(line)] {
			added = append(added, declared(line))
		}
	}
	slices.Sort(added)
	return slices.Compact(added)
}

// declared returns the name that a line of testdata/api.txt declares, such as node.Config.Bind.
func declared(line string) string {
	name, _, _ := strings.Cut(strings.TrimLeft(strings.Fields(line)[1], "(*"), "(")
	return strings.Replace(name, ")", "", 1) // A method's receiver is in parentheses.
}
