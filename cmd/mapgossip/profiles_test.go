package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/option/profile"
)

// TestProfiles: profiles lists all, one a line, and prints the file of one.
func TestProfiles(t *testing.T) {
	list := strings.Split(strings.TrimSpace(invoke(t, nil, "profiles").stdout), "\n")
	if len(list) != 1+len(profile.Names()) {
		t.Errorf("%d lines for %d profiles", len(list), len(profile.Names()))
	}
	text, err := profile.Text("eupf")
	if err != nil {
		t.Fatal(err)
	}
	wantResult(t, invoke(t, nil, "profiles", "eupf"), result{0, text, ""})
	var all struct{ Profiles []profile.Profile }
	if err := json.Unmarshal([]byte(invoke(t, nil, "profiles", "eupf", "-o", "json").stdout), &all); err != nil || len(all.Profiles) != 1 || all.Profiles[0].Maps[0].Fields["value.ul_start"] != "time" {
		t.Errorf("as JSON: %+v, %v", all, err)
	}
	for _, args := range [][]string{{"profiles", "x"}, {"profiles", "eupf", "katran"}} {
		if r := invoke(t, nil, args...); r.code != exitUsage || !strings.Contains(r.stderr, "mapgossip: ") {
			t.Errorf("%q: %+v", args, r)
		}
	}
}
