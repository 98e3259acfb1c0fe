package finding

import (
	"testing"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/node/status"
)

func TestFitOfOneMapIgnoresTheOthers(t *testing.T) {
	for name, test := range map[string]struct {
		spoil       func(s *status.Status)
		flows, bans bool
	}{
		"nothing":       {func(*status.Status) {}, true, true},
		"a missing pin": {func(s *status.Status) { s.Maps[1].Bound, s.Members[0].Lacks = false, []string{"bans"} }, true, false},
		"a fill":        {func(s *status.Status) { s.Ready, s.NotReady = false, []string{"map bans: not filled: it waits"} }, true, false},
		"a full map":    {func(s *status.Status) { s.Members[0].Missing = []status.Missing{{Map: "bans", Waiting: 1}} }, true, false},
		"a difference":  {func(s *status.Status) { s.Members[1].Differ = []string{"bans"} }, true, false},
		"a stale pin": {func(s *status.Status) {
			s.Members[0].Unbacked = []status.Unbacked{{Map: "bans", Why: gossip.UnbackedStale}}
		}, true, false},
		"an unread map":    {func(s *status.Status) { s.Maps[0].Bound = false; s.Members[0].Lacks = []string{"flows"} }, false, true},
		"a silent seed":    {func(s *status.Status) { s.Ready, s.NotReady = false, []string{"no seed has answered"} }, false, false},
		"no reason at all": {func(s *status.Status) { s.Ready = false }, false, false},
	} {
		s := status.Status{Ready: true, Maps: []status.MapStatus{{Name: "flows", Bound: true}, {Name: "bans", Bound: true}},
			Members: []status.Member{{Node: "a", Self: true, State: gossip.StateAlive}, {Node: "b", State: gossip.StateAlive}}}
		test.spoil(&s)
		for _, ask := range []struct {
			maps []string
			want bool
		}{
			{[]string{"flows"}, test.flows}, {[]string{"bans"}, test.bans}, {[]string{"flow"}, false},
			{[]string{"flows", "bans"}, test.flows && test.bans}, {nil, test.flows && test.bans},
		} {
			if fit, reasons := Fit(s, ask.maps); fit != ask.want {
				t.Errorf("with %s, the host is fit for %q: %t, because %q", name, ask.maps, fit, reasons)
			}
		}
	}
}

func TestFitOfOneMapGivesOnlyItsReasons(t *testing.T) {
	s := status.Status{Ready: true, Maps: []status.MapStatus{{Name: "flows", Bound: true}, {Name: "bans", Bound: true}},
		Members: []status.Member{{Node: "a", Self: true, State: gossip.StateAlive, Missing: []status.Missing{{Map: "flows", Waiting: 1}, {Map: "bans", Waiting: 2}},
			WhyNot: []string{"lacks 1 of the entries in map flows", "lacks 2 of the entries in map bans"}}}}
	if _, reasons := Fit(s, []string{"bans"}); len(reasons) != 1 || reasons[0] != "this host lacks 2 of the entries in map bans" {
		t.Errorf("the reasons are %q", reasons)
	}
}

func TestLostProgramCountsForItsMap(t *testing.T) {
	s := status.Status{Ready: true, Maps: []status.MapStatus{{Name: "flows", Bound: true}, {Name: "bans", Bound: true, ProgramGone: true}}}
	for _, test := range []struct {
		demand Demand
		want   bool
	}{
		{Demand{}, true},
		{DemandFor([]string{"bans"}), true},
		{DemandFor(nil), false},
		{Demand{Maps: []string{"bans"}, Program: true}, false},
		{Demand{Maps: []string{"flows"}, Program: true}, true},
	} {
		if fit, reasons := test.demand.MetBy(s, nil); fit != test.want {
			t.Errorf("%+v is met: %t, because %q", test.demand, fit, reasons)
		}
	}
}
