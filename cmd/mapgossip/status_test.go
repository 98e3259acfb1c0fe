package main

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
)

// TestStatusOfTroubles: each trouble has its screen, which gives a reason once, however
// many maps it concerns.
func TestStatusOfTroubles(t *testing.T) {
	const refused = "attach fexit: operation not permitted: this host refuses trampolines"
	three := func(change func(*node.MapStatus)) node.Status {
		s := fake.Well()
		s.Encrypted = true
		for _, name := range []string{"acl", "nat"} {
			m := s.Maps[0]
			m.Name, m.Target, m.HeldBackBy = name, "/sys/fs/bpf/"+name, ""
			s.Maps = append(s.Maps, m)
		}
		for i := range s.Maps {
			change(&s.Maps[i])
		}
		return s
	}
	blind := three(func(m *node.MapStatus) { m.Capture, m.CaptureReason, m.Error = "", "", refused })
	blind.Capture, blind.CaptureReason, blind.Ready, blind.Healthy, blind.InSync = "", refused, false, false, false
	for _, m := range blind.Maps {
		blind.NotReady = append(blind.NotReady, "map "+m.Name+": "+refused)
	}
	blind.Unhealthy = blind.NotReady
	mixed := three(func(m *node.MapStatus) {
		if m.Name != "flows" {
			m.Capture, m.CaptureReason = "scan", "this kernel has no function to hook for array"
		}
		if m.Name == "nat" {
			m.LocalReason = "update map nat in place: not supported by this kernel: its values have 2000 bytes"
		}
	})
	absent := three(func(m *node.MapStatus) {
		if m.Name == "nat" {
			*m = node.MapStatus{Name: m.Name, Target: m.Target, Error: fmt.Sprintf("open map %s: %v; waiting for the map", m.Target, mapwatch.ErrNotFound)}
		}
	})
	absent.Ready, absent.Healthy, absent.InSync = false, false, false
	absent.NotReady = []string{"map nat: " + absent.Maps[2].Error}
	absent.Unhealthy = absent.NotReady
	paired := three(func(m *node.MapStatus) {
		if m.Role, m.Held = node.RoleStandby, 10000; m.Name == "nat" {
			m.Role, m.Held = node.RoleActive, 0
		}
	})
	open := three(func(*node.MapStatus) {})
	open.Encrypted = false
	local := open
	local.Members = append([]node.Member{}, open.Members...)
	local.Members[0].Addr = "127.0.0.1:7946"
	filling := three(func(m *node.MapStatus) {})
	filling.Ready, filling.InSync, filling.NotReady = false, false, []string{"map flows: not filled: no whole exchange of the map with a ready member, such as lb-2, yet"}
	filling.Findings = status.Findings{{Code: status.CodeNotFilled, Map: "flows", Severity: status.NotReady, Evidence: filling.NotReady[0]}}
	filling.Maps[0].Entries = 2500
	split := three(func(*node.MapStatus) {})
	split.Splits = []string{gossip.Split{Seed: "lb.example", Node: "lb-9", Addr: "192.0.2.9:7946"}.String()}
	split.Healthy, split.InSync, split.Unhealthy = false, false, split.Splits
	for name, s := range map[string]node.Status{"split": split, "blind": blind, "mixed": mixed, "absent": absent, "paired": paired, "open": open, "local": local, "filling": filling} {
		at := agentAt(t, answers{
			"GET /v1/status":                         answerOf(t, newMux(fake.Node{State: s}), "/v1/status"),
			"GET /v1/convergence?member=lb-2&rows=0": text(t, api.Views{Members: []node.View{{Node: "lb-1", Self: true, Maps: []node.MapView{{Name: "flows", Entries: 1 << 30}}}, {Node: "lb-2", Maps: []node.MapView{{Name: "flows", Entries: 10000}, {Name: "acl", Entries: 3}}}}}),
		})
		r := invoke(t, nil, "status", "--http", at)
		golden(t, "status-"+name+".txt", r.stdout)
		code := 1
		if s.InSync {
			code = 0
		}
		wantResult(t, r, result{code, r.stdout, ""})
		if n := strings.Count(r.stdout, refused); n > 1 {
			t.Errorf("%s: the reason is told %d times", name, n)
		}
	}
}

// TestStatusWaits: --wait asks again until all members are in sync, also while the agent is
// not there yet. When its time is over, it shows the last answer and fails.
func TestStatusWaits(t *testing.T) {
	asked := 0
	at := agentAt(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s := fake.Sick()
		switch asked++; asked {
		case 1:
			panic(http.ErrAbortHandler)
		case 2:
		default:
			s = fake.Well()
		}
		newMux(fake.Node{State: s}).ServeHTTP(w, r)
	}))
	if r := invoke(t, nil, "status", "--http", at, "--wait", "10m"); r.code != 0 || r.stderr != "" || !strings.Contains(r.stdout, "in sync   yes") || asked != 3 {
		t.Errorf("asked %d times: %+v", asked, r)
	}
	at = agentAt(t, newMux(fake.Node{State: fake.Sick()}))
	if r := invoke(t, nil, "status", "--http", at, "--wait", "1ms"); r.code != 1 || r.stderr != "mapgossip: not in sync after 1ms\n" || !strings.Contains(r.stdout, "in sync   no: ") {
		t.Errorf("%+v", r)
	}
	wantResult(t, invoke(t, nil, "status", "--wait", "60"), result{2, "", "mapgossip: --wait \"60\": want a duration above zero with its unit, such as 500ms, 10s or 2m\n"})
}

// TestStatusWithoutConvergence: status works without the answers of other members.
func TestStatusWithoutConvergence(t *testing.T) {
	s := fake.Sick()
	at := agentAt(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v1/status" {
			w.WriteHeader(http.StatusNotFound)
			return
		}
		fmt.Fprint(w, answerOf(t, newMux(fake.Node{State: s}), "/v1/status"))
	}))
	if r := invoke(t, nil, "status", "--http", at); r.code != 1 || r.stderr != "" || strings.Contains(r.stdout, "filling") {
		t.Errorf("%+v", r)
	}
}

// The zones of members are shown if there are any.
func TestMembersShowZones(t *testing.T) {
	for _, zone := range []string{"", "east"} {
		var b strings.Builder
		writeMembers(&b, []node.Member{{Node: "lb-1", Self: true, Zone: zone}, {Node: "lb-2"}}, time.Now(), true, false)
		if shown := strings.Contains(b.String(), "ZONE") && strings.Contains(b.String(), "east"); shown != (zone != "") {
			t.Errorf("zone %q:\n%s", zone, b.String())
		}
	}
}

// TestStatusWide: --wide=false leaves out columns, as a terminal does, and --wide adds the full reason.
func TestStatusWide(t *testing.T) {
	at := agentAt(t, newMux(fake.Node{State: fake.Sick()}))
	for flag, name := range map[string]string{"--wide": "status-wide.txt", "--wide=false": "status-narrow.txt"} {
		r := invoke(t, nil, "status", flag, "--http", at)
		golden(t, name, r.stdout)
		wantResult(t, r, result{1, r.stdout, ""})
	}
}

// TestCaptureReason: status gives the cause, and --wide the whole reason.
func TestCaptureReason(t *testing.T) {
	const reason = "capture by fexit: attach: no trampolines; use another kernel"
	for _, test := range []struct{ mode, cause, mapError, brief, wide string }{
		{"scan", "no trampolines", "", "scan, because no trampolines (details: --wide)", "scan, because " + reason},
		{"scan", "", "", "scan, because " + reason, "scan, because " + reason},
		{"", "", "", "none, because " + reason, "none, because " + reason},
		{"", "", reason, "none, see above", "none, see above"},
	} {
		s := node.Status{Capture: test.mode, CaptureReason: reason, CaptureCause: test.cause, Maps: []node.MapStatus{{Error: test.mapError}}}
		if got, _ := captureWords(s, false); got != test.brief {
			t.Errorf("got %q, want %q", got, test.brief)
		}
		if got, _ := captureWords(s, true); got != test.wide {
			t.Errorf("--wide: got %q, want %q", got, test.wide)
		}
	}
}

// The short screen has a verdict about this host only if that verdict is no. A pipe keeps the released lines.
func TestStatusVerdicts(t *testing.T) {
	verdict := regexp.MustCompile(`(?m)^(ready|healthy|fit) +(yes|no)`)
	unready := fake.Well()
	unready.Ready, unready.NotReady = false, []string{"map flows: not filled"}
	for _, test := range []struct {
		state      node.Status
		args, want string
	}{
		{fake.Well(), "status --wide=false", ""},
		{fake.Well(), "status", "ready yes, healthy yes"},
		{fake.Well(), "status --wide", "ready yes, healthy yes, fit yes"},
		{unready, "status --wide=false", "ready no, fit no"},
		{unready, "status", "ready no, healthy yes"},
		{fake.Sick(), "status --wide=false", "ready no, healthy no, fit no"},
	} {
		screen := invoke(t, []string{"MAPGOSSIP_HTTP=" + agentAt(t, newMux(fake.Node{State: test.state}))}, strings.Fields(test.args)...).stdout
		var shown []string
		for _, found := range verdict.FindAllStringSubmatch(screen, -1) {
			shown = append(shown, found[1]+" "+found[2])
		}
		if got := strings.Join(shown, ", "); got != test.want {
			t.Errorf("%s shows %q, want %q:\n%s", test.args, got, test.want, screen)
		}
	}
}

// While the kernel attaches the hooks, status does not claim that the maps are missing.
func TestStatusWhileHooksAttach(t *testing.T) {
	s := fake.Well()
	s.Capture, s.CaptureReason, s.Maps[0].Capture = "", "", ""
	s.Findings = status.Findings{{Code: status.CodeAttaching}}
	if got, _ := captureWords(s, false); got != "none yet: the kernel is still attaching the hooks" {
		t.Error(got)
	}
	if got, _ := captureWords(node.Status{}, false); got != "none: the agent has not opened any map" {
		t.Error(got)
	}
}

// Ctrl-C prints the last status, also if it interrupts a query.
func TestStatusInterruptedInQuery(t *testing.T) {
	for flag, want := range map[string]string{"--wide": "in sync   no: ", "--self": "is not fit"} {
		ctx, interrupt := context.WithCancel(t.Context())
		var asked atomic.Int64
		at := agentAt(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/fitz" || asked.Add(1) == 1 {
				newMux(fake.Node{State: fake.Sick()}).ServeHTTP(w, r)
				return
			}
			interrupt()
			<-r.Context().Done()
		}))
		var stdout, stderr strings.Builder
		code := run(ctx, []string{"status", flag, "--wait", "10m", "--http", at}, nil, testPlaces(), &stdout, &stderr)
		if code != exitFailed || !strings.Contains(stdout.String(), want) || stderr.Len() > 0 {
			t.Errorf("%s: exit code %d, output:\n%s%s", flag, code, &stdout, &stderr)
		}
		interrupt()
	}
}

func TestStatusWithoutAddress(t *testing.T) {
	const unspecified = "0.0.0.0:7946"
	s := api.Status{Address: unspecified, AddressFrom: "waiting for interface wg0", Members: []node.Member{{Node: "lb-1", Self: true, Addr: unspecified}}}
	var b strings.Builder
	writeStatus(&b, s, nil, time.Now(), detail{}, false)
	if strings.Contains(b.String(), unspecified) || !strings.Contains(b.String(), "none (waiting for interface wg0)") {
		t.Error(b.String())
	}
}

// An empty cell would shift the later columns for a script.
func TestMembersWithoutVersion(t *testing.T) {
	var b strings.Builder
	writeMembers(&b, []node.Member{{Node: "lb-1", Self: true}, {Node: "lb-2"}}, time.Now(), true, false)
	if strings.Count(b.String(), "unknown") != 2 {
		t.Error(b.String())
	}
}

// An unready host in a large cluster asks only the partners of its latest exchanges for their progress.
func TestStatusAsksFewMembers(t *testing.T) {
	s := fake.Large(1000)
	s.Ready = false
	at := agentAt(t, answers{
		"GET /v1/status": text(t, s),
		"GET /v1/convergence?member=lb-100&member=lb-200&member=lb-400&member=lb-500&member=lb-700&member=lb-800&member=lb-1000&member=lb-101&rows=0": text(t,
			api.Views{Members: []node.View{{Node: "lb-100", Maps: []node.MapView{{Name: "flows", Entries: 1 << 30}}}}}),
	})
	if r := invoke(t, nil, "status", "--http", at); !strings.Contains(r.stdout, "map flows: filling:") {
		t.Errorf("%+v", r)
	}
}
