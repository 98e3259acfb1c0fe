package main

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/node"
)

func TestStatusMembers(t *testing.T) {
	s := fake.Well()
	s.Members = append(s.Members, s.Members[1], node.Member{Node: "stopped", State: "left"})
	at := agentAt(t, newMux(fake.Node{State: s}))
	for args, code := range map[string]int{
		"": 0, "--members 1": 0, "--members 2": 0,
		"--members 3": 1, "--members 3 -o json": 1, "--members 3 --wait 1ms": 1,
		"--members 0": 2, "--members=": 2, "--members two": 2, "--members 2 --self": 2,
	} {
		r := invoke(t, []string{"MAPGOSSIP_MEMBERS=true"}, append([]string{"status", "--http", at}, strings.Fields(args)...)...)
		if r.code != code || code == 1 && !strings.Contains(r.stderr, "has 2 living members, and --members demands 3") {
			t.Errorf("status %s: code %d, want %d: %s", args, r.code, code, r.stderr)
		}
	}
}

func TestStatusWaitsForMembers(t *testing.T) {
	var asked atomic.Int32
	at := agentAt(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s := fake.Well()
		if asked.Add(1) == 1 {
			s.Members = s.Members[:1]
		}
		newMux(fake.Node{State: s}).ServeHTTP(w, r)
	}))
	if r := invoke(t, nil, "status", "--http", at, "--members", "2", "--wait", "10m"); r.code != exitOK || asked.Load() != 2 {
		t.Errorf("asked %d times: %+v", asked.Load(), r)
	}
}

func TestStatusVerdictCountsMembers(t *testing.T) {
	for _, inSync := range []bool{true, false} {
		s := fake.Well()
		s.InSync = inSync
		at := agentAt(t, newMux(fake.Node{State: s}))
		for least, short := range map[string]bool{"2": false, "3": true} {
			verdict, _, _ := strings.Cut(invoke(t, nil, "status", "--http", at, "--members", least).stdout, "\nready")
			if strings.Contains(verdict, "in sync   yes") != (inSync && !short) || strings.Contains(verdict, "--members demands") != short {
				t.Errorf("in sync %v, --members %s:\n%s", inSync, least, verdict)
			}
		}
	}
}
