package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
)

// TestStatusSelf: the exit code says whether this host could carry the traffic of another one,
// whatever is wrong with the others.
func TestStatusSelf(t *testing.T) {
	self := func(change func(*node.Member)) func(*node.Status) {
		return func(s *node.Status) {
			s.Members[0].InSync, s.InSync = false, false
			change(&s.Members[0])
		}
	}
	for name, c := range map[string]struct {
		change func(*node.Status)
		why    string // empty: fit
	}{
		"all is well": {change: func(*node.Status) {}},
		"the last host alive": {change: func(s *node.Status) {
			s.InSync = false
			for i := range s.Members[1:] {
				s.Members[i+1].State, s.Members[i+1].InSync, s.Members[i+1].Differ = "dead", false, []string{"flows"}
			}
		}},
		"no other member could take over from it": {change: self(func(m *node.Member) {
			m.WhyNot = []string{"is on standby with map flows, and no member is active"}
		})},
		"it has a map that no other one has": {change: self(func(m *node.Member) {
			m.Alone, m.WhyNot = []string{"flows"}, []string{"is alone with map flows"}
		})},
		"its map has another name": {change: func(s *node.Status) {
			s.Maps[0].Similar = "flow"
			s.Members[0].Alone, s.Members[0].WhyNot = []string{"flows"}, []string{"is alone with map flows (did you mean flow?)"}
		}, why: "map flows: only this host has it (did you mean flow?)"},
		"another member lacks entries": {change: func(s *node.Status) {
			s.InSync, s.Members[1].InSync, s.Members[1].Missing = false, false, []node.Missing{{Map: "flows", Waiting: 3}}
		}},
		"one of several members differs": {change: func(s *node.Status) {
			s.InSync, s.Members[1].InSync, s.Members[1].Differ = false, false, []string{"flows"}
		}},
		"all members differ": {change: func(s *node.Status) {
			for i := range s.Members[1:] {
				s.Members[i+1].InSync, s.Members[i+1].Differ = false, []string{"flows"}
			}
		}, why: "map flows: this host differs from all living members"},
		"it is not ready": {change: func(s *node.Status) {
			s.Ready, s.NotReady = false, []string{"no full exchange with any member yet"}
		}, why: "no full exchange with any member yet"},
		"its kernel map lacks entries": {change: self(func(m *node.Member) {
			m.Missing, m.WhyNot = []node.Missing{{Map: "flows", Waiting: 3}}, []string{"lacks 3 of the entries in map flows"}
		}), why: "map flows: this host lacks 3 of the entries"},
		"it has no such map": {change: self(func(m *node.Member) {
			m.Lacks, m.WhyNot = []string{"flows"}, []string{"lacks flows"}
		}), why: "map flows: missing on this host"},
	} {
		t.Run(name, func(t *testing.T) {
			s := fake.Well()
			third := s.Members[1]
			third.Node = "lb-3"
			s.Members = append(s.Members, third)
			c.change(&s)
			at := agentAt(t, newMux(fake.Node{State: s}))
			want, code := "yes: "+s.Node+" is fit to take over\n", 0
			if c.why != "" {
				want, code = "no: "+s.Node+" is not fit to take over\n  - "+c.why+"\n", 1
			}
			wantResult(t, invoke(t, nil, "status", "--self", "--http", at), result{code, want, ""})

			r := invoke(t, nil, "status", "--self", "-o", "json", "--http", at)
			var got fitness
			if err := json.Unmarshal([]byte(r.stdout), &got); err != nil || r.code != code || got.Node != s.Node || got.Fit != (code == 0) || strings.Join(got.WhyNot, "") != c.why {
				t.Errorf("%+v, %v", r, err)
			}
			if code == 1 {
				if r := invoke(t, nil, "status", "--self", "--wait", "1ms", "--http", at); r.code != 1 || r.stderr != "mapgossip: not fit after 1ms\n" {
					t.Errorf("--wait: %+v", r)
				}
			}
		})
	}
	if r := invoke(t, nil, "status", "--self", "--http", "127.0.0.1:1"); r.code != 1 || r.stdout != "" {
		t.Errorf("without an agent: %+v", r)
	}
}

// TestStatusSelfWithoutProgram: a lost program counts unless the check names maps, and --program
// overrides that.
func TestStatusSelfWithoutProgram(t *testing.T) {
	s := fake.Well()
	s.Findings = status.Findings{finding.ProgramGone("flows")}
	at := agentAt(t, newMux(fake.Node{State: s}))
	for flags, code := range map[string]int{
		"": 1, "--program": 1, "--program=false": 0,
		"--map flows": 0, "--map flows --program": 1, "--map flows --program=false": 0,
	} {
		for _, env := range [][]string{nil, {"MAPGOSSIP_PROGRAM=true"}, {"MAPGOSSIP_PROGRAM=false"}, {"MAPGOSSIP_MAP=flows"}} {
			r := invoke(t, env, append([]string{"status", "--self", "--http", at}, strings.Fields(flags)...)...)
			if r.code != code || strings.Contains(r.stdout, "map flows: no program uses it any longer") != (code == 1) {
				t.Errorf("%q with %q: %+v", flags, env, r)
			}
		}
	}
	r := invoke(t, nil, "status", "--wide", "--http", at)
	if r.code != 0 || !strings.Contains(r.stdout, "fit       no") || strings.Count(r.stdout, "no program uses it any longer") != 1 {
		t.Errorf("status --wide: %+v", r)
	}
}
