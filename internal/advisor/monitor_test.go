package advisor

import (
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/node/status"
)

// The value that selects a variant of a union comes from the map's elements, and the status is public.
func TestStatusHasNoSampledCondition(t *testing.T) {
	m := Monitor{missing: []schema.Field{{Name: "value.seen", Kind: schema.Time, When: map[string]string{"kind": "203"}}}}
	if public := m.MissingInPublic(); public != "value.seen: time when kind=VALUE" || !strings.Contains(m.Missing(), "kind=203") {
		t.Errorf("the status gets %q, and a rehearsal %q", public, m.Missing())
	}
	const line = "value.port: interface when kind=203"
	audit := status.Findings{{Map: "m", Code: status.CodeMissingField, Setting: line, Remedy: "add " + line}}
	list := m.Revise(audit, option.MapConfig{Name: "m", Target: "/pin"})
	if len(list) != 1 || list[0].Remedy != "'mapgossip suggest /pin' says what to configure" {
		t.Errorf("%+v", list)
	}
}
