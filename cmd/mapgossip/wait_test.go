package main

import (
	"slices"
	"testing"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/node"
)

func TestUnconfirmedNamesWhoMayLackTheWrite(t *testing.T) {
	alive := gossip.StateAlive
	s := api.Status{Status: node.Status{Ready: true, Members: []node.Member{
		{Node: "self", Self: true, State: alive},
		{Node: "missed", State: gossip.StateDead, Absent: true},
		{Node: "retired", State: gossip.StateLeft},
		{Node: "full", State: alive, Missing: []node.Missing{{Map: "bans", Waiting: 1}}},
		{Node: "silent", State: alive, Unproven: []string{"bans"}},
		{Node: "unloaded", State: alive, Lacks: []string{"bans"}},
		{Node: "other", State: alive, Lacks: []string{"flows"}, Unproven: []string{"flows"}},
	}}}
	want := []string{"missed is down", "full has a kernel map that is full or refuses writes", "silent has not answered", "unloaded does not have the map"}
	if got := unconfirmed(s, "bans"); !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}
