package main

import (
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/node"
)

// TestWhoIsActive: after an interrupted handover, the command asks the agent which host is active.
func TestWhoIsActive(t *testing.T) {
	for want, s := range map[string]node.Status{
		"lb-1 is still active": {Node: "lb-1", Members: []node.Member{{Role: node.RoleActive}}},
		"lb-2 is active":       {Node: "lb-1", HandoverTo: "lb-2", Members: []node.Member{{Role: node.RoleStandby}}},
		"'mapgossip members'":  {},
	} {
		at, err := api.ParseEndpoint(agentAt(t, answers{"GET /v1/status": text(t, s)}))
		if err != nil {
			t.Fatal(err)
		}
		if got := whoIsActive(cancelled(t), api.Client{At: []api.Endpoint{at}}, "lb-2"); !strings.Contains(got, want) {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

func TestMembersShowRoles(t *testing.T) {
	members := api.Members{Members: []node.Member{
		{Node: "lb-1", Self: true, State: "alive", InSync: true, Role: node.RoleStandby}, {Node: "lb-2", State: "alive", InSync: true, Role: node.RoleActive}}}
	r := invoke(t, nil, "members", "--http", agentAt(t, answers{"GET /v1/members": text(t, members)}))
	lines := strings.Split(r.stdout, "\n")
	for i, want := range []string{"ROLE", "standby", "active"} {
		if i >= len(lines) || !strings.HasSuffix(lines[i], want) {
			t.Fatalf("line %d does not end with %s:\n%s", i, want, r.stdout)
		}
	}
}
