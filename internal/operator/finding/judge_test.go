package finding

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

var now = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

// adviceFor returns the advice for a member in that state.
func adviceFor(s status.Status) []string { return Judge(Facts{Status: s, Now: now}).Advice }

// TestAdviseOfClocks checks that the advice blames the clock that differs from most. With only one
// other member, it blames neither clock.
func TestAdviseOfClocks(t *testing.T) {
	other := func(name string, offsetMS float64) status.Member {
		return status.Member{Node: name, State: "alive", InSync: true, LastSync: now, ClockOffsetMS: offsetMS, RTTMS: 1}
	}
	for _, test := range []struct {
		name   string
		own    float64
		others []status.Member
		want   []string
	}{
		{"all agree", 0, []status.Member{other("b", 2), other("c", -3)}, nil},
		{"this one", 60000, []status.Member{other("b", -60000), other("c", -60100)}, []string{"this host's clock is off by +1m: fix it (NTP), else its changes win or lose wrongly"}},
		{"one of the others", -10, []status.Member{other("b", 0), other("c", 60000), other("d", 10)}, []string{"the clock of c is off by +1m: fix it (NTP), else the one that is behind loses conflicts"}},
		{"one of two", 2000, []status.Member{other("b", -2000)}, []string{"the clocks of this host and of b are 2s apart: fix the one that is wrong (NTP), else the one that is behind loses conflicts"}},
	} {
		s := status.Status{Ready: true, Healthy: true, InSync: true, Encrypted: true, ClockOffsetMS: test.own, Members: test.others}
		if got := adviceFor(s); !slices.Equal(got, test.want) {
			t.Errorf("%s: %q, want %q", test.name, got, test.want)
		}
	}
}

// TestAdviseNothingHeldBack checks that removing a dead member that is not expected back is advised
// only if tombstones wait for that member.
func TestAdviseNothingHeldBack(t *testing.T) {
	s := status.Status{Ready: true, Encrypted: true,
		Members: []status.Member{{Node: "lb-2", State: "dead", Addr: "127.0.0.2:7946"}},
		Maps:    []status.MapStatus{{Name: "flows", Bound: true, HeldBackBy: "lb-2"}},
	}
	if advice := strings.Join(adviceFor(s), "\n"); strings.Contains(advice, "mapgossip remove") {
		t.Errorf("no delete waits for lb-2, and the advice is: %s", advice)
	}
	s.Maps[0].Tombstones = 1
	if advice := strings.Join(adviceFor(s), "\n"); !strings.Contains(advice, "1 delete wait") {
		t.Errorf("a delete waits for lb-2, and the advice is: %s", advice)
	}
}

// TestAdviseOfRenamedHost checks that a host's old name is not reported as down if a live member
// has the same address.
func TestAdviseOfRenamedHost(t *testing.T) {
	s := status.Status{Ready: true, Encrypted: true, Members: []status.Member{
		{Node: "fw-1", State: "alive", Self: true, InSync: true, Addr: "127.0.0.1:7946"},
		{Node: "fw-2", State: "alive", InSync: true, Addr: "127.0.0.2:7946"},
		{Node: "localhost", State: "dead", Addr: "127.0.0.2:7946"}}}
	want := []string{"localhost has gone, and fw-2 is at its address 127.0.0.2:7946: if that is the same host under another name, or localhost is gone for good, 'mapgossip remove localhost'"}
	if got := adviceFor(s); !slices.Equal(got, want) {
		t.Errorf("advice %q, want %q", got, want)
	}
}

// TestAdviseOfAnotherCluster checks that a seed that leads to another cluster gets the advice to
// merge, and no advice about the network.
func TestAdviseOfAnotherCluster(t *testing.T) {
	s := status.Status{Encrypted: true, Splits: []string{"seed lb-9 leads to …"}}
	waits := status.Findings{{Code: status.CodeNotReady, Evidence: "no member reached yet of the seeds lb-9"}}
	if got := Judge(Facts{Status: s, Waits: waits}).Advice; len(got) != 1 || !strings.Contains(got[0], "mapgossip merge") {
		t.Errorf("advice %q", got)
	}
}

// TestAdviseOfFullMap checks that a full map is reported although the members are in sync, because
// programs cannot add connections.
func TestAdviseOfFullMap(t *testing.T) {
	for _, test := range []struct {
		m    status.MapStatus
		full bool
	}{
		{status.MapStatus{Type: mapwatch.TypeHash, Entries: 1000}, true},
		{status.MapStatus{Type: mapwatch.TypePerCPUHash, Entries: 1000}, true},
		{status.MapStatus{Type: mapwatch.TypeHash, Entries: 999}, false},
		{status.MapStatus{Type: mapwatch.TypeLRUHash, Entries: 1000}, false},               // An LRU map evicts.
		{status.MapStatus{Type: mapwatch.TypeArray, Entries: 1000}, false},                 // An array always has all its elements.
		{status.MapStatus{Type: mapwatch.TypeHash, Entries: 1000, Held: 10}, false},        // Held entries are not in the kernel map.
		{status.MapStatus{Type: mapwatch.TypeHash, Entries: 1000, Error: "full"}, false},   // The error already says so.
		{status.MapStatus{Type: mapwatch.TypeHash, Entries: 1000, PendingApply: 1}, false}, // The agent is about to free space.
	} {
		test.m.Name, test.m.Bound, test.m.MaxEntries = "flows", true, 1000
		s := status.Status{Ready: true, InSync: true, Encrypted: true, Maps: []status.MapStatus{test.m}}
		if got := strings.Join(adviceFor(s), "\n"); strings.Contains(got, "map flows is full") != test.full {
			t.Errorf("%+v: %q", test.m, got)
		}
	}
}

// TestAdviseOfRefusingMember checks that waiting is not advised if another host's kernel refuses
// entries, because anti-entropy cannot repair that.
func TestAdviseOfRefusingMember(t *testing.T) {
	s := status.Status{Ready: true, Encrypted: true, Members: []status.Member{
		{Node: "fw-1", State: "alive", Self: true, InSync: true},
		{Node: "fw-2", State: "alive", LastSync: now, Missing: []status.Missing{{Map: "nat", Waiting: 3}}}}}
	want := []string{"map nat: the kernel of fw-2 lacks 3 of the entries: 'mapgossip status' there says why"}
	if got := adviceFor(s); !slices.Equal(got, want) {
		t.Errorf("advice %q, want %q", got, want)
	}
	s.Members[1].Room = []status.Room{{Map: "nat", MaxEntries: 5, Waiting: 3}}
	if got := adviceFor(s); len(got) != 1 || !strings.Contains(got[0], "load a larger map") {
		t.Errorf("advice for a full map %q", got)
	}
}

// TestAdviseFailover checks that each reason why no other host could carry the traffic has a remedy
// that names the map and the host.
func TestAdviseFailover(t *testing.T) {
	for want, m := range map[string]status.Member{
		"map flows: lb-2 has no map of this name":                                {State: "alive", Lacks: []string{"flows"}, Without: []string{"flows"}},
		"map nat: no host is active: run 'mapgossip takeover'":                   {State: "alive", Unbacked: []status.Unbacked{{Map: "nat", Why: "standby"}}},
		"map nat: no other member keeps what lb-2 writes":                        {State: "alive", Unbacked: []status.Unbacked{{Map: "nat", Why: "deaf"}}},
		"lb-2 stopped cleanly and is expected back: start its agent":             {State: "left", Absent: true},
		"lb-2 is expected back: if it is gone for good, 'mapgossip remove lb-2'": {State: "dead", Absent: true},
	} {
		m.Node = "lb-2"
		advice := strings.Join(adviceFor(status.Status{Ready: true, Encrypted: true, Members: []status.Member{m}}), "\n")
		if !strings.Contains(advice, want) || strings.Contains(advice, "nothing yet") {
			t.Errorf("%s\nwant: %s", advice, want)
		}
	}
}

// TestAdviseWithoutAddress checks that a host which has lost its address does not suspect the others.
func TestAdviseWithoutAddress(t *testing.T) {
	s := status.Status{Encrypted: true, Members: []status.Member{{Node: "lb-2", State: "dead"}}}
	for _, stray := range []bool{false, true} {
		findings := Of(Facts{Status: s, Now: now, Stray: stray})
		if suspects := len(findings.OfCode(status.CodeMemberSilent)) > 0; suspects == stray {
			t.Errorf("stray %v: findings %v", stray, findings)
		}
	}
}

// TestAdviseOfReturned checks that the user is not told to start an agent that is running again,
// but whose messages are refused.
func TestAdviseOfReturned(t *testing.T) {
	s := status.Status{Ready: true, Encrypted: true, Members: []status.Member{{Node: "lb-2", State: "left", Absent: true}},
		Ways: []status.Way{{Member: "lb-2", Fault: "key", Advice: "lb-2 does not talk to lb-1: …"}}}
	want := []string{"lb-2 does not talk to lb-1: …", "lb-2 is expected back: if it is gone for good, 'mapgossip remove lb-2'"}
	if got := adviceFor(s); !slices.Equal(got, want) {
		t.Errorf("advice %q, want %q", got, want)
	}
}

// TestVerdictsFollowFromFindings checks that a verdict lists the evidence of its findings in order,
// and that the advice has each remedy once.
func TestVerdictsFollowFromFindings(t *testing.T) {
	s := Judge(Facts{Status: status.Status{Encrypted: true, Conflicts: []string{"one", "two"}, StateError: "disk"}})
	if s.Healthy || !slices.Equal(s.Unhealthy, []string{"one", "two", "disk"}) {
		t.Errorf("healthy: %t, %q", s.Healthy, s.Unhealthy)
	}
	if !s.Ready || !s.InSync || len(s.NotReady) > 0 {
		t.Errorf("ready: %t, %q; in sync: %t", s.Ready, s.NotReady, s.InSync)
	}
	if len(s.Advice) != 1 {
		t.Errorf("advice %q", s.Advice)
	}
}

func TestEachFactIsListedOnce(t *testing.T) {
	conflict := status.Finding{Code: status.CodeOptionConflict, Map: "m", Evidence: "map m: counting does not renew an entry"}
	unused := status.Finding{Code: status.CodeUnusedMap, Map: "other", Severity: Harmful, Evidence: "no program uses map other"}
	s := Judge(Facts{
		Status:     status.Status{Node: "n0", Maps: []status.MapStatus{{Name: "m", Error: "broken"}, {Name: "other", Bound: true}}},
		ClockFault: "the clock is wrong",
		Readiness:  map[string]status.Severity{"m": status.NotReady},
		Waits:      status.Findings{{Code: status.CodeNotFilled, Map: "other", Evidence: "a text of any form"}},
		Audited:    status.Findings{conflict, unused},
		Posted:     status.Findings{conflict, ProgramGone("other")},
	})
	var codes []status.Code
	for _, f := range s.Findings {
		codes = append(codes, f.Code)
	}
	want := []status.Code{status.CodeClockDisagrees, status.CodeNotFilled, status.CodeMapError, status.CodeOptionConflict, status.CodeProgramGone}
	if !slices.Equal(codes, want) {
		t.Errorf("got %s, want %s", codes, want)
	}
	if len(s.Unshared) != 2 {
		t.Errorf("the field unshared has %q", s.Unshared)
	}
}

// Everybody may read a status, and the samples of an audit are content of a map.
func TestAuditAppearsAsNoticeWithoutSamples(t *testing.T) {
	audited := status.Finding{Code: CodeWrongField, Map: "m", Severity: Suspect, Evidence: "map m: odd", Remedy: "look", Values: "0a000001", Answers: []string{"x"}}
	s := Judge(Facts{Audited: status.Findings{audited}})
	want := status.Findings{{Code: status.CodeAudit, Map: "m", Evidence: "map m: odd", Remedy: "look", Notice: true}}
	if !reflect.DeepEqual(s.Findings, want) || !slices.Equal(s.Notices, []string{"map m: odd: look"}) {
		t.Errorf("the findings are %+v, and the notices %q", s.Findings, s.Notices)
	}
}

func TestOnlyFillingAdvisesToWait(t *testing.T) {
	members := []status.Member{{Node: "a", Self: true, State: "alive", InSync: true}, {Node: "b", State: "alive", InSync: true}}
	for code, want := range map[status.Code]string{status.CodeNotFilled: "being filled", status.CodeNotReady: "a seed must be up"} {
		s := Judge(Facts{Status: status.Status{Members: members}, Waits: status.Findings{{Code: code, Evidence: "a text of any form"}}})
		if len(s.Advice) != 1 || !strings.Contains(s.Advice[0], want) {
			t.Errorf("the advice for %s is %q", code, s.Advice)
		}
	}
}

func TestMissingAddressBlamesNoSeed(t *testing.T) {
	s := Judge(Facts{Stray: true, Waits: status.Findings{{Code: status.CodeNotReady, Evidence: "a text of any form"}}})
	if len(s.Advice) != 1 || !strings.Contains(s.Advice[0], "--bind") || strings.Contains(s.Advice[0], "seed") {
		t.Errorf("the advice is %q", s.Advice)
	}
}
