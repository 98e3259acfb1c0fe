package main

import (
	"context"
	"errors"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
)

func TestUnconfirmedNamesWhoMayLackTheWrite(t *testing.T) {
	alive := gossip.StateAlive
	s := api.Status{Ready: true, Members: []node.Member{
		{Node: "self", Self: true, State: alive},
		{Node: "missed", State: gossip.StateDead, Absent: true},
		{Node: "retired", State: gossip.StateLeft},
		{Node: "full", State: alive, Missing: []node.Missing{{Map: "bans", Waiting: 1}}},
		{Node: "silent", State: alive, Unproven: []string{"bans"}},
		{Node: "unloaded", State: alive, Lacks: []string{"bans"}},
		{Node: "wider", State: alive, Lacks: []string{"bans"}, OtherLayouts: []status.OtherLayout{{Map: "bans"}}},
		{Node: "holding", State: alive, Lacks: []string{"bans"}, HeldBack: []string{"bans"}},
		{Node: "other", State: alive, Lacks: []string{"flows"}, Unproven: []string{"flows"}},
	}}
	want := []string{"missed is down", "full has a kernel map that is full or refuses writes", "silent has not answered", "unloaded does not have the map",
		"wider has another layout of the map", "holding holds the map back"}
	if got := unconfirmed(s, "bans"); !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}

// waitedNode is always in sync, and lists what it is asked to do.
type waitedNode struct {
	fake.Node
	unreadable error
	asked      []string
}

func (n *waitedNode) Flush(context.Context) error {
	n.asked = append(n.asked, "read")
	return n.unreadable
}

func (n *waitedNode) StatusWithin(ctx context.Context, _ time.Duration) (node.Status, error) {
	n.asked = append(n.asked, "compare")
	return n.Status(ctx)
}

func (n *waitedNode) wait(t *testing.T, members int, limit string) result {
	n.State = node.Status{Node: "self", Cluster: "test", InSync: true, Members: make([]node.Member, members)}
	server := httptest.NewServer(newMux(n))
	defer server.Close()
	return invoke(t, nil, "status", "--wait", limit, "--http", server.Listener.Addr().String())
}

func TestWaitReadsOnceAndThenCompares(t *testing.T) {
	for members, want := range map[int][]string{2: {"read", "compare"}, 3: {"read", "compare", "compare"}} {
		n := new(waitedNode)
		if got := n.wait(t, members, "1m"); got.code != 0 || !slices.Equal(n.asked, want) {
			t.Errorf("%d members: the agent was asked to %q, want %q: %+v", members, n.asked, want, got)
		}
	}
}

// TestWaitNamesStoppedMembers: a write names the members that are expected back, and succeeds. The
// list of members also has those that left for good.
func TestWaitNamesStoppedMembers(t *testing.T) {
	for want, stopped := range map[string][]string{"a and b": {"a", "b"}, "": {}} {
		n := new(waitedNode)
		n.State = node.Status{Node: "self", Cluster: "test", Stopped: stopped,
			Members: []node.Member{{Node: "self", Self: true, State: "alive"}, {Node: "b", State: "left"}, {Node: "c", State: "left"}}}
		var stderr strings.Builder
		c := &call{stderr: &stderr, wait: time.Minute}
		c.agent.At = []api.Endpoint{{Network: "tcp", Address: agentAt(t, newMux(n))}}
		err := c.awaitMembers(t.Context(), "bans")
		if _, got, _ := strings.Cut(strings.TrimSpace(stderr.String()), "when they return: "); err != nil || got != want {
			t.Errorf("want %q, got %v: %s", want, err, &stderr)
		}
	}
}

func TestWaitNeedsTheRead(t *testing.T) {
	n := &waitedNode{unreadable: errors.New("the kernel refuses")}
	if got := n.wait(t, 2, "10ms"); got.code != 1 || !strings.Contains(got.stderr, "has not read this host's maps") {
		t.Errorf("got %+v", got)
	}
}
