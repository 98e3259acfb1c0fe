package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestSuggestLists: beside a running agent, the list has a user's maps and none of the agent's.
func TestSuggestLists(t *testing.T) {
	t.Parallel()
	need.Root(t)
	dir := need.BPFFS(t)
	pinSpec(t, dir+"/counters", &ebpf.MapSpec{Name: "counters", Type: ebpf.Hash, KeySize: 4, ValueSize: 8, MaxEntries: 8})
	pinSpec(t, dir+"/queue", &ebpf.MapSpec{Type: ebpf.Queue, ValueSize: 4, MaxEntries: 8})
	name := fmt.Sprint("listed", os.Getpid())
	unpinned, err := ebpf.NewMap(&ebpf.MapSpec{Name: name, Type: ebpf.PerCPUHash, KeySize: 4, ValueSize: 8, MaxEntries: 8})
	must(t, err)
	defer unpinned.Close()
	p := startAgent(t, "a", "--map", dir+"/counters,fields=value:count")
	p.wantStatus(t, "runs", func(s node.Status) bool { return s.Ready })

	r := invoke(t, nil, "suggest", "-o", "json", "--for", "1h")
	var answer struct{ Maps []listedMap }
	if err := json.Unmarshal([]byte(r.stdout), &answer); err != nil {
		t.Fatalf("%v: %+v", err, r)
	}
	want := map[string]advisor.Sharing{dir + "/counters": advisor.AsItIs, dir + "/queue": advisor.NotShared, "name:" + name: advisor.WithOptions}
	for _, m := range answer.Maps {
		ofAgent := slices.ContainsFunc(m.Processes, func(u mapwatch.User) bool { return int(u.ID) == p.PID })
		if ofAgent != (m.Target == dir+"/counters") {
			t.Errorf("the agent holds %+v: %v", m, ofAgent)
		}
		if want[m.Target] == m.Shareable {
			delete(want, m.Target)
		}
	}
	if len(want) > 0 {
		t.Errorf("the list lacks %v:\n%s", want, r.stdout)
	}
}

// TestListedNamesStayText: pins and processes can have names that a terminal would obey.
func TestListedNamesStayText(t *testing.T) {
	var stdout bytes.Buffer
	m := mapwatch.Listed{Target: "/sys/fs/bpf/a\x1b[2J", Name: "rules", Type: "hash", Interfaces: []string{"eth0"},
		Programs: []mapwatch.User{{ID: 1, Name: "filter"}, {ID: 2, Name: "filter"}}, Processes: []mapwatch.User{{ID: 3, Name: "x\ny"}}}
	must(t, printListed(newCall("suggest", nil, &stdout, io.Discard), []advisor.Summary{{Listed: m, Sharing: advisor.AsItIs}}))
	if want := `/sys/fs/bpf/a\x1b[2J  rules  hash  filter on eth0 (x\x0ay)  yes` + "\n"; !strings.HasSuffix(stdout.String(), want) {
		t.Errorf("got\n%swant\n%s", &stdout, want)
	}
}
