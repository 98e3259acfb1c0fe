package advisor

import (
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/finding"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

// TestReviseStartOfWindow checks that "time" and "count since" are offered only as alternatives,
// because a map cannot have both. A timestamp of connections keeps its own advice.
func TestReviseStartOfWindow(t *testing.T) {
	const start, line = "value[0:8]", "value[0:8]: time"
	for _, ofClients := range []bool{true, false} {
		for _, fromScans := range []bool{true, false} {
			m := Monitor{types: &sample.Watched{Key: schema.Type{Bytes: 4}, Value: schema.Type{Bytes: 16}},
				judgement: sample.Judgement{Counters: []string{"value[8:16]"}, Start: start, OfClients: ofClients}}
			if fromScans {
				m.Decide([]schema.Field{{Name: start, Kind: schema.Time}})
			}
			audit := status.Findings{{Map: "m", Code: status.CodeMissingField, Severity: finding.Suspect, Setting: line}}
			list := m.Revise(audit, option.MapConfig{Name: "m"}, mapwatch.Shape{Type: mapwatch.TypeHash})
			standsAlone := m.MissingBeside() != "" || len(list.OfCode(status.CodeMissingField)) > 0
			remedy := list.OfCode(status.CodeQuestion)[0].Remedy
			isAlternative := strings.Count(remedy, "starts no window, add '"+line+"'") == 1
			if standsAlone == ofClients || isAlternative != ofClients || !strings.Contains(remedy, "no field for "+start) {
				t.Errorf("of clients %v, from scans %v: %q and %+v", ofClients, fromScans, m.MissingBeside(), list)
			}
			sure := status.Findings{{Map: "m", Code: status.CodeMissingField, Severity: finding.Harmful, Setting: line}}
			list = m.Revise(sure, option.MapConfig{Name: "m"}, mapwatch.Shape{Type: mapwatch.TypeHash})
			if !fromScans && len(list.OfCode(status.CodeMissingField)) != 1 {
				t.Errorf("of clients %v: the finding of a sure time is lost: %+v", ofClients, list)
			}
		}
	}
}

// The value that selects a variant of a union comes from the map's elements, and the status is public.
func TestStatusHasNoSampledCondition(t *testing.T) {
	var m Monitor
	m.Decide([]schema.Field{{Name: "value.seen", Kind: schema.Time, When: map[string]string{"kind": "203"}}})
	if public := m.MissingBeside(); public != "value.seen: time when kind=VALUE" || !strings.Contains(m.Missing(), "kind=203") {
		t.Errorf("the status gets %q, and a rehearsal %q", public, m.Missing())
	}
	const line = "value.port: interface when kind=203"
	audit := status.Findings{{Map: "m", Code: status.CodeMissingField, Setting: line, Remedy: "add " + line}}
	list := m.Revise(audit, option.MapConfig{Name: "m", Target: "/pin"}, mapwatch.Shape{Type: mapwatch.TypeHash})
	if len(list) != 1 || list[0].Remedy != "'mapgossip suggest /pin' says what to configure" {
		t.Errorf("%+v", list)
	}
}
