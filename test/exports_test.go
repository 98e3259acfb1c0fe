package test

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// newExports are the names that node and api export besides those of testdata/api.txt. The next release
// freezes each of them: what only our commands need belongs under internal/.
var newExports = []string{
	// These fields are members of the JSON.
	"node.Entry.KeyAs", "node.MapStatus.Key", "node.MapStatus.LoadRefused", "node.MapStatus.OtherID", "node.MapStatus.ProfileKey",
	"node.Member.Unproven", "node.Status.RolloutHold", "node.Status.Within", "node.WriteReport.Excepted", "node.WriteReport.Warnings",
	// A program that embeds the agent writes lists as the commands do, and waits for its writes.
	"node.LoadOptions.Column", "node.LoadOptions.Except", "node.LoadOptions.Strict", "node.MapOptions.Key",
	"node.Node.StatusWithin", "api.Client.StatusWithin",
}

// TestExports: node and api export the released names and newExports, also through aliases, and nothing else.
func TestExports(t *testing.T) {
	text, err := os.ReadFile("testdata/api.txt")
	if err != nil {
		t.Fatal(err)
	}
	today := newChecker(t, read(t, func(path string) bool { return strings.HasSuffix(path, ".go") })).api()
	isOurs := func(name string) bool { return strings.HasPrefix(name, "node.") || strings.HasPrefix(name, "api.") }
	aliasOf := make(map[string]string)
	for alias, target := range newNames(today).aliases {
		if isOurs(alias) && !isOurs(target) {
			aliasOf[target] = max(aliasOf[target], alias) // of several aliases, always the same one
		}
	}
	exportedAs := func(line string) string {
		return goName.ReplaceAllStringFunc(declared(line), func(name string) string {
			if alias, is := aliasOf[name]; is {
				return alias
			}
			return name
		})
	}
	released := make(map[string]bool)
	for line := range strings.Lines(string(text)) {
		released[exportedAs(line)] = true
	}
	var added []string
	for _, line := range today {
		name := exportedAs(line)
		if isOurs(name) && !released[name] && !slices.Contains(added, name) {
			added = append(added, name)
			if !slices.Contains(newExports, name) {
				t.Errorf("%s is exported: move it under internal/, or add it to newExports if users need it", name)
			}
		}
	}
	for _, name := range newExports {
		if !slices.Contains(added, name) {
			t.Errorf("newExports has %s, which is released or gone: remove it there", name)
		}
	}
}

// declared returns the name that a line of testdata/api.txt declares, such as node.Config.Bind.
func declared(line string) string {
	name, _, _ := strings.Cut(strings.TrimLeft(strings.Fields(line)[1], "(*"), "(")
	return strings.Replace(name, ")", "", 1) // A method's receiver is in parentheses.
}
