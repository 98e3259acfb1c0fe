package main

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/api/fake"
)

func TestStatusGroupsLargeCluster(t *testing.T) {
	s := fake.Large(150)
	s.Members[147].InSync, s.Members[147].WhyNot = false, []string{"differs in ct4"}
	s.Members[148].InSync, s.Members[148].WhyNot = false, []string{"differs in ct6"}
	s.Members[147].Differ = []string{"ct4"}
	s.Members[148].Differ = []string{"ct6"}
	screen := invoke(t, nil, "status", "--wide=false", "--http", agentAt(t, newMux(fake.Node{State: s}))).stdout
	t.Log(screen)
	for _, want := range []string{
		`lb-3 is dead.* \(likewise lb-6, lb-9 and 47 others\)`,
		`lb-10 lacks 10 of .* \(likewise lb-20, lb-40 and 7 others\)`,
		`lb-3 does not answer.* \(likewise lb-6, lb-9 and 47 others\)`,
		`lb-148 differs in ct4`, `lb-149 differs in ct6`,
		`\n84 more +alive +- +yes`, `\n47 more +dead`, `\n9 more +alive +- +no`,
	} {
		if !regexp.MustCompile(want).MatchString(screen) {
			t.Errorf("status lacks %s", want)
		}
	}
	if lines := strings.Count(screen, "\n"); lines > 40 {
		t.Errorf("status has %d lines, want one screen", lines)
	}
}

func TestStatusStaysComplete(t *testing.T) {
	row := regexp.MustCompile(`(?m)^lb-\d+ (\(self\))? +(alive|dead) `)
	for _, test := range []struct {
		size, deadLines int
		args            string
	}{
		{32, 10, "status --wide=false"}, {150, 1, "status"}, {150, 50, "status --wide"}, {150, 50, "members"},
	} {
		at := agentAt(t, newMux(fake.Node{State: fake.Large(test.size)}))
		out := invoke(t, nil, append(strings.Fields(test.args), "--http", at)...).stdout
		if rows, dead := len(row.FindAllString(out, -1)), strings.Count(out, " is dead"); rows != test.size || dead != test.deadLines {
			t.Errorf("%+v: %d rows, and %d lines about dead members:\n%s", test, rows, dead, out)
		}
	}
	out := invoke(t, nil, "status", "-o", "json", "--http", agentAt(t, newMux(fake.Node{State: fake.Large(150)}))).stdout
	var s api.Status
	if err := json.Unmarshal([]byte(out), &s); err != nil || len(s.Members) != 150 || strings.Count(strings.Join(s.Advice, "\n"), "does not answer") != 50 {
		t.Errorf("JSON has %d members, and the advice %q: %v", len(s.Members), s.Advice, err)
	}
}
