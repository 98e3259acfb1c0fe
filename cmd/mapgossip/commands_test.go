package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
)

// answers is an agent with fixed answers, by method, path and body of the request.
type answers map[string]string

func (a answers) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	asked := strings.TrimSpace(r.Method + " " + r.URL.RequestURI() + " " + string(body))
	text, ok := a[asked]
	if !ok {
		w.WriteHeader(http.StatusNotFound)
		text = fmt.Sprintf(`{"error": %q}`, "no answer to "+asked)
	}
	fmt.Fprint(w, text)
}

func text(t *testing.T, value any) string {
	t.Helper()
	b, err := json.Marshal(value)
	if err != nil {
		t.Fatal(err)
	}
	return string(b) + "\n"
}

// flowEntry is an entry with types.
func flowEntry() node.Entry {
	return node.Entry{
		Map: "flows", Key: "0a000001bb01", KeyText: "{saddr: 10.0.0.1, dport: 443}", Value: "2a00000000000000", ValueText: "{packets: 42}",
		Node: "lb-2", Time: fake.Now().Add(-3*time.Second + 123456789), Logical: 2, Kernel: &node.KernelValue{Present: true, Value: "2a00000000000000", ValueText: "{packets: 42}"},
	}
}

// entryFixtures are entries in every state.
func entryFixtures() []node.Entry {
	plain := node.Entry{Map: "acl", Key: "00000001", Value: "01", Node: "lb-1", Time: fake.Now().Add(-time.Hour), Kernel: &node.KernelValue{Present: true, Value: "01"}}
	list := []node.Entry{flowEntry(), plain}
	add := func(change func(*node.Entry)) {
		e := plain
		change(&e)
		list = append(list, e)
	}
	add(func(e *node.Entry) { e.Deleted, e.Value, e.Kernel = true, "", &node.KernelValue{} })
	add(func(e *node.Entry) { e.Deleted, e.Value = true, "" })
	add(func(e *node.Entry) { e.Pending, e.Kernel = true, &node.KernelValue{} })
	add(func(e *node.Entry) { e.Evicted, e.Kernel = true, &node.KernelValue{} })
	add(func(e *node.Entry) { e.Kernel = &node.KernelValue{Present: true, Value: "02"} })
	add(func(e *node.Entry) { e.Kernel = &node.KernelValue{Present: true, Value: "02", Alike: true} })
	add(func(e *node.Entry) { e.Kernel = nil })
	add(func(e *node.Entry) { e.Value = strings.Repeat("ab", 100) })
	add(func(e *node.Entry) { e.Node, e.Time, e.Value = "", time.Time{}, "" })
	add(func(e *node.Entry) { e.Found, e.Logical = true, 2357843295 })
	add(func(e *node.Entry) { e.ValueText, e.ValueAges = "{seen: 86400}", "{seen: 1h ago}" })
	return list
}

// TestAnswersShown: every command prints an agent's answer as a table or, with -o json,
// byte for byte.
func TestAnswersShown(t *testing.T) {
	e := flowEntry()
	other, gone := e, e
	other.Node, other.Time, other.ValueText, other.Value = "lb-1", e.Time.Add(-time.Second), "{packets: 41}", "2900000000000000"
	gone.Deleted, gone.Value, gone.ValueText, gone.Kernel = true, "", "", nil
	held := func(members ...node.Copy) string { return text(t, api.Copies{Key: e.Key, Members: members}) }
	self := node.Copy{Node: "lb-1", Self: true, Entry: &e}
	rows := ""
	for _, e := range entryFixtures() {
		rows += text(t, e)
	}
	keys := func(failed string) string {
		return text(t, api.Keys{Members: []node.MemberKeys{
			{Node: "lb-1", Self: true, Keys: []string{"0123456789abcdef"}, Kept: true},
			{Node: "lb-2", Keys: []string{"fedcba9876543210", "0123456789abcdef"}},
			{Node: "lb-3", Error: failed, Keys: []string{}},
		}})
	}
	new := "AAAAAAAAAAAAAAAAAAAAAA=="
	file := writeFile(t, "# new\n"+new+"\n", 0o600)
	for _, test := range []struct {
		golden string
		args   []string
		asked  string
		answer string
		stderr string // after ADDR; the code is 1 then
	}{
		{"get.txt", []string{"get", "flows", "saddr=10.0.0.1,dport=443"}, "GET /v1/maps/flows/entries/saddr=10.0.0.1%2Cdport=443", text(t, e), ""},
		{"get-members.txt", []string{"get", "flows", "0a 00/%", "--members"}, "GET /v1/maps/flows/entries/0a%2000%2F%25/members",
			held(self, node.Copy{Node: "lb-2", Entry: &other}, node.Copy{Node: "lb-3", Entry: &gone}, node.Copy{Node: "lb-4"}, node.Copy{Node: "lb-5", Error: "no answer within 3 s"},
				node.Copy{Node: "lb-6", Mismatch: status.MismatchMap, Error: `map "flows": unknown map: this member replicates acl`},
				node.Copy{Node: "lb-7", Mismatch: status.MismatchLayout, Error: "its map has another layout: hash, key 6 bytes, value 16 bytes"}), ""},
		{"get-equal.txt", []string{"get", "flows", "0a", "--members"}, "GET /v1/maps/flows/entries/0a/members", held(self, node.Copy{Node: "lb-2", Entry: &e}), ""},
		{"get-history.txt", []string{"get", "flows", "0a", "--history"}, "GET /v1/maps/flows/entries/0a/history",
			text(t, node.History{Key: e.Key, Begins: fake.Now().Add(-time.Hour), Entries: []node.Entry{e, gone}}), ""},
		{"undo.txt", []string{"undo", "flows", "--since", "2030-01-31T13:00:00+01:00", "--by", "lb-2", "--by", "lb-3"},
			"POST /v1/maps/flows/undo?by=lb-2%2Clb-3&dry_run=false&force=false&since=2030-01-31T12%3A00%3A00Z",
			text(t, node.UndoReport{WriteReport: node.WriteReport{Map: "flows", Keys: 9, Added: 5, Deleted: 1}, Authors: map[string]int{"lb-2": 8, "lb-3": 1}, Later: 1, Expired: 2,
				NotRestored: "the sums of counters", Revert: "mapgossip undo flows --since 2030-01-31T12:10:00Z --by lb-1 --until 2030-01-31T12:10:01Z"}), ""},
		{"dump.txt", []string{"dump", "flows", "--tombstones"}, "GET /v1/maps/flows/entries?tombstones=1", rows, ""},
		{"dump-none.txt", []string{"dump", "flows"}, "GET /v1/maps/flows/entries", "", ""},
		{"diff.txt", []string{"diff", "flows", "lb-2"}, "GET /v1/maps/flows/diff?member=lb-2",
			text(t, node.Difference{Key: e.Key, KeyText: e.KeyText, Here: &other, There: &e, Newer: "there"}) + text(t, node.Difference{Key: "00", Here: &gone, Newer: "here"}), ""},
		{"diff-one.txt", []string{"diff", "flows", "lb-2"}, "GET /v1/maps/flows/diff?member=lb-2", text(t, node.Difference{Key: "00", There: &gone, Newer: "there"}), ""},
		{"diff-equal.txt", []string{"diff", "flows", "lb&2"}, "GET /v1/maps/flows/diff?member=lb%262", "", ""},
		{"scan.txt", []string{"scan", "flows"}, "POST /v1/maps/flows/scan", text(t, node.ScanReport{Map: "flows", Elements: 10000, DurationMS: 1234}), ""},
		{"scan-differed.txt", []string{"scan", "flows"}, "POST /v1/maps/flows/scan", text(t, node.ScanReport{Map: "flows", Elements: 1, Differed: 7, Stamped: 4, Written: 2, DurationMS: 80}), ""},
		{"takeover.txt", []string{"takeover"}, "POST /v1/roles/active", text(t, api.Roles{Maps: []node.RoleReport{
			{Map: "flows", Role: node.RoleActive, Written: 120000, DurationMS: 341.2}, {Map: "nat", Role: node.RoleActive, Written: 1, DurationMS: 3}}}), ""},
		{"takeover-full.txt", []string{"takeover", "flows", "a&b"}, "POST /v1/roles/active?map=flows&map=a%26b", text(t, api.Roles{Maps: []node.RoleReport{
			{Map: "flows", Role: node.RoleActive, Written: 8, DurationMS: 1, Error: "2 entries are not in the kernel map: map is full"}}}),
			"map flows: 2 entries are not in the kernel map: map is full"},
		{"takeover-none.txt", []string{"takeover"}, "POST /v1/roles/active", text(t, api.Roles{}), ""},
		{"standby.txt", []string{"standby"}, "POST /v1/roles/standby", text(t, api.Roles{Maps: []node.RoleReport{{Map: "flows", Role: node.RoleStandby}}}), ""},
		{"handover.txt", []string{"handover", "lb-2"}, "POST /v1/members/lb-2/handover",
			text(t, node.HandoverReport{From: "lb-1", To: "lb-2", Maps: []string{"flows"}, Written: 1624, DurationMS: 116}), ""},
		{"sync.txt", []string{"sync"}, "POST /v1/sync", `{"synced":true,"in_sync":true}` + "\n", ""},
		{"sync-not.txt", []string{"sync"}, "POST /v1/sync", `{"synced":true,"in_sync":false}` + "\n", ""},
		{"keys.txt", []string{"keys"}, "GET /v1/keys", keys("no answer within 3 s"), ""},
		{"keys.txt", []string{"keys", "list"}, "GET /v1/keys", keys("no answer within 3 s"), ""},
		{"keys-install.txt", []string{"keys", "install", file}, "POST /v1/keys/install " + new, keys(""), ""},
		{"keys-use.txt", []string{"keys", "use", "0123456789abcdef"}, "POST /v1/keys/0123456789abcdef/use", keys("no answer within 3 s"),
			"change keys: lb-3 did not confirm the change: fix what each one reports, then repeat the command"},
		{"keys-install.txt", []string{"keys", "remove", "0123"}, "POST /v1/keys/0123/remove", keys(""), ""},
	} {
		at := agentAt(t, answers{"GET /v1/members": text(t, api.Members{}), test.asked: test.answer})
		code, stderr := 0, ""
		if test.stderr != "" {
			code, stderr = 1, "mapgossip: "+test.stderr+"\n"
		}
		if strings.HasPrefix(test.asked, "POST /v1/keys/install") {
			stderr = installNote + "\n"
		}
		args := append(test.args, "--http", at)
		r := invoke(t, nil, args...)
		golden(t, test.golden, r.stdout)
		wantResult(t, r, result{code, r.stdout, stderr})
		wantResult(t, invoke(t, nil, append(args, "-o", "json")...), result{code, test.answer, stderr})
	}
}

// TestDiffExitCode: only with --exit-code are differences a failure.
func TestDiffExitCode(t *testing.T) {
	at := agentAt(t, answers{
		"GET /v1/maps/flows/diff?member=lb-2": text(t, node.Difference{Key: "00", Newer: "here"}),
		"GET /v1/maps/flows/diff?member=lb-3": "",
		"GET /v1/members":                     text(t, api.Members{}),
	})
	for _, format := range []string{"table", "json"} {
		for args, code := range map[string]int{"lb-2": 0, "lb-2 --exit-code": 1, "lb-3 --exit-code": 0} {
			if r := invoke(t, nil, append([]string{"diff", "flows", "--http", at, "-o", format}, strings.Fields(args)...)...); r.code != code || r.stderr != "" {
				t.Errorf("%s, %s: %+v, want code %d", args, format, r, code)
			}
		}
	}
}

func TestEntriesShown(t *testing.T) {
	var shown strings.Builder
	for _, e := range entryFixtures() {
		writeEntry(&shown, e, fake.Now(), false)
		shown.WriteString("\n")
	}
	golden(t, "entries.txt", shown.String())
}

func TestCommandFaults(t *testing.T) {
	at := agentAt(t, answers{
		"GET /v1/maps/flows/entries": `{"key":"00"}` + "\n" + `{"error":"node has stopped"}` + "\n",
		"GET /v1/maps/cut/entries":   `{"key":"00"}` + "\n" + `{"ke`,
	})
	two := writeFile(t, strings.Repeat("AAAAAAAAAAAAAAAAAAAAAA==\n", 2), 0o600)
	for _, test := range []struct {
		args   string
		code   int
		stderr string
	}{
		{"get flows", 2, "get takes 2 arguments, NAME and KEY; 'mapgossip get --help' says which"},
		{"dump", 2, "dump needs NAME; 'mapgossip dump --help' says what may follow"},
		{"scan flows acl", 2, "scan takes one argument, NAME; 'mapgossip scan --help' says which"},
		{"sync now", 2, "unexpected argument \"now\": sync takes flags only; 'mapgossip sync --help' lists them"},
		{"delete flows 22 23", 2, "unexpected argument \"23\": delete one key at a time or use 'load --delete', and quote a key that has blanks"},
		{"get flows 00 -o xml", 2, "--output \"xml\": want table or json"},
		{"keys instal x", 2, "keys: unknown word \"instal\": did you mean install?"},
		{"keys frobnicate", 2, "keys: unknown word \"frobnicate\": 'mapgossip keys --help' says what there is"},
		{"keys use", 2, "keys use takes one argument, FINGERPRINT; 'mapgossip keys --help' says what there is"},
		{"keys list all", 2, "keys list: unexpected argument \"all\": 'mapgossip keys --help' says what there is"},
		{"keys install /nonexistent", 2, "read keyring /nonexistent: no such file or directory; copy that of another member, or make the first one with 'mapgossip keygen > FILE'"},
		{"keys install " + two, 2, "keys install: " + two + " has 2 keys: give a file with the new one only"},
		{"completion tcsh", 2, "completion for \"tcsh\": there is one for bash, zsh and fish"},
		{"get nothing 00", 1, "no answer to GET /v1/maps/nothing/entries/00"},
		{"diff flows lb-9", 1, "no answer to GET /v1/maps/flows/diff?member=lb-9"},
		{"watch nothing", 1, "no answer to GET /v1/maps/nothing/watch"},
		{"watch /", 2, "open map: malformed target \"/\": a pin is a file, this path ends in a slash; '/*' stands for all maps there"},
		{"dump nothing", 1, "no answer to GET /v1/maps/nothing/entries"},
		{"dump flows -o json", 1, "node has stopped"},
		{"dump cut -o json", 1, "the agent at ADDR hung up: is it just stopping?"},
	} {
		r := invoke(t, []string{"MAPGOSSIP_HTTP=" + at}, strings.Fields(test.args)...)
		if want := "mapgossip: " + strings.ReplaceAll(test.stderr, "ADDR", at) + "\n"; r.code != test.code || r.stderr != want {
			t.Errorf("%s: code %d, stderr %q; want %d, %q", test.args, r.code, r.stderr, test.code, want)
		} else if r.stdout != "" && !strings.Contains(test.args, "-o json") { // rows that came before the fault
			t.Errorf("%s: printed %q, the head of a table without rows", test.args, r.stdout)
		}
	}
}

// TestAnswersCannotMoveTheCursor: text from other hosts and programs cannot control the
// terminal.
func TestAnswersCannotMoveTheCursor(t *testing.T) {
	e := flowEntry()
	e.Node, e.ValueText = "lb\x1b[2J\u202e", "a\nb\u009b"
	at := agentAt(t, answers{"GET /v1/maps/flows/entries": text(t, e), "GET /v1/maps/flows/entries/0a": text(t, e)})
	for _, args := range [][]string{{"dump", "flows"}, {"get", "flows", "0a"}} {
		r := invoke(t, nil, append(args, "--http", at)...)
		if strings.ContainsAny(r.stdout, "\x1b\u202e\u009b") || !strings.Contains(r.stdout, `lb\x1b[2J\u202e`) || !strings.Contains(r.stdout, `a\x0ab\x9b`) {
			t.Errorf("%s: %q", args, r.stdout)
		}
	}
}

func TestMerge(t *testing.T) {
	at := agentAt(t, answers{"POST /v1/clusters/lb-9:99/merge": `{"merged":"lb-9:99"}`})
	wantResult(t, invoke(t, nil, "merge", "lb-9:99", "--http", at),
		result{0, "this agent and lb-9:99 are in the same cluster: 'mapgossip members' lists its members\n", ""})
	at = agentAt(t, newMux(unmergeable{}))
	wantResult(t, invoke(t, nil, "merge", "lb-9", "--http", at),
		result{1, "", "mapgossip: lb-9 does not answer\n"})
}

// unmergeable is a Node that reaches no seed.
type unmergeable struct{ fake.Node }

func (unmergeable) Merge(_ context.Context, seed string) error {
	return errors.New(seed + " does not answer")
}

func TestRemove(t *testing.T) {
	at := agentAt(t, newMux(fake.Node{}))
	wantResult(t, invoke(t, nil, "remove", "lb-3", "--http", at),
		result{0, "lb-3 is removed: the cluster no longer expects it. If it comes back, it takes the cluster's state.\n", ""})
	wantResult(t, invoke(t, nil, "remove", "lb-1", "--http", at),
		result{1, "", "mapgossip: remove member lb-1: member is alive\n"})
	wantResult(t, invoke(t, nil, "remove", "lb-3", "lb-1", "lb-4", "--http", at), result{1,
		"lb-3 is removed: the cluster no longer expects it. If it comes back, it takes the cluster's state.\n" +
			"lb-4 is removed: the cluster no longer expects it. If it comes back, it takes the cluster's state.\n",
		"mapgossip: remove member lb-1: member is alive\n"})
	wantResult(t, invoke(t, nil, "remove", "--http", at),
		result{2, "", "mapgossip: remove takes one NODE or several; 'mapgossip remove --help' says which\n"})
	stopped := agentAt(t, newMux(fake.Node{Err: node.ErrStopped}))
	wantResult(t, invoke(t, nil, "remove", "lb-3", "lb-4", "--http", stopped),
		result{1, "", "mapgossip: node has stopped\n"})
}
