package finding

import (
	"testing"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/node/status"
)

func TestFitOfOneMapIgnoresTheOthers(t *testing.T) {
	for name, test := range map[string]struct {
		spoil       func(s *Facts)
		flows, bans bool
	}{
		"nothing":       {func(*Facts) {}, true, true},
		"a missing pin": {func(s *Facts) { s.Maps[1].Bound, s.Members[0].Lacks = false, []string{"bans"} }, true, false},
		"a fill":        {func(s *Facts) { s.Waits = status.Findings{{Map: "bans", Evidence: "it waits"}} }, true, false},
		"a full map":    {func(s *Facts) { s.Members[0].Missing = []status.Missing{{Map: "bans", Waiting: 1}} }, true, false},
		"a difference":  {func(s *Facts) { s.Members[1].Differ = []string{"bans"} }, true, false},
		"a stale pin": {func(s *Facts) {
			s.Members[0].Unbacked = []status.Unbacked{{Map: "bans", Why: gossip.UnbackedStale}}
		}, true, false},
		"an unread map":                 {func(s *Facts) { s.Maps[0].Bound = false; s.Members[0].Lacks = []string{"flows"} }, false, true},
		"a silent seed":                 {func(s *Facts) { s.Waits = status.Findings{{Evidence: "no seed has answered"}} }, false, false},
		"a reload":                      {func(s *Facts) { s.Reloading, s.Members[0].Lacks = []string{"bans"}, []string{"bans"} }, true, false},
		"a map of this host alone":      {func(s *Facts) { s.Members[0].Alone = []string{"bans"} }, true, true},
		"a misspelled name":             {func(s *Facts) { s.Members[0].Alone, s.Maps[1].Similar = []string{"bans"}, "ban" }, true, false},
		"a fill that names another map": {func(s *Facts) { s.Waits = status.Findings{{Map: "bans", Evidence: "map flows: it waits"}} }, true, false},
	} {
		s := status.Status{Ready: true, Maps: []status.MapStatus{{Name: "flows", Bound: true}, {Name: "bans", Bound: true}},
			Members: []status.Member{{Node: "a", Self: true, State: gossip.StateAlive}, {Node: "b", State: gossip.StateAlive}}}
		facts := Facts{Status: s}
		test.spoil(&facts)
		for _, ask := range []struct {
			maps []string
			want bool
		}{
			{[]string{"flows"}, test.flows}, {[]string{"bans"}, test.bans}, {[]string{"flow"}, false},
			{[]string{"flows", "bans"}, test.flows && test.bans}, {nil, test.flows && test.bans},
		} {
			if fit, reasons := DemandFor(ask.maps).MetBy(Judge(facts)); fit != ask.want {
				t.Errorf("with %s, the host is fit for %q: %t, because %q", name, ask.maps, fit, reasons)
			}
		}
	}
}

func TestFitOfOneMapGivesOnlyItsReasons(t *testing.T) {
	s := status.Status{Ready: true, Maps: []status.MapStatus{{Name: "flows", Bound: true}, {Name: "bans", Bound: true}},
		Members: []status.Member{{Node: "a", Self: true, State: gossip.StateAlive, Missing: []status.Missing{{Map: "flows", Waiting: 1}, {Map: "bans", Waiting: 2}}}}}
	if _, reasons := DemandFor([]string{"bans"}).MetBy(Judge(Facts{Status: s})); len(reasons) != 1 || reasons[0] != "map bans: this host lacks 2 of the entries" {
		t.Errorf("the reasons are %q", reasons)
	}
}

func TestLostProgramCountsForItsMap(t *testing.T) {
	s := status.Status{Ready: true, Maps: []status.MapStatus{{Name: "flows", Bound: true}, {Name: "bans", Bound: true}}}
	s = Judge(Facts{Status: s, Posted: status.Findings{ProgramGone("bans")}})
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
		if fit, reasons := test.demand.MetBy(s); fit != test.want {
			t.Errorf("%+v is met: %t, because %q", test.demand, fit, reasons)
		}
	}
}

func TestUnjudgedStatusIsNotFit(t *testing.T) {
	if fit, _ := DemandFor(nil).MetBy(status.Status{}); fit {
		t.Error("the zero status is fit")
	}
}
