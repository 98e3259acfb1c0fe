package main

import (
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/node"
)

// TestDiffAll: without a member, diff compares with all. It says "equal" only of a comparison that
// ran to its end.
func TestDiffAll(t *testing.T) {
	both, differs := []node.MapView{{Name: "flows"}, {Name: "acl"}}, text(t, node.Difference{Key: "00", Newer: "here"})
	self, alive := node.Member{Node: "lb-1", Self: true, State: "alive"}, func(name string) node.Member { return node.Member{Node: name, State: "alive"} }
	cluster := func(members ...node.Member) string {
		return agentAt(t, answers{
			"GET /v1/status":     text(t, api.Status{Members: members, Maps: []node.MapStatus{{Name: "flows"}, {Name: "acl"}}}),
			"GET /v1/maps/flows": text(t, api.Map{}),
			"GET /v1/convergence?rows=0": text(t, api.Views{Members: []node.View{{Node: "lb-1", Self: true, Maps: both},
				{Node: "equal", Maps: append(both, node.MapView{Name: "nat"})}, {Node: "behind", Maps: both}, {Node: "subset", Maps: both[:1]}, {Node: "mapless", Maps: both[:1]},
				{Node: "silent", Error: "no answer within 3 s"}, {Node: "cut", Maps: both[:1]}}}),
			"GET /v1/maps/flows/diff?member=equal":   "",
			"GET /v1/maps/acl/diff?member=equal":     "",
			"GET /v1/maps/flows/diff?member=behind":  differs + differs,
			"GET /v1/maps/acl/diff?member=behind":    "",
			"GET /v1/maps/flows/diff?member=subset":  "",
			"GET /v1/maps/flows/diff?member=mapless": "",
			"GET /v1/maps/flows/diff?member=cut":     `{"error":"no answer within 3 s"}` + "\n",
		})
	}
	well := cluster(self, alive("equal"), alive("subset"), node.Member{Node: "retired", State: "left"})
	behind := cluster(self, alive("behind"))
	sick := cluster(node.Member{Node: "lb-1", Self: true, Lacks: []string{"nat"}}, alive("equal"), alive("behind"), alive("silent"), alive("cut"),
		node.Member{Node: "mapless", State: "alive", Lacks: []string{"acl"}}, node.Member{Node: "crashed", State: "dead", Absent: true}, node.Member{Node: "stopped", State: "left", Absent: true})

	wantResult(t, invoke(t, nil, "diff", "--exit-code", "--http", well),
		result{0, "MAP    MEMBER  RESULT\nflows  equal   equal\nflows  subset  equal\nacl    equal   equal\n", ""})
	const row = `{"map":"flows","member":"behind","equal":false,"keys":2,"error":""}` + "\n"
	wantResult(t, invoke(t, nil, "diff", "flows", "-o", "json", "--http", behind), result{0, row, ""})
	wantResult(t, invoke(t, nil, "diff", "flows", "-o", "json", "--exit-code", "--http", behind), result{1, row, ""})
	misspelled := cluster(node.Member{Node: "lb-1", Self: true, Alone: []string{"acl"}}, alive("subset"))
	if r := invoke(t, nil, "diff", "--http", misspelled); r.code != exitFailed || !strings.Contains(r.stdout, "cannot tell: no other member has a map of this name") {
		t.Errorf("with a misspelled name: %+v", r)
	}
	r := invoke(t, nil, "diff", "--http", sick)
	golden(t, "diff-all.txt", r.stdout)
	wantResult(t, r, result{1, r.stdout, "mapgossip: 12 of 17 comparisons failed: 'mapgossip status' says what to do\n"})
	for want, args := range map[string][]string{"nothing to compare with": {"--http", cluster(self)}, "no answer to GET /v1/maps/flow": {"flow", "--http", well}} {
		if r := invoke(t, nil, append([]string{"diff"}, args...)...); r.code != exitFailed || r.stdout != "" || !strings.Contains(r.stderr, want) {
			t.Errorf("%s: %+v, want %q", args, r, want)
		}
	}
}

// TestDiffOfMissingMap: equal entries are not "equal" while one of the hosts has no kernel map for
// them.
func TestDiffOfMissingMap(t *testing.T) {
	for missing, want := range map[string]string{"lb-1": "lb-1", "lb-2": "lb-2", "lb-3": ""} {
		members := []node.Member{{Node: "lb-1", Self: true}, {Node: "lb-2"}, {Node: "lb-3"}}
		for i := range members {
			if members[i].Lacks = []string{"acl"}; members[i].Node == missing {
				members[i].Lacks = []string{"flows"}
			}
		}
		r := invoke(t, nil, "diff", "flows", "lb-2", "--http", agentAt(t, answers{"GET /v1/members": text(t, api.Members{Members: members}), "GET /v1/maps/flows/diff?member=lb-2": ""}))
		if want == "" {
			wantResult(t, r, result{0, "equal\n", ""})
		} else {
			wantResult(t, r, result{1, "", "mapgossip: map flows is missing on " + want + ", or has another layout: 'mapgossip status' there says what to do\n"})
		}
	}
}

func TestDiffOfHeldMap(t *testing.T) {
	held := []string{"flows"}
	for i, where := range []string{"this host", "lb-2"} {
		members := []node.Member{{Node: "lb-1", Self: true, State: "alive"}, {Node: "lb-2", State: "alive"}}
		members[i].Lacks, members[i].HeldBack = held, held
		agent := agentAt(t, answers{
			"GET /v1/members":                     text(t, api.Members{Members: members}),
			"GET /v1/status":                      text(t, api.Status{Members: members, Maps: []node.MapStatus{{Name: "flows"}}}),
			"GET /v1/convergence?rows=0":          text(t, api.Views{Members: []node.View{{Node: "lb-1", Self: true}, {Node: "lb-2"}}}),
			"GET /v1/maps/flows/diff?member=lb-2": `{"error":"map flows is not replicated there"}` + "\n",
		})
		if r := invoke(t, nil, "diff", "flows", "lb-2", "--http", agent); !strings.Contains(r.stderr, "map flows is held back on "+members[i].Node) {
			t.Errorf("of one map: %+v", r)
		}
		if r := invoke(t, nil, "diff", "--http", agent); !strings.Contains(r.stdout, "the map is held back on "+where) {
			t.Errorf("of all maps: %+v", r)
		}
	}
}
