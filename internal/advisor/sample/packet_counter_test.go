package sample

import (
	"encoding/binary"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// TestCountersBySamples checks that one element suffices to tell a counter from other numbers that
// change, with and without types.
func TestCountersBySamples(t *testing.T) {
	const uptime = 10 * time.Hour
	h := busyHost()
	typed := layout.Layout{Kind: layout.Struct, Type: "struct v", Bytes: 8, Fields: []layout.Field{{Name: "n", Layout: number("__u64", 8)}}}
	random := rand.New(rand.NewPCG(1, 1))
	for name, c := range map[string]struct {
		number         func(step uint64, now time.Duration) uint64
		typed, untyped string
	}{
		"a ping":          {func(step uint64, _ time.Duration) uint64 { return step }, "value.n", "value[0:8]"},
		"a quota's reset": {func(step uint64, _ time.Duration) uint64 { return step % 20 * 1500 }, "value.n", "value[0:8]"},
		"the upper half":  {func(step uint64, _ time.Duration) uint64 { return step<<32 | 1 }, "value.n", "value[4:8]"},
		"states":          {func(step uint64, _ time.Duration) uint64 { return min(step, manyRises-1) }, "", ""},
		"round robin":     {func(step uint64, _ time.Duration) uint64 { return step % 4 }, "", ""},
		"random numbers":  {func(uint64, time.Duration) uint64 { return random.Uint64() }, "", ""},
		"the clock":       {func(_ uint64, now time.Duration) uint64 { return uint64(now) - 12345 }, "", ""},
		"a late clock":    {func(_ uint64, now time.Duration) uint64 { return uint64(now/time.Millisecond) - 9000 }, "", ""},
		"a deadline":      {func(_ uint64, now time.Duration) uint64 { return uint64(now/time.Second) + 86400 }, "", ""},
		"the wall clock":  {func(_ uint64, now time.Duration) uint64 { return uint64(h.Booted+int64(now)) / 1e9 }, "", ""},
	} {
		for _, l := range []layout.Layout{typed, {}} {
			w, want := &Watched{Key: schema.Type{Bytes: 4}, Value: schema.Type{Bytes: 8, Layout: l}}, c.untyped
			if l.Known() {
				want = c.typed
			}
			for step := range uint64(40) {
				now := uptime + time.Duration(step)*time.Second
				w.Add(make([]byte, 4), binary.NativeEndian.AppendUint64(nil, c.number(step, now)), 1, now, now, h)
			}
			if got := strings.Join(Counters(w, nil), " "); got != want {
				t.Errorf("%s, %s: counters %q, want %q", name, l.Type, got, want)
			}
			for _, kind := range []schema.Kind{schema.Count, schema.Local, schema.Same} {
				if got := Counters(w, []schema.Field{{Name: "value[0:8]", Kind: kind}}); got != nil {
					t.Errorf("%s: %q despite a field of the kind %s", name, got, kind)
				}
			}
		}
	}
}

// TestCountersByCode checks that the code shows a counter in an empty map, and overrules samples
// that look like a counter.
func TestCountersByCode(t *testing.T) {
	for name, c := range map[string]struct {
		does        []code.Doing
		empty, busy bool
	}{
		"a statistic":       {[]code.Doing{code.Adds}, true, true},
		"a quota":           {[]code.Doing{code.Adds, code.Reads}, true, true},
		"with a reset":      {[]code.Doing{code.Adds, code.StoresNever}, false, true},
		"a reference count": {[]code.Doing{code.Adds, code.Subtracts}, false, false},
		"a sequence number": {[]code.Doing{code.Adds, code.Sends}, false, false},
		"a port counter":    {[]code.Doing{code.Adds, code.GoesRound}, false, false},
		"a packet's number": {[]code.Doing{code.StoresOther}, false, false},
		"one of two sums":   {[]code.Doing{code.StoresOther, code.Inert}, false, true},
		"the next slot":     {[]code.Doing{code.Adds, code.ComparesClock}, false, false},
	} {
		for elements, want := range []bool{c.empty, c.busy} {
			w := watched(schema.Type{Bytes: 8}, busyHost(), 10*time.Hour, elements, 40, func(b []byte, _, step int, _ time.Duration) { put(b, uint64(step)) })
			for _, does := range c.does {
				w.Uses = append(w.Uses, code.Use{Member: code.Member{Bytes: 8}, Does: does, InPlace: true, Unit: code.Unit{By: 1}})
			}
			if got := Counters(w, nil); (got != nil) != want {
				t.Errorf("%s in %d elements: counters %q", name, elements, got)
			}
		}
	}
}

// TestLateTimestampIsNoCounter covers timestamps that another host has written some seconds before
// this host reads them. As a local field, they would be zero after a failover.
func TestLateTimestampIsNoCounter(t *testing.T) {
	w := watched(schema.Type{Bytes: 8}, busyHost(), 10*time.Hour, 8, 40, func(b []byte, element, step int, now time.Duration) {
		put(b, uint64(now-5*time.Second)-uint64(element*1237+step%3*100_000_001))
	})
	if got := AdviseReplicated(w); len(got) != 1 || got[0].Kind != schema.Time {
		t.Errorf("the advice is %q", Advice{Fields: got}.text())
	}
}
