package test

import (
	"regexp"
	"strings"
	"testing"
)

// TestShortHidesNothing: the gate runs the packages with -short, and then the tests that begin with
// need.Long. Whatever else -short left out would leave the gate unnoticed.
func TestShortHidesNothing(t *testing.T) {
	call := regexp.MustCompile(`\bneed\.Long\(`)
	firstLine := regexp.MustCompile(`(?m)^func Test\w+\(t \*testing\.T\) \{\n\tneed\.Long\(t\)`)
	short := regexp.MustCompile(`\btesting\.Short\(`)
	for path, text := range read(t, func(path string) bool { return strings.HasSuffix(path, ".go") }) {
		if len(call.FindAllString(text, -1)) != len(firstLine.FindAllString(text, -1)) {
			t.Errorf("%s calls need.Long where 'make test-large' does not find it: move the call to the first line of the test", path)
		}
		if short.MatchString(text) && !strings.HasPrefix(path, "test/need/") && !strings.HasPrefix(path, "test/seed/") {
			t.Errorf("%s calls testing.Short, which lowers the load of the gate: use need.Long", path)
		}
	}
}
