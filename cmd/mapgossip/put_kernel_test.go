package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
)

// kernelRule is the value of the map of ruleAgent, whose key has one member, dst_port.
type kernelRule struct {
	Until   uint64
	Backend uint32
	Port    [2]byte
	Action  uint16
}

// ruleAgent is an agent with one map, rules.
type ruleAgent struct {
	t      *testing.T
	kernel *ebpf.Map
	http   string
	log    string
}

func startRuleAgent(t *testing.T, forms string) ruleAgent {
	u16 := &btf.Int{Name: "u16", Size: 2}
	path := filepath.Join(need.BPFFS(t), "rules")
	a := ruleAgent{t: t, log: filepath.Join(t.TempDir(), "log")}
	a.kernel = pinSpec(t, path, &ebpf.MapSpec{Type: ebpf.Hash, KeySize: 2, ValueSize: 16, MaxEntries: 16,
		Key: &btf.Struct{Name: "flow", Size: 2, Members: []btf.Member{{Name: "dst_port", Type: u16}}},
		Value: &btf.Struct{Name: "rule", Size: 16, Members: []btf.Member{{Name: "until", Type: &btf.Int{Name: "u64", Size: 8}},
			{Name: "backend", Type: &btf.Int{Name: "u32", Size: 4}, Offset: 64}, {Name: "port", Type: u16, Offset: 96}, {Name: "action", Type: u16, Offset: 112}}}})
	log, err := os.Create(a.log)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	p := startAgentLogging(t, log, nil, "a", "--map", path+",expire=1h,fields=value.until:time ms deadline"+forms)
	a.http = p.http.String()
	a.run("status", "--wait", "2m")
	return a
}

// run runs a command that must succeed.
func (a ruleAgent) run(args ...string) result {
	a.t.Helper()
	r := invoke(a.t, nil, append(args, "--http", a.http)...)
	if r.code != exitOK {
		a.t.Fatalf("%q: %+v", args, r)
	}
	return r
}

// request sends a request about the map, which is a POST if it has a body.
func (a ruleAgent) request(route, body string) string {
	a.t.Helper()
	method := http.MethodGet
	if body != "" {
		method = http.MethodPost
	}
	request, _ := http.NewRequestWithContext(a.t.Context(), method, "http://localhost/v1/maps/rules/"+route, strings.NewReader(body))
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", strings.TrimPrefix(a.http, "unix:"))
	}}
	response, err := transport.RoundTrip(request)
	if err != nil {
		a.t.Fatal(err)
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	return string(text)
}

// https returns the rule that a program finds for a packet to port 443.
func (a ruleAgent) https() (rule kernelRule) {
	a.t.Helper()
	if err := a.kernel.Lookup([]byte{1, 0xbb}, &rule); err != nil {
		a.t.Fatal(err)
	}
	return rule
}

func monotonicMilliseconds() uint64 {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &now)
	return uint64(now.Nano() / 1e6)
}

const ruleForms = ",key.dst_port:port,value.port:port,value.backend:ipv4-host-order"

func TestWritesTakeTimesInWords(t *testing.T) {
	a := startRuleAgent(t, ruleForms)
	const inTwoHours = `{"key": {"dst_port": 443}, "value": {"until": "in 2h"}}`
	for name, write := range map[string]func(){
		"put":   func() { a.run("put", "rules", "dst_port=443", "action=1", "until=+2h", "--strict") },
		"list":  func() { a.run("load", "rules", writeFile(t, "dst_port=443\n", 0o600), "--value", "until=+2h") },
		"body":  func() { a.request("put", inTwoHours) },
		"batch": func() { a.request("load?typed=1", inTwoHours) },
		"date": func() {
			a.run("put", "rules", "dst_port=443", "until="+time.Now().Add(2*time.Hour).Format(time.RFC3339Nano))
		},
	} {
		a.run("put", "rules", "dst_port=443", "action=0", "until=0")
		const hours, rounding = 2 * 3600_000, 1000
		before := monotonicMilliseconds()
		write()
		if until := a.https().Until; until < before+hours-rounding || until > monotonicMilliseconds()+hours+rounding {
			t.Errorf("%s: the kernel map has %d at %d", name, until, before)
		}
	}

	a.run("put", "rules", "dst_port=443", "action=0", "until=2100-01-31T12:00:00Z")
	was := a.https()
	entry := a.request("entries/dst_port=443?typed=1&times=rfc3339", "")
	if strings.Count(entry, `"until": "2100-01-31T12:00:00Z"`) != 2 {
		t.Errorf("the entry and its element lack the date: %s", entry)
	}
	if answer := a.request("put", entry); strings.Contains(answer, "warning") || a.https() != was {
		t.Errorf("posting the entry back gives %+v: %s", a.https(), answer)
	}
	if log, _ := os.ReadFile(a.log); !strings.Contains(string(log), `dst_port\":443`) {
		t.Errorf("the log lacks the key of a body:\n%s", log)
	}

	seconds := time.Now().Unix()
	for value, want := range map[string]string{
		fmt.Sprint("until=", seconds): "looks like wall-clock time", "until=1990-01-01T00:00:00Z": "begins at its boot",
		"backend=now": "is no IPv4 address", "action=now": "is no time field", "until=1h": "a time field takes", "until=9999-01-01T00:00:00Z": "so late",
	} {
		if r := invoke(t, nil, "put", "rules", "dst_port=443", value, "--http", a.http); !strings.Contains(r.stderr, want) {
			t.Errorf("%s: %+v", value, r)
		}
	}
	number := fmt.Sprintf(`{"key": {"dst_port": 22}, "value": {"until": %d}}`, seconds)
	if answer := a.request("load?typed=1", number); !strings.Contains(answer, "wall-clock") || !strings.Contains(answer, "nothing was written") {
		t.Errorf("Unix seconds in a batch: %s", answer)
	}
	if answer := a.request("load?typed=1&strict=0", number); !strings.Contains(answer, "wall-clock") || strings.Contains(answer, "error") {
		t.Errorf("Unix seconds in a lenient batch: %s", answer)
	}
	if answer := a.request("put", number); strings.Contains(answer, "warning") {
		t.Errorf("a number that the map holds: %s", answer)
	}
}

func TestPutSaysWhenAnEntryExpires(t *testing.T) {
	a := startRuleAgent(t, ruleForms)
	for value, want := range map[string]string{"until=+48h10m": "expires in 2d0h", "until=0": ""} {
		tty, shown := terminal(t)
		run(t.Context(), []string{"put", "rules", "dst_port=443", value, "--http", a.http}, nil, testPlaces(), tty, os.Stderr)
		if screen := shown(); !strings.Contains(screen, want) || strings.Contains(screen, "expires") != (want != "") {
			t.Errorf("%s on a terminal: %s", value, screen)
		}
		if piped := a.run("put", "rules", "dst_port=443", value).stdout; strings.Contains(piped, "expires") {
			t.Errorf("%s into a pipe: %s", value, piped)
		}
	}
}

func TestHostsMayDifferInForms(t *testing.T) {
	declared, plain := startRuleAgent(t, ruleForms), startRuleAgent(t, "")
	want := kernelRule{Backend: 0xc0000201, Port: [2]byte{0x1f, 0x90}}
	r := declared.run("put", "rules", "dst_port=443", "backend=192.0.2.1", "port=8080")
	if got := declared.https(); got != want || r.stderr != "" {
		t.Errorf("the kernel map has %+v: %+v", got, r)
	}
	if table := declared.run("dump", "rules").stdout; !strings.Contains(table, "{dst_port: 443}") || !strings.Contains(table, "backend: 192.0.2.1, port: 8080") {
		t.Errorf("dump prints:\n%s", table)
	}
	if page := declared.request("search?q=192.0.2.0/24", ""); !strings.Contains(page, `"matches": 1`) {
		t.Errorf("a search for the address gives %s", page)
	}

	dump := declared.run("dump", "rules", "-o", "json").stdout
	plain.run("load", "rules", writeFile(t, dump, 0o600), "--strict")
	if got := plain.https(); got != want {
		t.Errorf("a host without forms loads %+v", got)
	}
	declared.run("load", "rules", writeFile(t, plain.run("dump", "rules", "-o", "json").stdout, 0o600), "--strict")
	if got := declared.https(); got != want {
		t.Errorf("a host with forms loads %+v", got)
	}
	var e node.Entry
	_ = json.Unmarshal([]byte(dump), &e)
	if r := plain.run("put", "rules", e.KeyText, e.ValueText); !strings.Contains(r.stdout, "1 renewed") || r.stderr != "" {
		t.Errorf("the texts of the dump give %+v", r)
	}

	isBigEndian := binary.NativeEndian.Uint16([]byte{0, 1}) == 1
	for _, args := range [][]string{
		{"put", "rules", "dst_port=22", "action=1"}, {"put", "rules", "0x0001", "port=22", "until=now"}, {"get", "rules", "dst_port=22"},
		{"load", "rules", writeFile(t, "dst_port=22\n", 0o600), "--value", "action=1"}, {"delete", "rules", "dst_port=22"},
	} {
		if r := invoke(t, nil, append(args, "--http", plain.http)...); strings.Count(r.stderr, "byte order") != 1 && !isBigEndian {
			t.Errorf("%q without forms: %+v", args, r)
		}
	}
}

func TestPutJoinsOnlyNamedMembers(t *testing.T) {
	for words, want := range map[string]string{"a=1 b.c=2": "a=1 b.c=2", "1": "1", "1 2": "", "a=1 2": "", "192.0.2.1 a=1": ""} {
		if got, err := joinValue(strings.Fields(words)); got != want || (err != nil) != (want == "") {
			t.Errorf("%s gives %q, %v", words, got, err)
		}
	}
}
