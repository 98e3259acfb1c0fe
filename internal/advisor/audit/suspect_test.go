package audit

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/host"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/option"
	"github.com/mapgossip/mapgossip/node/status"
	_ "github.com/mapgossip/mapgossip/test/raceproc"
)

// withMembers returns a host with the given uptime, whose map flows has values with the named
// 64-bit members.
func withMembers(uptime time.Duration, names ...string) (*agent, Setup) {
	value := layout.Layout{Kind: layout.Struct, Type: "struct session", Bytes: 8 * len(names)}
	for i, name := range names {
		value.Fields = append(value.Fields, layout.Field{Name: name, Offset: 64 * i, Layout: layout.Layout{Kind: layout.Int, Type: "__u64", Bytes: 8}})
	}
	a, began := newAgent(""), time.Now()
	a.flows = a.AddMap(mapwatch.Shape{Target: dir + "flows", ValueBytes: value.Bytes})
	a.flows.SetLayouts(layout.Layout{}, value)
	a.flows.SetUses(use(code.Reads))
	a.maps[0].ID = a.flows.Shape().ID
	s, _ := OfAgent(a, func() *host.View {
		return host.NewView(func(bool) (option.HostFacts, error) {
			return option.HostFacts{Monotonic: uptime + time.Since(began)}, nil
		}, time.Now)
	}, a.configured, a.maps)
	return a, s
}

// TestTimeOrIdentifier covers a daemon that writes numbers as large as the clock. Only numbers that
// advance with the clock get the kind time as their first answer.
func TestTimeOrIdentifier(t *testing.T) {
	const uptime, subscriber = 400*time.Hour + 1234567, 262_010_000_000_001
	for name, test := range map[string]struct {
		quiet  bool
		number func(i uint64, now time.Duration) uint64
		want   string // want is the first answer, or empty if no answer is safe.
	}{
		"identifiers":                {false, func(i uint64, _ time.Duration) uint64 { return subscriber + 7*i }, "value.n: same"},
		"identifiers near the clock": {false, func(i uint64, _ time.Duration) uint64 { return uint64(uptime+time.Hour) + 7*i }, "value.n: same"},
		"scattered identifiers":      {false, func(i uint64, _ time.Duration) uint64 { return subscriber + i*i*987_654_321 }, "value.n: same"},
		"leases of varying length": {false, func(i uint64, now time.Duration) uint64 {
			return uint64(now + 3*time.Hour + time.Duration(i*7919%1200)*time.Minute)
		}, ""},
		"without traffic": {true, func(i uint64, _ time.Duration) uint64 { return subscriber + 7*i }, ""},
		"timestamps":      {false, func(_ uint64, now time.Duration) uint64 { return uint64(now) }, "value.n: time"},
		"deadlines":       {false, func(_ uint64, now time.Duration) uint64 { return uint64(now + 72*time.Hour) }, "value.n: time"},
	} {
		synctest.Test(t, func(t *testing.T) {
			_, here := withMembers(3*time.Hour, "n")
			a, there := withMembers(uptime, "n")
			began, done := time.Now(), make(chan struct{})
			insert := func(i uint64) {
				if err := a.flows.Write(binary.BigEndian.AppendUint64(nil, ^i), binary.NativeEndian.AppendUint64(nil, test.number(i, uptime+time.Since(began))), 0); err != nil {
					t.Error(err)
				}
			}
			for i := range uint64(20) {
				insert(i)
			}
			go func() {
				defer close(done)
				for i := uint64(20); i < 100 && !test.quiet; i++ {
					time.Sleep(230 * time.Millisecond)
					insert(i)
				}
			}()
			list := compareWith(t, here, there)
			<-done
			if len(list) != 1 || append(list[0].Answers, "")[0] != test.want {
				t.Errorf("%s: got %+v, want one question whose first answer is %q", name, list, test.want)
			}
		})
	}
}

// TestOneLineForAllChoices checks that one line resolves all questions about a value, if the first
// answer to each is the kind same.
func TestOneLineForAllChoices(t *testing.T) {
	var names []string
	var uses []code.Use
	for i := range 31 {
		names, uses = append(names, fmt.Sprint("n", i)), append(uses, code.Use{Member: code.Member{At: 8 * i, Bytes: 8}, Does: code.StoresUnknown})
	}
	a, here := withMembers(time.Hour, names...)
	_, there := withMembers(time.Hour, names...)
	a.flows.SetUses(append(uses, use(code.Reads))...)
	list := compareWith(t, here, there)
	for i, f := range list {
		if !slices.Equal(f.Answers, []string{vouch, "value." + names[i] + ": same"}) {
			t.Errorf("the answers are %q", f.Answers)
		}
	}
	a.configured[0].Fields = vouch
	answered, _ := OfAgent(a, here.NewView, a.configured, a.maps)
	if left := compareWith(t, answered, there); len(list) != len(names) || len(left) > 0 {
		t.Errorf("of %d questions, these are left: %q", len(list), left.Lines())
	}
}

// TestOneLineConfirmsAll checks that one line confirms all local fields that go into packets.
func TestOneLineConfirmsAll(t *testing.T) {
	const fields, line = "value.a: local initial\nvalue.b: local initial\n", "value: same confirmed"
	a, here := withMembers(time.Hour, "a", "b")
	_, there := withMembers(time.Hour, "a", "b")
	a.flows.SetUses(code.Use{Member: code.Member{Bytes: 16}, Does: code.Sends})
	for added, want := range map[string]int{"": 2, vouch: 2, line: 0} {
		a.configured[0].Fields = fields + added
		here, _ = OfAgent(a, here.NewView, a.configured, a.maps)
		if list := compareWith(t, here, there); len(list) != want || want > 0 && list[0].Answers[0] != line {
			t.Errorf("with %q: %+v", added, list)
		}
	}
}

// TestTimeByNameAlone covers a member of an empty map that is too short for nanoseconds. The remedy
// must not be just the kind same, which would leave a timestamp untranslated.
func TestTimeByNameAlone(t *testing.T) {
	a, s := withMembers(time.Hour, "n")
	short := layout.Layout{Kind: layout.Int, Type: "__u32", Bytes: 4}
	a.flows.SetLayouts(layout.Layout{}, layout.Layout{Kind: layout.Struct, Type: "struct ban", Bytes: 8,
		Fields: []layout.Field{{Name: "since", Layout: short}, {Name: "seconds", Offset: 32, Layout: short}}})
	s, _ = OfAgent(a, s.NewView, a.configured, a.maps)
	r, err := Run(t.Context(), s)
	offersTime := func(f status.Finding) bool { return strings.Contains(f.Remedy, "'value.since: time s'") }
	if err != nil || !slices.ContainsFunc(r.Findings, offersTime) {
		t.Errorf("got %v and %v, want an offer of the kind time", r.Findings, err)
	}
}
