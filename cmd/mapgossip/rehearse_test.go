package main

import (
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/node"
)

// TestRehearsalsShown: first comes how many connections would go on, then what is in the way.
func TestRehearsalsShown(t *testing.T) {
	one := func(goOn int, obstacles ...node.Obstacle) node.Rehearsal {
		return node.Rehearsal{Verdict: []string{"yes", "no"}[min(len(obstacles), 1)], Host: "lb-1", State: "alive", Counted: "connections", Total: 812, GoOn: goOn, OK: len(obstacles) == 0, Obstacles: obstacles}
	}
	standby, dead, none := one(812), one(812), one(0)
	standby.Takeover = true
	dead.State = "dead"
	none.Total = 0
	unsafe := one(812, node.Obstacle{Text: "a: b"})
	unsafe.State = "dead"
	open := one(812)
	open.OK, open.Verdict, open.Questions = false, "cannot tell", []node.Question{{Text: "map services is not replicated, and differs"}}
	for _, name := range []string{"bans", "logins"} {
		open.Questions = append(open.Questions, node.Question{Map: name, Text: name, Cause: "it may be a timestamp", Settings: []string{"value.at: same", "value.at: time"}})
	}
	for _, name := range []string{"value.a", "value.b"} {
		open.Questions = append(open.Questions, node.Question{Map: "flows", Text: name, Cause: "programs pass it to the kernel", Values: "7, 9", Settings: []string{name + ": same", name + ": interface"}})
	}
	for _, name := range []string{"lan", "wan"} {
		open.Questions = append(open.Questions, node.Question{Map: name, Kind: "unshared", Text: name + " is a devmap: add 'local: [name:" + name + "]'", Cause: "is a devmap: add", Local: "local: [name:" + name + "]"})
	}
	alike := one(812)
	alike.OK, alike.Verdict = false, "cannot tell"
	for _, name := range []string{"a", "b"} {
		alike.Questions = append(alike.Questions,
			node.Question{Map: "flows", Text: name, Cause: "programs pass it to the kernel", Values: "7, 9", Settings: []string{"value: same", "value." + name + ": same", "value." + name + ": interface"}},
			node.Question{Map: name, Kind: "unshared", Text: name, Cause: "is a devmap: add", Settings: []string{"local: [name:" + name + "]"}})
	}
	var shown strings.Builder
	for _, hosts := range [][]node.Rehearsal{
		{one(812)},
		{standby},
		{one(640, node.Obstacle{Ends: 172, Text: "map nat: this host has no interface wan1: create it"})},
		{one(0, node.Obstacle{Ends: 812, Text: "no program on lb-2 uses map nat: load it"})},
		{one(812, node.Obstacle{Text: "new connections may get ports in use"})},
		{open},
		{alike},
		{unsafe},
		{dead},
		{{Host: "lb-1", Verdict: "yes", OK: true, Total: 9, GoOn: 9, Counted: "connections", NoticeDelay: 3, MapDelays: map[string]float64{"flows": 3, "acl": 0.012}}},
		{{Host: "lb-1", Verdict: "yes", OK: true, Total: 9, GoOn: 9, Counted: "entries", NoticeDelay: 1, MapDelays: map[string]float64{"bans": 1}}},
		{none},
		{one(812), one(812)},
		{one(812), one(0, node.Obstacle{Ends: 800, Text: "a: b"}, node.Obstacle{Ends: 12, Text: "c: d"}), one(812)},
		nil,
	} {
		writeRehearsals(&shown, hosts, false)
		shown.WriteString("\n---\n")
	}
	golden(t, "rehearse.txt", shown.String())
}

func TestRehearse(t *testing.T) {
	at := agentAt(t, newMux(fake.Node{}))
	wantResult(t, invoke(t, nil, "rehearse", "lb-2", "--http", at), result{0, "yes: If lb-2 died now, 812 of 812 connections would go on.\n", ""})
	if r := invoke(t, nil, "rehearse", "--http", at); r.code != 1 || !strings.Contains(r.stdout, "lb-2") || !strings.Contains(r.stdout, "lb-3") || r.stderr != "" {
		t.Errorf("%+v", r)
	}
	wantResult(t, invoke(t, nil, "rehearse", "lb-9", "--http", at),
		result{1, "", "mapgossip: rehearse the end of \"lb-9\": unknown member\n"})
	wantResult(t, invoke(t, nil, "rehearse", "lb-2", "lb-3", "--http", at),
		result{2, "", "mapgossip: rehearse takes one argument at most, HOST; 'mapgossip rehearse --help' says which\n"})
	answer := text(t, api.Rehearsals{Hosts: []node.Rehearsal{{Host: "a&b", Verdict: "no", ReadCode: true}}})
	at = agentAt(t, answers{"GET /v1/rehearsal?member=a%26b": answer})
	wantResult(t, invoke(t, nil, "rehearse", "a&b", "--http", at, "-o", "json"), result{1, answer, ""})
}
