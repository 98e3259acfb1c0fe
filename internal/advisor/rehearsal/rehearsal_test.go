package rehearsal

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/advisor/audit"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node/status"
	_ "github.com/mapgossip/mapgossip/test/raceproc"
)

var errStopped = errors.New("stopped")

// fakeView is a View of the host "here", whose maps have entries of the host "there".
type fakeView struct {
	host      Host
	maps      map[string]*fakeMap
	there     gossip.Member
	lacks     []string                // lacks names the maps that this host lacks.
	sizes     map[string]int          // sizes counts the entries in each map of the other host.
	remote    map[string][]crdt.Entry // remote has the entries that Differing returns.
	queryErr  error
	surveyErr error
	findings  status.Findings

	reads      int
	maxLookups int         // maxLookups is the most lookups in one Read.
	beforeRead func() bool // beforeRead returns false to stop the replicator.
}

// fakeMap has an element for each entry, unless the test marks an exception. Its links use an
// entry's value as the key.
type fakeMap struct {
	Map
	*crdt.Store
	absent, pending, evicted, old, passed map[uint32]bool // These sets mark the exceptions, by key.
	idle                                  map[uint32]time.Duration
	keyErr, valueErr                      error
	lookups                               int
}

func id(key []byte) uint32 { return binary.BigEndian.Uint32(key) }

func (m *fakeMap) IsOver(crdt.Slot) bool                { return false }
func (m *fakeMap) IsOld(_ crdt.Slot, e crdt.Entry) bool { return m.old[id(e.Key)] }
func (m *fakeMap) Has(e crdt.Entry) bool                { m.lookups++; return !m.absent[id(e.Key)] }
func (*fakeMap) IsTaken(crdt.Entry) bool                { return false }
func (*fakeMap) MayEvict(crdt.Slot, crdt.Entry) bool    { return false }

func (m *fakeMap) Translate(crdt.Entry) (_, _ error) { return m.keyErr, m.valueErr }
func (m *fakeMap) Refer(_ int, e crdt.Entry) ([]byte, bool) {
	return e.Value, m.Compiled[0].Misfit == nil
}
func (m *fakeMap) PassedWithin(e crdt.Entry, _ time.Duration) bool { return m.passed[id(e.Key)] }
func (m *fakeMap) Lacks(slot crdt.Slot) (pending, evicted bool) {
	e, _ := m.At(slot)
	return m.pending[id(e.Key)], m.evicted[id(e.Key)]
}

func (v *fakeView) Host(context.Context) (Host, error) {
	v.advance()
	return v.host, nil
}

func (v *fakeView) Audit(context.Context) (*audit.Result, error) {
	return &audit.Result{Findings: v.findings, ReadCode: true}, nil
}
func (v *fakeView) Survey(context.Context, string, string, string) (status.Survey, error) {
	return status.Survey{}, v.surveyErr
}
func (v *fakeView) Carriers() map[string]gossip.Carriers { return nil }
func (v *fakeView) Members() []gossip.Member {
	v.advance()
	return []gossip.Member{{Node: "here", Self: true, Lacks: v.lacks}, v.there}
}

// advance lets a test change the view as time passes.
func (v *fakeView) advance() {
	if v.beforeRead != nil {
		v.beforeRead()
	}
}

func (v *fakeView) Sweep(context.Context) error { return nil }

func (v *fakeView) Summaries(context.Context, ...string) map[string][]gossip.MapView {
	var maps []gossip.MapView
	for name, entries := range v.sizes {
		maps = append(maps, gossip.MapView{Name: name, Entries: entries})
	}
	return map[string][]gossip.MapView{"there": maps}
}

func (v *fakeView) Differing(_ context.Context, _, name string, each func([]crdt.Entry) error) error {
	v.advance()
	return errors.Join(v.queryErr, each(v.remote[name]))
}

func (v *fakeView) Read(_ context.Context, f func(func(string) *Map)) error {
	if v.reads++; v.beforeRead != nil && !v.beforeRead() {
		return errStopped
	}
	f(func(name string) *Map {
		if m := v.maps[name]; m != nil {
			state := m.Map
			return &state
		}
		return &Map{Parsed: option.Parse(option.MapConfig{Name: name}), Unusable: mapwatch.ErrNotFound}
	})
	for _, m := range v.maps {
		v.maxLookups, m.lookups = max(v.maxLookups, m.lookups), 0
	}
	return nil
}

func entry(member string, key uint32, wall int64) crdt.Entry {
	b := binary.BigEndian.AppendUint32(nil, key)
	return crdt.Entry{Key: b, Value: b, Version: crdt.Version{Time: crdt.Timestamp{Wall: wall}, Member: member}}
}

func (m *fakeMap) merge(t *testing.T, e crdt.Entry) {
	t.Helper()
	if _, _, err := m.Merge(e); err != nil {
		t.Fatal(err)
	}
}

// add adds a map with the given number of entries from the other host. Unless keeps is "", they
// refer to the map of that name.
func (v *fakeView) add(t *testing.T, name string, entries uint32, keeps string) *fakeMap {
	c := option.MapConfig{Name: name, Target: "/sys/fs/bpf/" + name}
	m := &fakeMap{Store: crdt.NewStore(4, 4)}
	if keeps != "" {
		c.Keeps = keeps + "=value"
		m.Compiled = []Link{{Text: c.Keeps, To: keeps, Parts: "value"}}
	}
	m.Parsed, m.Map.Store, m.Elements, m.Shape.MaxEntries = option.Parse(c), m, m, 1<<20
	for key := range entries {
		m.merge(t, entry("there", key, 1))
	}
	v.maps[name], v.host.Maps = m, append(v.host.Maps, m.Parsed)
	return m
}

func newView() *fakeView {
	return &fakeView{host: Host{Node: "here", HasRole: true, Kernel: fake.NewKernel(nil)}, maps: make(map[string]*fakeMap),
		there: gossip.Member{Node: "there", State: gossip.StateAlive}}
}

// summary runs a rehearsal, and returns a text such as "7 of 10 entries; 3 room flows".
func (v *fakeView) summary(t *testing.T) (string, status.Rehearsal) {
	t.Helper()
	all, err := Run(t.Context(), v, []gossip.Member{v.there})
	if err != nil || len(all) != 1 {
		t.Fatalf("%+v, %v", all, err)
	}
	r := all[0]
	text, ends := fmt.Sprintf("%d of %d %s", r.GoOn, r.Total, r.Counted), 0
	if r.Takeover {
		text += " after a takeover"
	}
	for _, o := range r.Obstacles {
		text, ends = text+strings.TrimRight(fmt.Sprintf("; %d %s %s", o.Ends, o.Kind, o.Map), " "), ends+o.Ends
	}
	for _, q := range r.Questions {
		text += strings.TrimRight(fmt.Sprintf("; ? %s %s", q.Kind, q.Map), " ")
	}
	if r.GoOn+ends != r.Total || r.OK != (len(r.Obstacles)+len(r.Questions) == 0) || r.OK != (r.Verdict == status.VerdictYes) || (r.Verdict == status.VerdictNo) != (len(r.Obstacles) > 0) {
		t.Errorf("the numbers do not add up: %+v", r)
	}
	return text, r
}

func keys(ids ...uint32) map[uint32]bool {
	set := make(map[uint32]bool)
	for _, id := range ids {
		set[id] = true
	}
	return set
}

// TestObstacles checks the obstacle, the number of lost entries and the remedy for each state of a map.
func TestObstacles(t *testing.T) {
	noInterface := &schema.MissingInterface{Name: "wan0"}
	for _, test := range []struct {
		want, says string
		change     func(v *fakeView, m *fakeMap)
	}{
		{"10 of 10 entries", "", func(*fakeView, *fakeMap) {}},
		{"8 of 8 entries", "", func(_ *fakeView, m *fakeMap) { m.old, m.absent = keys(1, 2), keys(1, 2) }},
		{"9 of 9 entries", "", func(_ *fakeView, m *fakeMap) { m.merge(t, entry("third", 1, 2)) }},
		{"0 of 10 entries; 10 map flows", "here has no map at /sys/fs/bpf/flows", func(_ *fakeView, m *fakeMap) { m.Elements, m.Unusable = nil, mapwatch.ErrGone }},
		{"10 of 17 entries; 7 map acl", "add the map to the configuration", func(v *fakeView, _ *fakeMap) {
			v.lacks, v.sizes = []string{"acl"}, map[string]int{"acl": 7, "flows": 10}
		}},
		{"0 of 10 entries; 10 program flows", "is no old pin", func(v *fakeView, _ *fakeMap) {
			v.findings = status.Findings{{Map: "flows", Code: status.CodeUnusedMap, Severity: finding.Harmful}}
		}},
		{"0 of 10 entries; 10 direction flows", "gets no entries", func(_ *fakeView, m *fakeMap) { m.Direction = option.DirectionSend }},
		{"10 of 10 entries; 0 direction flows", "no other host keeps", func(v *fakeView, _ *fakeMap) { v.there.Unbacked = map[string]string{"flows": gossip.UnbackedDeaf} }},
		{"0 of 10 entries; 10 frozen flows", "frozen", func(_ *fakeView, m *fakeMap) { m.Frozen = true }},
		{"0 of 10 entries; 10 interface flows", "altname wan0", func(_ *fakeView, m *fakeMap) { m.valueErr = noInterface }},
		{"0 of 10 entries; 10 interface flows", "NAME name wan0", func(_ *fakeView, m *fakeMap) { m.keyErr = noInterface }},
		{"9 of 10 entries; 1 time flows", "is 5s ahead", func(v *fakeView, m *fakeMap) { v.there.ClockOffset, m.passed = -5*time.Second, keys(1) }},
		{"10 of 10 entries", "", func(v *fakeView, m *fakeMap) { v.there.ClockOffset, m.passed = 5*time.Second, keys(1) }},
		{"0 of 10 entries; 10 standby flows", "keepalived", func(v *fakeView, m *fakeMap) { m.Standby, v.host.HasRole = true, false }},
		{"10 of 10 entries after a takeover", "", func(_ *fakeView, m *fakeMap) { m.Standby, m.absent = true, keys(1) }},
		{"8 of 10 entries after a takeover; 2 room flows", "holds 8 elements", func(_ *fakeView, m *fakeMap) {
			m.Standby, m.absent, m.Shape.MaxEntries = true, keys(1, 2, 3), 8
		}},
		{"9 of 10 entries; 1 room flows", "larger", func(_ *fakeView, m *fakeMap) { m.absent, m.evicted = keys(1), keys(1) }},
		{"9 of 10 entries; 1 room flows", "larger", func(_ *fakeView, m *fakeMap) { m.pending, m.Refusal = keys(1), mapwatch.ErrFull }},
		{"9 of 10 entries; 1 refused flows", "no memory", func(_ *fakeView, m *fakeMap) { m.pending, m.Refusal = keys(1), errors.New("no memory") }},
		{"9 of 10 entries; 1 late flows", "not in map flows here yet", func(_ *fakeView, m *fakeMap) { m.pending = keys(1) }},
		{"9 of 10 entries; 1 removed flows", "mapgossip scan flows", func(_ *fakeView, m *fakeMap) { m.absent = keys(1) }},
		{"10 of 11 entries; 1 late flows; 0 late flows", "since 1970-01-01T00:00:02Z", func(v *fakeView, _ *fakeMap) {
			v.remote = map[string][]crdt.Entry{"flows": {entry("there", 0, 1), entry("there", 1, 2e9), entry("there", 10, 3e9), entry("third", 11, 1)}}
		}},
		{"10 of 10 entries; 0 behind flows", "timeout", func(v *fakeView, _ *fakeMap) { v.queryErr = errors.New("timeout") }},
		{"10 of 10 entries", "", func(v *fakeView, _ *fakeMap) { v.queryErr, v.there.State = errors.New("timeout"), gossip.StateDead }},
		{"10 of 10 entries; 0 behind flows", "still processing 2 of the keys, or cannot write them", func(v *fakeView, _ *fakeMap) {
			v.there.Missing, v.there.Room = map[string]gossip.Missing{"flows": {Waiting: 5}}, map[string]gossip.Room{"flows": {Waiting: 3}}
		}},
		{"10 of 10 entries; 0 free flows", "no queue", func(_ *fakeView, m *fakeMap) { m.AllocatorFault = errors.New("no queue") }},
		{"10 of 10 entries; 0 fields flows", "value: time", func(_ *fakeView, m *fakeMap) { m.NeedsFields = "value: time" }},
	} {
		t.Run(test.want, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				v := newView()
				test.change(v, v.add(t, "flows", 10, ""))
				if got, r := v.summary(t); got != test.want || test.says != "" && !strings.Contains(r.Obstacles[0].Text, test.says) {
					t.Errorf("got %s; want %q in the first of %+v", got, test.says, r.Obstacles)
				}
			})
		})
	}
}

// TestLinks checks that the linked elements of a connection count once, in any order of the maps,
// and that the connection is lost if any element is missing.
func TestLinks(t *testing.T) {
	for want, build := range map[string]func(v *fakeView){
		"5 of 5 connections": func(v *fakeView) { v.add(t, "reverse", 5, ""); v.add(t, "flows", 5, "reverse") },
		"4 of 4 connections": func(v *fakeView) { v.add(t, "reverse", 4, "flows"); v.add(t, "flows", 4, "reverse") },
		"7 of 7 connections and other entries": func(v *fakeView) {
			v.add(t, "flows", 5, "reverse")
			v.add(t, "reverse", 5, "")
			v.add(t, "acl", 2, "")
		},
		"4 of 5 connections; 1 removed reverse": func(v *fakeView) { v.add(t, "flows", 5, "reverse"); v.add(t, "reverse", 5, "").absent = keys(3) },
		"0 of 5 connections; 5 map reverse":     func(v *fakeView) { v.add(t, "flows", 5, "reverse") },
		"6 of 6 connections; 0 keeps flows": func(v *fakeView) {
			v.add(t, "flows", 5, "reverse")
			v.add(t, "reverse", 0, "").merge(t, entry("there", 100, 1))
		},
		"3 of 3 connections": func(v *fakeView) { v.add(t, "flows", 3, "reverse"); v.add(t, "reverse", 0, "") },
		"6 of 6 connections and other entries": func(v *fakeView) {
			m := v.add(t, "flows", 6, "tcp")
			m.Profile, m.Compiled = "nat", append(m.Compiled, Link{Text: "udp=value", To: "udp", Parts: "value"})
			v.add(t, "tcp", 6, "")
			v.add(t, "udp", 0, "")
		},
		"4 of 5 connections; 1 late reverse": func(v *fakeView) {
			v.add(t, "flows", 5, "reverse")
			v.add(t, "reverse", 4, "")
			v.remote = map[string][]crdt.Entry{"reverse": {entry("there", 4, 1)}}
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			v := newView()
			build(v)
			if got, _ := v.summary(t); got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		})
	}
}

// TestLinkOfATwin checks that a map's link to itself is accepted for IPv6 if it works in the IPv4
// map. That proves nothing for unrelated maps.
func TestLinkOfATwin(t *testing.T) {
	for name, want := range map[string]string{"flows_v6": "9 of 9 connections", "logins": "9 of 9 connections; 0 keeps logins"} {
		v := newView()
		v.add(t, "flows_v4", 4, "flows_v4")
		oneWay := v.add(t, name, 0, name)
		for key := range uint32(5) {
			e := entry("there", key, 1)
			e.Value = []byte("none")
			oneWay.merge(t, e)
		}
		if got, _ := v.summary(t); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// TestShortReads checks that no iteration of the event loop looks up more than chunkKeys keys. Run must
// fail if the replicator stops at any point, and must finish if a reload removes the map at any point.
func TestShortReads(t *testing.T) {
	v := newView()
	m := v.add(t, "flows", 3*chunkSlots, "")
	if _, r := v.summary(t); r.GoOn != 3*chunkSlots || v.maxLookups > chunkKeys {
		t.Errorf("%d lookups at once: %+v", v.maxLookups, r)
	}
	for last := range v.reads {
		v.reads, v.maps["flows"], v.beforeRead = 0, m, func() bool { return v.reads <= last }
		if _, err := Run(t.Context(), v, []gossip.Member{v.there}); !errors.Is(err, errStopped) {
			t.Errorf("stopped after %d reads: %v", last, err)
		}
		v.reads, v.beforeRead = 0, func() bool {
			if v.reads > last {
				delete(v.maps, "flows")
			}
			return v.reads < 100
		}
		v.summary(t)
	}
}

// TestSelect checks that the live instance of a restarted member is chosen, and that a member that
// has left for good is chosen only by name.
func TestSelect(t *testing.T) {
	members := []gossip.Member{{Node: "here", Self: true, State: gossip.StateAlive}, {Node: "c", State: gossip.StateLeft},
		{Node: "b", State: gossip.StateDead, Absent: true}, {Node: "b", State: gossip.StateAlive}, {Node: "b", State: gossip.StateSuspect},
		{Node: "a", State: gossip.StateDead, Absent: true}}
	for name, want := range map[string]string{"": "a dead; b alive; ", "c": "c left; ", "d": "name one of a, b", "here": "here is this host"} {
		selected, err := Select(members, "here", name)
		got := ""
		for _, m := range selected {
			got += m.Node + " " + m.State + "; "
		}
		if err == nil && got != want || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %q, %v; want %q", name, got, err, want)
		}
	}
}

// TestFindings checks that a harmful finding becomes an obstacle and a suspect finding a question,
// and that repeated findings add nothing.
func TestFindings(t *testing.T) {
	v := newView()
	v.add(t, "flows", 10, "")
	v.findings = status.Findings{
		{Map: "flows", Code: status.CodeMissingField, Severity: finding.Harmful, Setting: "value.seen: time"},
		{Map: "flows", Code: status.CodeMissingField, Severity: finding.Harmful, Setting: "key.port: interface"},
		{Map: "flows", Code: finding.CodeMissingTimer, Severity: finding.Suspect, Evidence: "timer"},
		{Map: "flows", Code: status.CodeOptionConflict, Evidence: "harmless"},
		{Map: "reverse", Code: status.CodeUnsharedMap, Severity: finding.Harmful, Evidence: "unshared"},
		{Code: finding.CodeUnnamedAllocator, Severity: finding.Harmful, Evidence: "ports", Setting: "free: next=PORT"},
		{Code: "new", Severity: finding.Suspect, Evidence: "a new kind"},
	}
	got, r := v.summary(t)
	if want := "10 of 10 entries; 0 free; 0 fields flows; 0 unshared reverse; ? timer flows; ? other"; got != want {
		t.Fatalf("got %s, want %s", got, want)
	}
	if !strings.Contains(r.Obstacles[0].Text, "ports. Add free: next=PORT to") || !strings.Contains(r.Obstacles[1].Text, ": value.seen: time, key.port: interface: ") {
		t.Errorf("%+v", r.Obstacles)
	}
	obstacles, questions := len(r.Obstacles), len(r.Questions)
	Revise(&r, v.findings, v.host.Maps)
	if len(r.Obstacles) != obstacles || len(r.Questions) != questions {
		t.Errorf("added twice: %+v", r)
	}
	unaudited := status.Rehearsal{OK: true}
	Revise(&unaudited, v.findings, v.host.Maps)
	if unaudited.OK || len(unaudited.Obstacles) != 3 {
		t.Errorf("%+v", unaudited)
	}
}

// TestHoldGivesTheOnlyAdvice checks that no question offers other fields than a hold does.
func TestHoldGivesTheOnlyAdvice(t *testing.T) {
	v := newView()
	v.add(t, "flows", 10, "")
	v.add(t, "other", 10, "")
	v.there.HeldBack = []string{"flows"}
	v.findings = status.Findings{
		{Map: "flows", Code: status.CodeMissingField, Severity: finding.Harmful, Setting: "value.seen: time"},
		{Map: "flows", Code: status.CodeMissingField, Severity: finding.Suspect, Evidence: "a time"},
		{Map: "other", Code: status.CodeMissingField, Severity: finding.Suspect, Evidence: "an interface"},
	}
	got, r := v.summary(t)
	if want := "20 of 20 entries; 0 held-back flows; ? fields other"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	Revise(&r, v.findings, v.host.Maps)
	if len(r.Obstacles) != 1 || len(r.Questions) != 1 {
		t.Errorf("after a privileged audit: %+v", r)
	}
}

// TestEachCauseOnce checks that many missing interfaces of one map become one obstacle, which
// counts all their connections.
func TestEachCauseOnce(t *testing.T) {
	all := []status.Obstacle{{Map: "other", Kind: status.ObstacleInterface, Ends: 3, Text: "wan0"}}
	for i := range 56 {
		all = append(all, status.Obstacle{Map: "flows", Kind: status.ObstacleInterface, Ends: 2, Text: fmt.Sprint("index ", i)})
	}
	if got := foldNames(all); len(got) != 2 || got[0].Ends != 112 || !strings.HasPrefix(got[0].Text, "index 0; 55 more") || got[1].Text != "wan0" {
		t.Errorf("%+v", got)
	}
}

// TestNoEvidence checks that the absence of obstacles is not enough for a yes.
func TestNoEvidence(t *testing.T) {
	for want, prepare := range map[string]func(*fakeView){
		"0 of 0 entries; ? empty":  func(v *fakeView) { v.add(t, "flows", 0, "") },
		"0 of 0 entries":           func(v *fakeView) { v.add(t, "flows", 0, "").merge(t, entry("here", 1, 1)) },
		"1 of 1 entries; ? member": func(v *fakeView) { v.add(t, "flows", 1, ""); v.surveyErr = gossip.ErrNotAlive },
		"0 of 0 entries; 0 program flows; ? empty": func(v *fakeView) {
			v.add(t, "flows", 0, "")
			v.findings = status.Findings{{Map: "flows", Code: status.CodeUnusedMap, Severity: finding.Harmful}}
		},
	} {
		v := newView()
		prepare(v)
		if got, _ := v.summary(t); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
