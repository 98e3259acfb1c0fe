package audit

import (
	"context"
	"encoding/binary"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/host"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/hosttest"
)

func words(numbers ...uint32) (b []byte) {
	for _, n := range numbers {
		b = binary.NativeEndian.AppendUint32(b, n)
	}
	return b
}

// withSettings returns a host whose interface lan0 has the given index, and whose programs use a
// map of settings. That map has one element, or none if value is nil.
func withSettings(t *testing.T, lan0 int, value []byte, uses []code.Use) (*agent, Setup) {
	a := newAgent("")
	a.flows.SetUses(use(code.Reads))
	m := a.AddMap(mapwatch.Shape{Target: dir + "settings", KeyBytes: 4, ValueBytes: 8})
	if m.SetUses(uses...); value != nil {
		if err := m.Write(words(1000), value, 0); err != nil {
			t.Fatal(err)
		}
	}
	return a, a.onHost(lan0)
}

// onHost returns the agent's Setup on a host whose interface lan0 has the given index.
func (a *agent) onHost(lan0 int) Setup {
	s, _ := OfAgent(a, hosttest.View, a.configured, a.maps)
	s.NewView = func() *host.View {
		return host.NewView(func(bool) (option.HostFacts, error) {
			return option.HostFacts{Monotonic: time.Hour, Interfaces: map[string]int{"lan0": lan0, "wan0": 10 - lan0},
				HardwareAddresses: map[string][]byte{"lan0": fmt.Append(nil, "card-", lan0)}}, nil
		}, time.Now)
	}
	for i, m := range s.Maps {
		open, _ := a.Open(m.Target)
		s.Maps[i] = NewMap(m.Parsed, open, m.ids, s.view())
	}
	return s
}

// compareWith returns what keeps a rehearsal on one host from saying yes about another.
func compareWith(t *testing.T, here, there Setup) status.Findings {
	r, _ := Run(t.Context(), here)
	return r.Compare(t.Context(), "there", func(ctx context.Context, pin, name string) (status.Survey, error) {
		return Answer(ctx, there, pin, name)
	}).With(finding.Harmful | finding.Suspect)
}

// TestAccount checks that an unreplicated map causes a finding unless it is equal on both hosts,
// declared local, or without effect on packets.
func TestAccount(t *testing.T) {
	first := func(does code.Doing) code.Use { return code.Use{Member: code.Member{Bytes: 4}, Does: does} }
	reads, inserts := first(code.Reads), code.Use{Member: code.Member{Key: true, Bytes: 4}, Does: code.Inserts}
	counts := code.Use{Member: code.Member{At: 4, Bytes: 4}, Does: code.Adds}
	for name, test := range map[string]struct {
		here, there                    []byte
		uses                           []code.Use
		local                          string
		shared, selects, hidden, table bool
		want                           string // want is part of the only finding, or empty if there is none.
	}{
		"equal":                  {here: words(100, 200), there: words(100, 200)},
		"both empty":             {},
		"another value":          {here: words(100, 200), there: words(100, 201), want: "value[4:8] differs"},
		"empty here":             {there: words(100, 200), want: "0 elements here, 1 there"},
		"declared local":         {there: words(100, 200), local: dir + "settings"},
		"the table of a number":  {here: words(100, 200), there: words(101, 200), table: true},
		"inert":                  {there: words(100, 200), uses: []code.Use{first(code.Inert)}},
		"the same interface":     {here: words(3, 200), there: words(7, 200)},
		"another interface":      {here: words(3, 200), there: words(3, 200), want: "means another interface there"},
		"own hardware addresses": {here: []byte("..card-3"), there: []byte("..card-7")},
		"a small number":         {here: words(5, 200), there: words(5, 200)},
		"statistics differ":      {here: words(100, 200), there: words(100, 201), uses: []code.Use{reads, counts}},
		"settings beside them":   {here: words(100, 200), there: words(101, 201), uses: []code.Use{reads, counts}, want: "value[0:4] differs"},
		"empty tables":           {uses: []code.Use{reads, inserts}, want: "settings=confirmed]"},
		"local sessions":         {uses: []code.Use{reads, inserts}, local: dir + "*", want: "settings=confirmed]"},
		"confirmed":              {uses: []code.Use{reads, inserts}, local: dir + "settings=confirmed"},
		"a local port counter":   {uses: []code.Use{first(code.StoresOther), first(code.Sends)}, local: dir + "settings", want: "that go into packets"},
		"a local key counter":    {uses: []code.Use{first(code.Adds), first(code.MakesKeys)}, local: dir + "*", want: "settings=confirmed]"},
		"a confirmed counter":    {uses: []code.Use{first(code.Adds), first(code.Sends)}, local: dir + "settings=confirmed"},
		"a local address":        {uses: []code.Use{counts, first(code.Sends)}, local: dir + "settings"},
		"shared there":           {shared: true, local: dir + "settings", want: "is replicated on there"},
		"it selects a table":     {here: words(100, 0), there: words(101, 0), selects: true, local: dir + "settings", want: "which of two"},
		"empty, without code":    {hidden: true, want: "not known whether programs fill it"},
		"differs, without code":  {here: words(100, 0), there: words(101, 0), hidden: true, want: "value[0:4] differs"},
	} {
		t.Run(name, func(t *testing.T) {
			a, here := withSettings(t, 3, test.here, test.uses)
			_, there := withSettings(t, 7, test.there, test.uses)
			if test.local != "" {
				here.Local = option.Local{test.local}
			}
			if test.shared {
				there.Configs = append(there.Configs, option.Parse(option.MapConfig{Name: "settings", Target: dir + "settings"}))
			}
			if test.table {
				here.Configs[0] = option.Parse(option.MapConfig{Name: "flows", Target: dir + "flows", MapOptions: option.MapOptions{Fields: "value[0:4]: number in " + dir + "settings by value"}})
			}
			if test.selects {
				a.flows.SetUses(code.Use{Does: code.InTurn, From: code.Member{Map: 2, Bytes: 4}})
			}
			if test.hidden {
				a.usesErr, here.Maps[0].Parsed = mapwatch.ErrPermission, option.Parse(option.MapConfig{Name: "flows", Target: dir + "flows", MapOptions: option.MapOptions{Fields: vouch}})
			}
			list := compareWith(t, here, there)
			if len(list) != min(1, len(test.want)) || !strings.Contains(strings.Join(list.Lines(), ""), test.want) || test.selects != (len(list.With(finding.Harmful)) > 0) {
				t.Errorf("%q", list.Lines())
			}
		})
	}
}

// TestConstants checks that a difference in .rodata is a question without a safe answer, because a
// loader may have set a NAT address there. The compiler's literals count as code, and are not compared.
func TestConstants(t *testing.T) {
	for name, want := range map[string]int{"nat.rodata": 1, ".rodata": 1, ".rodata.str1.1": 0, ".rodata.cst16": 0, "nat.kconfig": 0} {
		var hosts []Setup
		for secret := range uint32(2) {
			a := newAgent("")
			a.flows.SetUses(use(code.Reads))
			m := a.AddMap(mapwatch.Shape{Target: dir + "constants", Name: name, Type: mapwatch.TypeArray, KeyBytes: 4, ValueBytes: 4, MaxEntries: 1})
			if err := m.Write(words(0), words(1000+secret), 0); err != nil {
				t.Fatal(err)
			}
			hosts = append(hosts, a.onHost(3))
		}
		if list := compareWith(t, hosts[0], hosts[1]); len(list) != want || want > 0 && len(list[0].Answers) > 0 {
			t.Errorf("%s: %q", name, list.Lines())
		}
	}
}

// TestSettingsInPackets checks that declaring a map local is not offered if the bytes that differ
// go into packets.
func TestSettingsInPackets(t *testing.T) {
	for sent, answers := range map[int]int{0: 1, 4: 0} {
		uses := []code.Use{use(code.Reads), {Member: code.Member{At: sent, Bytes: 4}, Does: code.Sends}}
		_, here := withSettings(t, 3, words(100, 200), uses)
		_, there := withSettings(t, 7, words(100, 201), uses)
		if list := compareWith(t, here, there); len(list) != 1 || len(list[0].Answers) != answers {
			t.Errorf("byte %d is sent: %+v", sent, list)
		}
	}
}

// TestRehearsalsAgree checks that consecutive rehearsals ask the same questions in the same order,
// although connections begin between them.
func TestRehearsalsAgree(t *testing.T) {
	a, here := withSettings(t, 3, words(100, 200), nil)
	b, there := withSettings(t, 8, words(100, 201), nil)
	a.flows.SetUses(code.Use{Member: code.Member{Bytes: 4}, Does: code.Escapes}, code.Use{Member: code.Member{At: 4, Bytes: 4}, Does: code.StoresUnknown})
	var first status.Findings
	for round := range uint32(10) {
		for i := range uint32(5) {
			if err := b.flows.Write(words(100+round, 100+i), words(8, 100+i), 0); err != nil {
				t.Fatal(err)
			}
		}
		list := compareWith(t, here, there)
		if round == 0 {
			first = list
		}
		if len(list) != 3 || !reflect.DeepEqual(list, first) {
			t.Fatalf("rehearsal %d: got %+v, want the three questions %+v", round, list, first)
		}
	}
}

// TestGuessesOfAnother covers another member that may not read programs, and so takes any small
// number for an interface index. The code on this host must decide.
func TestGuessesOfAnother(t *testing.T) {
	for does, want := range map[code.Doing]int{code.Reads: 0, code.StoresOther: 0, code.Inserts: 1} {
		hosts := [2]*agent{newAgent(""), newAgent("")}
		hosts[0].flows.SetUses(code.Use{Member: code.Member{Key: does == code.Inserts, Bytes: 4}, Does: does})
		hosts[1].usesErr = mapwatch.ErrPermission
		if err := hosts[1].flows.Write(words(0, 0), words(7, 0), 0); err != nil {
			t.Fatal(err)
		}
		if list := compareWith(t, hosts[0].onHost(3), hosts[1].onHost(7)); len(list) != want {
			t.Errorf("%v: %q", code.Use{Does: does}, list.Lines())
		}
	}
}

// tailCalls is a kernel that has program 2 in every prog_array, and cannot read outer maps.
type tailCalls struct{ mapwatch.Kernel }

func (tailCalls) Callees(uint32) ([]uint32, error) { return []uint32{2}, nil }
func (tailCalls) Inner(string) ([]string, error)   { return nil, mapwatch.ErrPermission }

// TestReach checks that related maps are found through tail calls in both directions, and not in
// unrelated programs.
func TestReach(t *testing.T) {
	programs := []mapwatch.Program{
		{ID: 1, Maps: []mapwatch.ProgramMap{{ID: 1}, {ID: 10, Type: "prog_array"}}},
		{ID: 2, Maps: []mapwatch.ProgramMap{{ID: 2}}},
		{ID: 3, Maps: []mapwatch.ProgramMap{{ID: 3, Type: "array_of_maps"}}},
	}
	for _, from := range []uint32{1, 2} {
		if r := (Setup{Kernel: tailCalls{}}).reachOf(programs, []uint32{from}); len(r.maps) != 3 || r.maps[3].ID != 0 || !r.hidesInner {
			t.Errorf("from %d: %+v", from, r)
		}
	}
}

// TestOffers checks that no offered configuration line lets this host overwrite the other host's
// map, and that local is not the first offer if this host lacks the elements.
func TestOffers(t *testing.T) {
	const local = "local: [" + dir + "other]"
	reads, writes := []code.Use{use(code.Reads)}, []code.Use{use(code.Reads), use(code.StoresOther)}
	allocates := []code.Use{use(code.Adds), use(code.StoresOther), use(code.Sends)}
	globals := mapwatch.Shape{Name: "nat.bss", Type: mapwatch.TypeArray, MaxEntries: 1}
	perCPU := mapwatch.Shape{Type: mapwatch.TypePerCPUArray, MaxEntries: 1, CPUs: 1}
	for name, test := range map[string]struct {
		shape    mapwatch.Shape
		uses     []code.Use
		elements [2]uint32 // elements counts the elements on this host and on the other.
		want     []string  // want has the answers to each question.
	}{
		"a daemon's sessions":   {uses: reads, elements: [2]uint32{0, 20}, want: []string{""}},
		"that programs change":  {uses: writes, elements: [2]uint32{0, 20}, want: []string{""}},
		"beside an own element": {uses: writes, elements: [2]uint32{1, 20}, want: []string{""}},
		"of each CPU":           {mapwatch.Shape{Type: mapwatch.TypePerCPUHash, CPUs: 1}, reads, [2]uint32{0, 20}, []string{""}},
		"settings":              {uses: reads, elements: [2]uint32{3, 2}, want: []string{local}},
		"global variables":      {shape: globals, uses: writes, want: []string{local}},
		"a global port counter": {shape: globals, uses: allocates, want: []string{""}},
		"scratch space":         {shape: perCPU, uses: writes},
		"a CPU's port counter":  {shape: perCPU, uses: allocates, want: []string{""}},
	} {
		var hosts []Setup
		for _, elements := range test.elements {
			a := newAgent("")
			a.flows.SetUses(use(code.Reads))
			test.shape.Target, test.shape.KeyBytes, test.shape.ValueBytes = dir+"other", 4, 8
			m := a.AddMap(test.shape)
			m.SetUses(test.uses...)
			for key := range elements {
				if err := m.Write(words(100+key), words(100, 0), 0); err != nil {
					t.Fatal(err)
				}
			}
			hosts = append(hosts, a.onHost(3))
		}
		var got []string
		for _, f := range compareWith(t, hosts[0], hosts[1]) {
			got = append(got, strings.Join(f.Answers, " or "))
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

// TestOffersOnlyCompleteItems checks that an offered item is not held back, and undoes no delete in a list.
func TestOffersOnlyCompleteItems(t *testing.T) {
	const item, bySuggest = "add '{target: " + dir + "other, deletes: newest}'", "'mapgossip suggest " + dir + "other'"
	reads, inserts := use(code.Reads), code.Use{Member: code.Member{Key: true, Bytes: 4}, Does: code.Inserts}
	clock := code.Use{Member: code.Member{Bytes: 8}, Does: code.StoresClock, Unit: code.Unit{By: 1}}
	for name, test := range map[string]struct {
		uses []code.Use
		want string
	}{
		"plain sessions":       {[]code.Use{reads, inserts}, item},
		"sessions with a time": {[]code.Use{reads, inserts, clock}, bySuggest},
		"counters":             {[]code.Use{reads, inserts, use(code.Adds)}, bySuggest},
		"a list":               {[]code.Use{reads}, bySuggest},
	} {
		var hosts []Setup
		for _, elements := range []uint32{0, 20} {
			a := newAgent("")
			a.flows.SetUses(reads)
			m := a.AddMap(mapwatch.Shape{Target: dir + "other", KeyBytes: 4, ValueBytes: 8})
			m.SetUses(test.uses...)
			for key := range elements {
				if err := m.Write(words(100+key), words(100, 0), 0); err != nil {
					t.Fatal(err)
				}
			}
			hosts = append(hosts, a.onHost(3))
		}
		list := compareWith(t, hosts[0], hosts[1])
		if len(list) != 1 || !strings.Contains(list[0].Remedy, test.want) || (len(list[0].Answers) > 0) != (test.want == item) {
			t.Errorf("%s: %+v", name, list)
		}
	}
}

// TestOfferWithoutAPin checks that a "name:" target is offered only to an agent that has kept
// CAP_SYS_ADMIN, because the reload would fail otherwise.
func TestOfferWithoutAPin(t *testing.T) {
	for target, want := range map[string]string{dir + "flows": "bpftool map pin id 2 /sys/fs/bpf/sessions_pin'", "name:flows": "add '{target: name:sessions,"} {
		a := newAgent("")
		a.configured[0].Target, a.maps[0].Target = target, target
		a.flows.SetUses(use(code.Reads))
		a.addUnpinned(mapwatch.Shape{Name: "sessions"}).SetUses(use(code.Reads), code.Use{Member: code.Member{Key: true, Bytes: 8}, Does: code.Inserts})
		r, _ := Run(t.Context(), a.onHost(3))
		if list := r.Findings; len(list) != 1 || !strings.Contains(list[0].Remedy, want) || (len(list[0].Answers) > 0) != (target == "name:flows") {
			t.Errorf("with the target %s: %+v", target, list)
		}
	}
}

// TestValuesOfTheOwner checks that the other host's values decide whether bytes are an interface
// index, because this host's map is empty or has only copies.
func TestValuesOfTheOwner(t *testing.T) {
	for value, want := range map[uint32]string{8: "value[0:4]: interface 8 (lan0)", 0x0500000a: "", 0: "value[0:4]: same 0"} {
		for _, copied := range []bool{false, true} {
			here, there := newAgent(""), newAgent("")
			here.flows.SetUses(code.Use{Member: code.Member{Bytes: 4}, Does: code.IsInterface}, code.Use{Member: code.Member{Bytes: 4}, Does: code.Reads})
			there.usesErr = mapwatch.ErrPermission
			for key := range uint32(20) {
				err := there.flows.Write(words(100+key, 0), words(value, 0), 0)
				if err == nil && copied {
					err = here.flows.Write(words(100+key, 0), words(value, 0), 0)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			got := ""
			for _, f := range compareWith(t, here.onHost(3), there.onHost(8)) {
				got += f.Answers[0] + " " + f.Values
			}
			if got != want {
				t.Errorf("%d, copied %v: got %q, want %q", value, copied, got, want)
			}
			if r, _ := Run(t.Context(), here.onHost(3)); len(r.Compare(t.Context(), "there", nil)) != 1 {
				t.Errorf("%d, copied %v: the question is gone although the owner does not answer", value, copied)
			}
		}
	}
}

// FuzzProbe checks that no probe from another member makes the agent panic.
func FuzzProbe(f *testing.F) {
	for _, probe := range []string{"value[0:8]: time s", "key[1:8]: interface", "value[4:99]: same", "value: time jiffies", ""} {
		f.Add(probe)
	}
	a := newAgent("")
	if err := a.flows.Write(words(1, 2), words(3, 4), 0); err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, probe string) {
		if s, err := Answer(t.Context(), a.onHost(3), "", probe+probeMark+"flows"); err == nil && len(s.Suspects) != 1 {
			t.Errorf("%+v", s)
		}
	})
}

// TestOldPinOnTheOtherHost checks for a finding if the other host replicates a map that no program
// uses. Equal stores then prove nothing.
func TestOldPinOnTheOtherHost(t *testing.T) {
	here, there := newAgent(""), newAgent("")
	there.Unload(dir + "flows")
	if list := compareWith(t, here.onHost(2), there.onHost(2)); len(list) != 1 || !strings.Contains(list[0].Evidence, "on there, map flows is used by no program") {
		t.Errorf("%+v", list)
	}
}

// TestOwnMapOfTheOtherHost checks that a fault in a map that only the other host has does not
// affect a failover to this host.
func TestOwnMapOfTheOtherHost(t *testing.T) {
	there := newAgent("").onHost(2)
	there.Configs = append(there.Configs, option.Parse(option.MapConfig{Name: "own", Target: dir + "own",
		MapOptions: option.MapOptions{Apply: option.ApplyTakeover, Direction: option.DirectionReceive}}))
	if list := compareWith(t, newAgent("").onHost(2), there); len(list) != 0 {
		t.Errorf("%q", list.Lines())
	}
}

// TestGuessedInterface covers an agent that may not read programs. A small number is no reason for a
// finding, unless its name suggests an interface. The remedy is then a rehearsal with more privileges.
func TestGuessedInterface(t *testing.T) {
	number := layout.Layout{Kind: layout.Int, Bytes: 4}
	for member, want := range map[string]int{"tenant": 0, "ifindex": 1} {
		a := newAgent("")
		a.usesErr = mapwatch.ErrPermission
		a.flows.SetLayouts(layout.Layout{Kind: layout.Int, Bytes: 8}, layout.Layout{Kind: layout.Struct, Bytes: 8, Fields: []layout.Field{{Name: member, Layout: number}}})
		if err := a.flows.Write(words(0, 0), words(7, 0), 0); err != nil {
			t.Fatal(err)
		}
		r, _ := Run(t.Context(), a.onHost(7))
		if list := r.Findings.OfCode(status.CodeMissingField); len(list) != want || want > 0 && !strings.Contains(list[0].Remedy, Setup{}.rerun()) {
			t.Errorf("%s: %q", member, list.Lines())
		}
	}
}

// TestOldPinLikeADaemonsMap covers a map that no program uses on the other host. It counts as an
// old pin if this host's programs use the map, and as a daemon's own map otherwise.
func TestOldPinLikeADaemonsMap(t *testing.T) {
	withLeases := func(used bool) Setup {
		a, pin := newAgent(""), dir+"leases"
		m := a.AddMap(mapwatch.Shape{Target: pin, Name: "leases"})
		a.configured = append(a.configured, option.MapConfig{Name: "leases", Target: pin})
		a.maps = append(a.maps, status.MapStatus{Name: "leases", Target: pin, ID: m.Shape().ID, Bound: true})
		if !used {
			a.Unload(pin)
		}
		return a.onHost(2)
	}
	if list := compareWith(t, withLeases(false), withLeases(false)); len(list) != 0 {
		t.Errorf("a daemon's map: %+v", list)
	}
	if list := compareWith(t, withLeases(true), withLeases(false)); len(list) != 1 || !strings.Contains(list[0].Evidence, "old pin") {
		t.Errorf("an old pin: %+v", list)
	}
}

func TestPinsAreSearchedOnlyIfProgramsUseAMap(t *testing.T) {
	for _, used := range []bool{false, true} {
		a := newAgent(mapwatch.TypeHash)
		if !used {
			a.Unload(dir + "flows")
		}
		a.AddMap(mapwatch.Shape{Target: dir + "unrelated"})
		a.Unload(dir + "unrelated")
		if _, err := a.audit(t); err != nil {
			t.Fatal(err)
		}
		if searched := slices.Contains(a.described, dir+"unrelated"); searched != used {
			t.Errorf("programs use a map: %t, but pins were searched: %t", used, searched)
		}
	}
}

// TestOfferOfInnerMaps checks that no ready answer makes the inner maps of a map of maps one.
func TestOfferOfInnerMaps(t *testing.T) {
	a := newAgent("")
	a.flows.SetUses(use(code.Reads))
	a.configured[0].Target, a.maps[0].Target = "name:flows", "name:flows"
	a.second = "/nowhere/red"
	a.SetInner(dir+"tenants", a.AddMap(mapwatch.Shape{Target: a.second}))
	a.Unload(a.second)
	s := a.onHost(3)
	s.Kernel = insertsIntoOuter{a}
	r, _ := Run(t.Context(), s)
	if list := r.Findings; len(list) != 1 || !strings.Contains(list[0].Remedy, option.InnerChoice) || len(list[0].Answers) > 0 {
		t.Errorf("%+v", list)
	}
}

// insertsIntoOuter is a kernel whose programs insert elements into the inner maps of the map with ID 3.
type insertsIntoOuter struct{ *agent }

func (insertsIntoOuter) Uses(context.Context, []uint32) ([]code.Use, error) {
	return []code.Use{{Member: code.Member{Map: 3, Key: true, Bytes: 8}, Does: code.Inserts}}, nil
}

// TestAdviceForAnUnusedMap checks that only a map that has had a program gets the advice to load one.
func TestAdviceForAnUnusedMap(t *testing.T) {
	for _, hadProgram := range []bool{false, true} {
		a := newAgent("")
		a.Kernel.Unload(dir + "flows")
		s := a.onHost(3)
		s.Maps[0].HadProgram = hadProgram
		r, _ := Run(t.Context(), s)
		if list := r.Findings.OfCode(status.CodeUnusedMap); len(list) != 1 || strings.Contains(list[0].Remedy, "load") != hadProgram {
			t.Errorf("the map had a program: %t: %+v", hadProgram, list)
		}
	}
}

// listingKernel counts how often a directory of pins is listed.
type listingKernel struct {
	mapwatch.Kernel
	listings int
}

func (k *listingKernel) Match(string) ([]string, error) {
	k.listings++
	return nil, nil
}

// An audit asks this for each map, so a listing for each item would make its cost cubic.
func TestPlainTargetsExcludeWithoutListing(t *testing.T) {
	kernel := new(listingKernel)
	s := Setup{Kernel: kernel, Configured: []option.Parsed{{MapConfig: option.MapConfig{Name: "flows", Target: dir + "flows"}}}}
	if s.excludes(dir+"other") || kernel.listings != 0 {
		t.Errorf("the pin is excluded, or the audit has made %d listings", kernel.listings)
	}
}
