package main

import (
	"slices"
	"testing"

	"github.com/mapgossip/mapgossip/node/status"
)

// TestJoinMaps checks that the findings, and not the texts, say which lines are about maps.
func TestJoinMaps(t *testing.T) {
	texts := []string{"map a: wait", "map b: wait", "map c is full: wait"}
	findings := status.Findings{{Map: "a", Evidence: texts[0]}, {Map: "b", Remedy: texts[1]}, {Map: "c", Evidence: "map c is full", Remedy: "wait"}}
	if got := joinMaps(mapLines(texts, findings)); !slices.Equal(got, []string{"maps a, b: wait", "map c is full: wait"}) {
		t.Errorf("with findings: %q", got)
	}
	if got := joinMaps(mapLines(texts, nil)); !slices.Equal(got, texts) {
		t.Errorf("without findings: %q", got)
	}
}
