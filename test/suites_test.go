package test

import (
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// submatches returns the first group of each match of a pattern, in which ^ and $ match at lines.
func submatches(pattern, text string) (groups []string) {
	for _, match := range regexp.MustCompile("(?m)"+pattern).FindAllStringSubmatch(text, -1) {
		groups = append(groups, match[1])
	}
	return groups
}

// TestEverySuiteRuns: each rule of a suite belongs to the gate, the default soak or the weekly
// workflow, and these lists name only rules that exist.
func TestEverySuiteRuns(t *testing.T) {
	makefile := makefiles(t)
	workflow, err := os.ReadFile("../.github/workflows/soak.yml")
	if err != nil {
		t.Fatal(err)
	}
	targets := strings.Fields(submatches(`^GATE := (.*)`, makefile)[0])
	parts := append(submatches(`^PARTS \?= (.*)`, makefile), submatches(`^ {10}- (\w.*)`, string(workflow))...)
	for part := range strings.FieldsSeq(strings.Join(parts, " ")) {
		targets = append(targets, append(submatches(`^target\.`+regexp.QuoteMeta(part)+` := (.*)`, makefile), "soak-"+part)[0])
	}
	targets = slices.DeleteFunc(targets, func(target string) bool { return target == "+" })
	makes := func(rule, target string) bool {
		matches, _ := path.Match(strings.ReplaceAll(rule, "%", "*"), strings.TrimSuffix(target, "-fexit"))
		return matches
	}
	rules := submatches(`^([a-z][\w%-]*):`, makefile)
	for _, target := range targets {
		if !slices.ContainsFunc(rules, func(rule string) bool { return makes(rule, target) }) {
			t.Errorf("the gate, the soak or the workflow runs %s, which has no rule", target)
		}
	}
	for _, rule := range submatches(`^((?:test|soak)-[\w%-]+):`, makefile) {
		// The rule test-kernels writes a page, and the parts for each kernel run its tests.
		if rule != "test-kernels" && !slices.ContainsFunc(targets, func(target string) bool { return makes(rule, target) }) {
			t.Errorf("nothing runs %s: add it to GATE, PARTS or .github/workflows/soak.yml", rule)
		}
	}
}

// TestLintHasEveryTag: a file whose build tag lint lacks could stop compiling unnoticed.
func TestLintHasEveryTag(t *testing.T) {
	// The go command sets the other tags by itself.
	known := append(strings.Split(submatches(`^TAGS := (.*)`, makefiles(t))[0], ","), "linux", "amd64", "race")
	for file, text := range read(t, func(file string) bool { return strings.HasSuffix(file, ".go") && !strings.Contains(file, "_bpfel") }) {
		for _, tag := range submatches(`(\w+)`, strings.Join(submatches(`^//go:build (.*)`, text), " ")) {
			if !slices.Contains(known, tag) {
				t.Errorf("%s has the build tag %s: add it to TAGS in the Makefile", file, tag)
			}
		}
	}
}

// TestNodeCompilesOnce: if a package has tests inside it and also tests that import node, Go
// compiles node once more for that package alone.
func TestNodeCompilesOnce(t *testing.T) {
	out, err := exec.Command("go", "list", "-test", "-deps", module+"/...").Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	if copies := submatches(`^`+module+`/node \[`+module+`/(.*)\.test\]`, string(out)); !slices.Equal(copies, []string{"node"}) {
		t.Errorf("the tests of %q each compile node: move the tests that import node to a folder below their package", copies)
	}
}
