package finding

import (
	"errors"
	"testing"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/node/status"
)

// TestSeverities checks which verdicts each fact turns to no. Findings about programs must fail no
// health probe.
func TestSeverities(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*Facts)
		want   status.Severity
	}{
		"nothing":                {func(*Facts) {}, 0},
		"no keyring":             {func(f *Facts) { f.Encrypted = false }, 0},
		"a conflict":             {func(f *Facts) { f.Conflicts = []string{"x"} }, status.Unhealthy},
		"the state directory":    {func(f *Facts) { f.StateError = "x" }, status.Unhealthy},
		"a wrong clock":          {func(f *Facts) { f.ClockFault = "x" }, status.Unhealthy},
		"another host's split":   {func(f *Facts) { f.Splits = []string{"x"} }, status.OutOfSync},
		"this host's split":      {func(f *Facts) { f.Splits, f.OwnSplits = []string{"x"}, []string{"x"} }, status.OutOfSync | status.Unhealthy},
		"not filled":             {func(f *Facts) { f.Waits = status.Findings{{Evidence: "x"}} }, unready},
		"no answer":              {func(f *Facts) { f.Err = errors.New("x") }, unready | status.Unhealthy},
		"a map that is not read": {func(f *Facts) { f.Maps[0].Bound = false }, unready},
		"a fault of a map":       {func(f *Facts) { f.Maps[0].Error = "x" }, unready | status.Unhealthy},
		"entries that wait":      {func(f *Facts) { f.Maps[0].Error, f.Readiness["flows"] = "x", status.NotReady }, unready&^status.BlocksRollout | status.Unhealthy},
		"a map that is not made": {func(f *Facts) { f.Maps[0].Error, f.Readiness["flows"] = "x", 0 }, status.Unhealthy},
		"a member that is dead":  {func(f *Facts) { f.Members[1].State, f.Members[1].InSync = "dead", false }, status.OutOfSync},
		"a member that has left": {func(f *Facts) { f.Members[1].State, f.Members[1].InSync = "left", false }, 0},
		"this host lacks a map":  {func(f *Facts) { f.Members[0].Lacks, f.Members[0].InSync = []string{"acl"}, false }, status.OutOfSync | status.Unfit},
		"a missing field":        {func(f *Facts) { f.Maps[0].NeedsFields = "x" }, 0},
		"an unshared map":        {func(f *Facts) { f.Audited = status.Findings{{Evidence: "x", Severity: Harmful}} }, 0},
	} {
		f := Facts{Now: now, Readiness: map[string]status.Severity{"flows": status.NotReady | status.BlocksRollout}, Status: status.Status{Encrypted: true,
			Maps:    []status.MapStatus{{Name: "flows", Bound: true}},
			Members: []status.Member{{Node: "a", Addr: "192.0.2.1:7946", Self: true, State: "alive", InSync: true}, {Node: "b", State: "alive", InSync: true}}}}
		test.change(&f)
		var got status.Severity
		for _, one := range Of(f) {
			got |= one.Severity
		}
		if got != test.want {
			t.Errorf("%s: got %07b, want %07b", name, got, test.want)
		}
	}
}

// TestHandoverWithFrozenMap checks that a frozen map blocks a handover only if it misses entries.
// It leaves the active host unbacked, as direction=send does, but its missing entries are counted.
func TestHandoverWithFrozenMap(t *testing.T) {
	for name, test := range map[string]struct {
		direction option.Direction
		missing   []status.Missing
		reasons   int
	}{
		"frozen and equal":     {option.DirectionBoth, nil, 0},
		"frozen and different": {option.DirectionBoth, []status.Missing{{Map: "settings", Waiting: 1}}, 1},
		"only sends":           {option.DirectionSend, nil, 1},
	} {
		s := status.Status{Maps: []status.MapStatus{{Name: "settings", Bound: true, Members: 2, Direction: test.direction}}, Members: []status.Member{
			{Node: "a", State: "alive", Role: status.RoleStandby, Self: true, Missing: test.missing},
			{Node: "b", State: "alive", Role: status.RoleActive, Unbacked: []status.Unbacked{{Map: "settings", Why: gossip.UnbackedDeaf}}}}}
		if reasons := AgainstHandover(Judge(Facts{Status: s})); len(reasons) != test.reasons {
			t.Errorf("%s: %q", name, reasons)
		}
	}
}
