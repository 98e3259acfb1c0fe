package main

import (
	"slices"
	"testing"

	"github.com/mapgossip/mapgossip/internal/finding"
)

// TestJoinMaps checks that the findings say which lines are about maps, and that only the lines of
// an older agent are parsed.
func TestJoinMaps(t *testing.T) {
	texts := []string{"map a: wait", "map b: wait", "map c is full: wait"}
	for _, test := range []struct {
		findings []finding.Shown
		want     []string
	}{
		{[]finding.Shown{{Map: "a"}, {Map: "b"}, {Map: "c"}}, []string{"maps a, b: wait", "map c is full: wait"}},
		{[]finding.Shown{}, texts},
	} {
		if got := joinMaps(mapLines(texts, test.findings)); !slices.Equal(got, test.want) {
			t.Errorf("with the findings %v: %q, want %q", test.findings, got, test.want)
		}
	}
	if got := joinMaps(mapLines(texts[:2], nil)); !slices.Equal(got, []string{"maps a, b: wait"}) {
		t.Errorf("with an older agent: %q", got)
	}
}
