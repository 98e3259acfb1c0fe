package audit

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/hosttest"
)

const dir = "/sys/fs/bpf/nat/"

var (
	timerValue     = layout.Layout{Kind: layout.Kernel, Type: "struct bpf_timer", Bytes: 8}
	deletesByTimer = code.Use{Member: code.Member{Key: true, Bytes: 8}, Does: code.DeletesByTimer}
)

// agent is a fake kernel with the map flows, together with an agent's configuration and status for
// that map.
type agent struct {
	*fake.Kernel
	flows      *fake.Map
	configured []option.MapConfig
	maps       []status.MapStatus
	second     string // second is the pin of the map with ID 2.
	usesErr    error
	local      option.Local
	described  []string // described has the targets of all calls of Describe.
}

func newAgent(mapType string) *agent {
	a := &agent{Kernel: fake.NewKernel(nil), second: dir + "reverse", configured: []option.MapConfig{{Name: "flows", Target: dir + "flows"}}}
	a.flows = a.AddMap(mapwatch.Shape{Target: dir + "flows", Type: mapType})
	a.maps = []status.MapStatus{{Name: "flows", Target: dir + "flows", ID: a.flows.Shape().ID, Bound: true}}
	return a
}

// Open also finds the second map by its ID.
func (a *agent) Open(target string) (mapwatch.Map, error) {
	return a.Kernel.Open(strings.Replace(target, "id:2", a.second, 1))
}

func (a *agent) Describe(target string) (mapwatch.Description, error) {
	a.described = append(a.described, target)
	return a.Kernel.Describe(target)
}

func (a *agent) Uses(ctx context.Context, ids []uint32) ([]code.Use, error) {
	if a.usesErr != nil {
		return nil, a.usesErr
	}
	return a.Kernel.Uses(ctx, ids)
}

// addReverse adds a map that programs fill from flows.
func (a *agent) addReverse() {
	inserts := code.Use{Member: code.Member{Key: true, Bytes: 8}, Does: code.Inserts}
	a.flows.SetUses(inserts)
	a.AddMap(mapwatch.Shape{Target: dir + "reverse"}).SetUses(inserts, use(code.Reads),
		code.Use{Member: code.Member{Key: true, Bytes: 4}, Does: code.Copies, From: code.Member{Map: a.flows.Shape().ID, Bytes: 4}})
}

// addCounter adds a port counter.
func (a *agent) addCounter() {
	a.flows.SetUses(use(code.Reads))
	a.AddMap(mapwatch.Shape{Target: dir + "next", Type: mapwatch.TypeArray, ValueBytes: 4, MaxEntries: 1}).
		SetUses(code.Use{Member: code.Member{Bytes: 4}, Does: code.GoesRound, First: 1024, Last: 65535})
}

func (a *agent) audit(t *testing.T) (status.Findings, error) {
	t.Helper()
	setup, ok := OfAgent(a, hosttest.View, a.configured, a.maps)
	if !ok {
		t.Fatal("the kernel is not taken for the agent's")
	}
	setup.Local = a.local
	r, err := Run(t.Context(), setup)
	return r.Findings, err
}

func use(does code.Doing) code.Use {
	return code.Use{Member: code.Member{Bytes: 8}, Does: does, Unit: code.Unit{By: 1}}
}

// TestRun checks that each difference between programs and configuration is one finding, which the
// right option removes.
func TestRun(t *testing.T) {
	clock := func(a *agent) { a.flows.SetUses(use(code.StoresClock), use(code.ComparesClock)) }
	timer := func(a *agent) {
		a.flows.SetLayouts(layout.Layout{}, timerValue)
		a.flows.SetUses(deletesByTimer)
	}
	otherTimer := func(a *agent) { a.flows.SetLayouts(layout.Layout{}, timerValue) }
	for name, test := range map[string]struct {
		mapType  string
		program  func(*agent)
		options  option.MapOptions
		pattern  bool
		kind     status.Code // kind is 0 if there is no finding.
		severity status.Severity
		says     string
	}{
		"a time":                     {program: clock, kind: status.CodeMissingField, severity: finding.Harmful, says: "do not account for that: add value[0:8]: time"},
		"a time with a field":        {program: clock, options: option.MapOptions{Fields: "value[0:8]: time"}},
		"a time with a field of all": {program: clock, options: option.MapOptions{Fields: "value[0:8]: time"}, pattern: true},
		"a time that is only stored": {program: func(a *agent) { a.flows.SetUses(use(code.StoresClock)) }, kind: status.CodeMissingField, severity: finding.Suspect},
		"a duration": {program: func(a *agent) { a.flows.SetUses(use(code.IsDuration)) }, options: option.MapOptions{Fields: "value[0:8]: time"},
			kind: finding.CodeWrongField, severity: finding.Harmful, says: "remove that field"},
		"a link from local bytes": {program: func(*agent) {}, options: option.MapOptions{Fields: "value[0:4]: local confirmed", Keeps: "flows=value[0:8]"},
			kind: finding.CodeWrongField, severity: finding.Harmful, says: "other hosts get zeros"},
		"a link from bytes with a flag":   {program: func(*agent) {}, options: option.MapOptions{Fields: "value[0:8]: local bits 62-63", Keeps: "flows=value[0:4]+key[0:4]"}},
		"a link from initial bytes":       {program: func(*agent) {}, options: option.MapOptions{Fields: "value[0:4]: local initial", Keeps: "flows=value[0:8]"}},
		"a timer":                         {program: timer, kind: finding.CodeMissingTimer, severity: finding.Suspect, says: "ends none: add idle-timeout"},
		"a timer that deletes nothing":    {program: otherTimer, kind: finding.CodeMissingTimer},
		"a timer in an array":             {program: otherTimer, mapType: mapwatch.TypeArray, kind: finding.CodeMissingTimer},
		"a timer with the option":         {program: timer, options: option.MapOptions{Timer: time.Hour}},
		"a timer that is not implied":     {program: timer, options: option.MapOptions{IdleTimeout: time.Hour}, kind: finding.CodeMissingTimer, severity: finding.Suspect, says: "add timer=1h"},
		"another timer with idle-timeout": {program: otherTimer, options: option.MapOptions{IdleTimeout: time.Hour}},
		"a second table":                  {program: (*agent).addReverse, kind: status.CodeUnsharedMap, severity: finding.Harmful, says: "map reverse (" + dir + "reverse) has state"},
		"an excluded table":               {program: (*agent).addReverse, options: option.MapOptions{Exclude: "reverse"}, pattern: true, kind: status.CodeUnsharedMap, severity: finding.Suspect},
		"a port counter":                  {program: (*agent).addCounter, kind: finding.CodeUnnamedAllocator, severity: finding.Harmful, says: "up in " + dir + "next: name that map in the option free"},
		"a named port counter":            {program: (*agent).addCounter, options: option.MapOptions{Free: dir + "next=key[0:4] from 1024 to 65535"}},
		"no program":                      {program: func(a *agent) { a.Unload(dir + "flows") }, kind: status.CodeUnusedMap, severity: finding.Harmful},
	} {
		t.Run(name, func(t *testing.T) {
			a := newAgent(test.mapType)
			if test.pattern {
				a.configured[0] = option.MapConfig{Target: dir + "*"}
			}
			a.configured[0].MapOptions = test.options
			test.program(a)
			list, err := a.audit(t)
			if err != nil || len(list) != min(1, len(test.kind)) {
				t.Fatalf("%+v, %v", list, err)
			}
			for _, f := range list {
				if f.Code != test.kind || f.Severity != test.severity || !strings.Contains(f.String(), test.says) {
					t.Errorf("%+v: %s", f, f)
				}
			}
		})
	}
}

// TestRunKeptTimer checks that a missing option timer does not fail a rehearsal if another map
// refers to the map, because suggest leaves the option out there.
func TestRunKeptTimer(t *testing.T) {
	a := newAgent("")
	a.flows.SetLayouts(layout.Layout{}, timerValue)
	a.flows.SetUses(deletesByTimer)
	a.configured = append(a.configured, option.MapConfig{Name: "keeper", Target: dir + "keeper", MapOptions: option.MapOptions{Keeps: "flows=value"}})
	a.maps = append(a.maps, status.MapStatus{Name: "keeper", Target: dir + "keeper"})
	if list, err := a.audit(t); err != nil || len(list) != 1 || list[0].Code != finding.CodeMissingTimer || list[0].Severity != 0 {
		t.Errorf("%+v, %v", list, err)
	}
}

// TestRunUnshared checks that an unreplicated map is an obstacle if it holds connections, and only
// a question if the manual or suggest would leave it out.
func TestRunUnshared(t *testing.T) {
	copies := code.Use{Member: code.Member{Key: true, Bytes: 4}, Does: code.Copies, From: code.Member{Map: 1, Bytes: 4}}
	refreshes := use(code.StoresClock)
	refreshes.InPlace = true
	for name, test := range map[string]struct {
		pin        string
		shape      mapwatch.Shape
		key, value layout.Layout
		uses       []code.Use
		severity   status.Severity
	}{
		"connections with a timer":    {value: timerValue, uses: []code.Use{deletesByTimer}, severity: finding.Harmful},
		"limits that a timer resets":  {value: timerValue, uses: []code.Use{use(code.Adds)}},
		"connections with counters":   {uses: []code.Use{copies, use(code.Adds)}, severity: finding.Harmful},
		"counters of each CPU":        {shape: mapwatch.Shape{Type: mapwatch.TypePerCPUHash, CPUs: 2}, uses: []code.Use{copies, use(code.Adds)}},
		"connections of each CPU":     {shape: mapwatch.Shape{Type: mapwatch.TypePerCPUHash, CPUs: 2}, uses: []code.Use{refreshes, use(code.Adds)}, severity: finding.Harmful},
		"sockets":                     {key: layout.Layout{Fields: []layout.Field{{Name: "cookie"}}}, uses: []code.Use{refreshes}},
		"statistics with a long name": {pin: "per_client_stats", shape: mapwatch.Shape{Name: "per_client_stat"}, uses: []code.Use{refreshes}},
	} {
		t.Run(name, func(t *testing.T) {
			a := newAgent("")
			a.flows.SetUses(use(code.Reads))
			a.second = dir + cmp.Or(test.pin, "other")
			test.shape.Target = a.second
			m := a.AddMap(test.shape)
			m.SetLayouts(test.key, test.value)
			m.SetUses(append(test.uses, code.Use{Member: code.Member{Key: true, Bytes: 8}, Does: code.Inserts}, use(code.Reads))...)
			list, err := a.audit(t)
			if err != nil || len(list) != 1 || list[0].Code != status.CodeUnsharedMap || list[0].Severity != cmp.Or(test.severity, finding.Suspect) {
				t.Fatalf("%+v, %v", list, err)
			}
			// The setting resolves the finding. A pattern that excludes the map leaves a question.
			a.local = option.Local{strings.Trim(strings.TrimPrefix(list[0].Setting, "local: "), "[]")}
			if list, err := a.audit(t); err != nil || len(list) != 0 {
				t.Errorf("%+v, %v", list, err)
			}
			a.local = nil
			c, err := option.ParseMap(a.second + "*,exclude=*")
			if err != nil {
				t.Fatal(err)
			}
			a.configured = append(a.configured, c)
			if list, err := a.audit(t); err != nil || len(list) != 1 || list[0].Severity != finding.Suspect {
				t.Errorf("%+v, %v", list, err)
			}
		})
	}
}

// TestRunProfile checks that an unreplicated map next to the maps of a profile is a question, and
// not an obstacle.
func TestRunProfile(t *testing.T) {
	a := newAgent("")
	a.configured[0].Profile = "katran"
	a.addReverse()
	if list, err := a.audit(t); err != nil || len(list) != 1 || list[0].Code != status.CodeUnsharedMap || list[0].Severity != finding.Suspect {
		t.Errorf("%+v, %v", list, err)
	}
}

// TestRunWithoutPrivilege checks that an audit that cannot read code still finds unused maps, and
// reports the unreadable code.
func TestRunWithoutPrivilege(t *testing.T) {
	a := newAgent("")
	a.flows.SetUses(use(code.StoresClock))
	a.usesErr = mapwatch.ErrPermission
	a.Unload(dir + "flows")
	if list, err := a.audit(t); !errors.Is(err, mapwatch.ErrPermission) || len(list) != 2 || list[0].Code != status.CodeUnusedMap || list[1].Code != finding.CodeUnreadable {
		t.Errorf("%+v, %v", list, err)
	}
}

// TestOfAgentFields checks that OfAgent compares the configured fields with the programs.
func TestOfAgentFields(t *testing.T) {
	clock := []code.Use{use(code.StoresClock), use(code.ComparesClock)}
	for _, test := range []struct {
		fields string
		uses   []code.Use
		want   status.Code // want is "" if there is no finding.
	}{
		{"value[0:8]: time", clock, ""},
		{"value[0:8]: local bits 6-63 initial", clock[:1], ""},
		{"key[0:4]: interface\nvalue[0:8]: time jiffies/256", clock[1:], ""},
		{"key[0:4]: interface\nvalue[8:16]: count", clock, status.CodeMissingField},
		{"value[8:12]: time s when value[12:13]=1\nvalue[8:12]: interface when value[12:13]=2", clock, status.CodeMissingField},
		{"value[0:8]: time", []code.Use{use(code.IsDuration)}, finding.CodeWrongField},
	} {
		a := newAgent("")
		m := a.AddMap(mapwatch.Shape{Target: dir + "wide", ValueBytes: 16})
		m.SetUses(test.uses...)
		a.maps = []status.MapStatus{{Name: "wide", Target: dir + "wide", ID: m.Shape().ID, Bound: true}}
		a.configured = []option.MapConfig{{Name: "wide", Target: dir + "wide", MapOptions: option.MapOptions{Fields: test.fields}}}
		list, err := a.audit(t)
		if err != nil || len(list) != min(1, len(test.want)) || len(list.OfCode(test.want)) != len(list) {
			t.Errorf("%s: %+v, %v", test.fields, list, err)
		}
	}
}

// TestOfAgentElsewhere checks that OfAgent refuses a kernel that has another map at the target, as
// another host's kernel would.
func TestOfAgentElsewhere(t *testing.T) {
	a := newAgent("")
	a.maps[0].ID++
	if _, ok := OfAgent(a, hosttest.View, a.configured, a.maps); ok {
		t.Error("the kernel is taken for the agent's")
	}
}

// TestOptions checks that a warning about the option expire is harmful only if the option would
// delete live connections.
func TestOptions(t *testing.T) {
	list := Options([]option.MapConfig{
		{Name: "early", Target: dir + "early", MapOptions: option.MapOptions{Timer: time.Hour, Expire: time.Minute}},
		{Name: "never", Target: dir + "never", MapOptions: option.MapOptions{Timer: time.Hour, Keeps: "reverse=value"}},
		{Name: "reverse", Target: dir + "reverse"}})
	harmful := list.With(finding.Harmful | finding.Suspect).Lines()
	if want := "map early: expire=1m0s is shorter than timer=1h0m0s, your program's longest idle time: write expire=2h0m0s, or a shorter timer"; len(list) != 2 || !slices.Equal(harmful, []string{want}) {
		t.Errorf("%+v", list)
	}
}

// TestGlobals checks that replicated global variables are a question until a field declares them
// local or the same on all hosts, or each has a field.
func TestGlobals(t *testing.T) {
	for fields, want := range map[string]int{"": 1, "value[0:4]: local confirmed": 0, vouch: 0, "value[0:4]: count up": 1, "value[0:8]: count up": 0} {
		a := &agent{Kernel: fake.NewKernel(nil), configured: []option.MapConfig{{Name: "bss", Target: dir + "bss", MapOptions: option.MapOptions{Fields: fields}}}}
		m := a.AddMap(mapwatch.Shape{Target: dir + "bss", Name: "nat.bss", Type: mapwatch.TypeArray, MaxEntries: 1})
		m.SetUses(use(code.Reads))
		a.maps = []status.MapStatus{{Name: "bss", Target: dir + "bss", ID: m.Shape().ID, Bound: true}}
		if list, err := a.audit(t); err != nil || len(list.With(finding.Suspect)) != want {
			t.Errorf("fields %q: %q, %v; want %d questions", fields, list.Lines(), err, want)
		}
	}
}

// TestLocalCounter checks that a local field removes the finding about a port counter in a
// replicated map only if the field is confirmed.
func TestLocalCounter(t *testing.T) {
	for _, does := range []code.Doing{code.Sends, code.MakesKeys, code.GoesRound} {
		for kind, want := range map[string]int{"local": 1, "local confirmed": 0} {
			a := newAgent(mapwatch.TypeArray)
			a.configured[0].Fields = "value[0:4]: " + kind
			counter := code.Use{Member: code.Member{Bytes: 4}, Does: does, First: 1024, Last: 65535}
			a.flows.SetUses(code.Use{Member: counter.Member, Does: code.Adds, InPlace: true}, counter)
			if list, err := a.audit(t); err != nil || len(list.With(finding.Suspect|finding.Harmful)) != want {
				t.Errorf("%v, %s: %q, %v; want %d findings", counter, kind, list.Lines(), err, want)
			}
		}
	}
}

// TestGuessNamesItsAnswer checks that the advice about a guessed interface names the field that
// removes the advice. A rehearsal as root does not change what the agent knows.
func TestGuessNamesItsAnswer(t *testing.T) {
	const answer = "value.ifindex: same"
	for fields, want := range map[string]int{"": 1, answer: 0} {
		a := newAgent("")
		a.usesErr, a.configured[0].Fields = mapwatch.ErrPermission, fields
		a.flows.SetLayouts(layout.Layout{}, layout.Layout{Kind: layout.Struct, Bytes: 8, Fields: []layout.Field{{Name: "ifindex", Layout: schema.NumberOf(4)}}})
		list, _ := a.audit(t)
		if list = list.OfCode(status.CodeMissingField); len(list) != want || want > 0 && !strings.Contains(list[0].Remedy, "If it says yes, add '"+answer+"'") {
			t.Errorf("fields %q: %q", fields, list.Lines())
		}
	}
}

// TestInodeKeys checks that no host advises a field for the keys, not even one that lacks the types.
func TestInodeKeys(t *testing.T) {
	unknown := code.Use{Member: code.Member{Key: true, Bytes: 8}, Does: code.StoresUnknown}
	number := layout.Layout{Kind: layout.Int, Bytes: 8}
	here, there := newAgent(""), newAgent("")
	here.flows.SetLayouts(layout.Layout{Kind: layout.Struct, Bytes: 8, Fields: []layout.Field{{Name: "inode", Layout: number}}}, number)
	here.flows.SetUses(unknown)
	there.flows.SetUses(unknown)
	list := compareWith(t, here.onHost(3), there.onHost(7))
	if len(list) != 1 || list[0].Code != finding.CodeHostKeys || list[0].Severity != finding.Suspect || strings.Contains(list[0].String(), "same") {
		t.Errorf("%q", list.Lines())
	}
}

// TestTextKey checks that a key that is declared as text needs no field.
func TestTextKey(t *testing.T) {
	for key, want := range map[string]int{"": 1, "text": 0} {
		a := newAgent("")
		a.configured[0].Key = key
		a.flows.SetUses(code.Use{Member: code.Member{Key: true, Bytes: 8}, Does: code.StoresUnknown})
		if list, err := a.audit(t); err != nil || len(list) != want {
			t.Errorf("key=%s: %q, %v", key, list.Lines(), err)
		}
	}
}

// TestOtherMapsOfAScript checks that the profile bpftrace asks for no further map of the script.
func TestOtherMapsOfAScript(t *testing.T) {
	for name, want := range map[string]int{"AT_n": 0, "other": 1} {
		a := newAgent("")
		a.configured[0].Profile = "bpftrace"
		a.flows.SetUses(use(code.Reads))
		a.AddMap(mapwatch.Shape{Target: a.second, Name: name}).SetUses(use(code.Reads), use(code.StoresOther))
		if list, err := a.audit(t); err != nil || len(list.OfCode(status.CodeUnsharedMap)) != want {
			t.Errorf("%s: %q, %v", name, list.Lines(), err)
		}
	}
}
