package sample

import (
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// TestAdviseUses checks that the programs' code yields fields for a map in which nothing changes,
// and can overrule the samples.
func TestAdviseUses(t *testing.T) {
	ns, seconds := code.Unit{By: 1}, code.Unit{By: 1e9}
	use := func(at, bytes int, does code.Doing, unit code.Unit) code.Use {
		return code.Use{Member: code.Member{At: at, Bytes: bytes}, Does: does, Unit: unit, InPlace: does != code.ComparesClock && does != code.IsDuration}
	}
	now := func(b []byte, _, _ int, now time.Duration) { put(b[8:16], uint64(now)) }
	for name, test := range map[string]struct {
		write program // write is nil if the map is empty.
		uses  []code.Use
		want  string
		sure  bool
		doubt string
	}{
		"quiet":                  {nil, []code.Use{use(8, 8, code.StoresClock, ns), use(8, 8, code.ComparesClock, ns)}, "value[8:16]: time", true, ""},
		"quiet, in seconds":      {nil, []code.Use{use(12, 4, code.StoresClock, seconds)}, "value[12:16]: time s", false, ""},
		"user space sets it":     {nil, []code.Use{use(0, 8, code.ComparesClock, ns)}, "value[0:8]: time", false, ""},
		"too short":              {nil, []code.Use{use(0, 4, code.StoresClock, code.Unit{By: 1e3})}, "value[0:4]: local", false, ""},
		"a unit of its own":      {nil, []code.Use{use(0, 8, code.StoresClock, code.Unit{By: 1 << 20})}, "value[0:8]: local", false, ""},
		"the packet's interface": {nil, []code.Use{use(4, 4, code.StoresInterface, code.Unit{})}, "value[4:8]: interface", true, ""},
		"time or not":            {nil, []code.Use{use(8, 8, code.StoresClock, ns), use(8, 8, code.StoresOther, code.Unit{})}, "", false, "value[8:16] gets the clock in some places"},
		"the counter of a limit": {nil, []code.Use{use(0, 8, code.StoresClock, ns), use(8, 4, code.Adds, code.Unit{}), use(8, 4, code.StoresNever, code.Unit{})},
			"value[0:8]: time", false, "value[8:12] may be the counter of a rate limit"},
		"when the next packet may pass": {nil, []code.Use{use(0, 8, code.ComparesClock, ns), use(0, 8, code.StoresOther, code.Unit{}), use(0, 8, code.Adds, code.Unit{})},
			"value[0:8]: time", false, ""},
		"packets of one size": {func(b []byte, _, _ int, now time.Duration) {
			put(b[8:16], 54+64*uint64((now-time.Hour)/time.Second+100))
		}, []code.Use{use(8, 8, code.Adds, code.Unit{})},
			"value[8:16]: local", false, ""},
		"the time of day": {func(b []byte, _, _ int, now time.Duration) { put(b[8:16], uint64(busyHost().Booted)+uint64(now)) }, []code.Use{use(8, 8, code.StoresEnd, ns)}, "", false, ""},
		"seen too seldom": {func(b []byte, key, _ int, _ time.Duration) { put(b[8:16], uint64(key+1)<<30) }, []code.Use{use(8, 8, code.ComparesClock, ns), use(8, 8, code.StoresOther, code.Unit{})},
			"value[8:16]: time", false, ""},
		"both agree":          {now, []code.Use{use(8, 8, code.StoresClock, ns)}, "value[8:16]: time", true, ""},
		"it was no time":      {now, []code.Use{use(8, 8, code.IsDuration, code.Unit{})}, "", false, "value[8:16] looks like a time, but"},
		"something else, too": {now, []code.Use{use(8, 8, code.StoresOther, code.Unit{})}, "value[8:16]: time", false, ""},
	} {
		w := &Watched{Key: schema.Type{Bytes: 4}, Value: schema.Type{Bytes: 16}}
		w.Add(nil, nil, 0, time.Hour, time.Hour, busyHost())
		if test.write != nil {
			w = watched(w.Value, busyHost(), time.Hour, 40, 12, test.write)
		}
		w.Uses = test.uses
		got := w.Advise()
		if doubts := doubtsOf(w, got); got.text() != test.want || !strings.HasPrefix(doubts, test.doubt) || test.doubt == "" && doubts != "" {
			t.Errorf("%s: advice %q and doubts %q, want %q and %q", name, got.text(), doubts, test.want, test.doubt)
		}
		if len(got.Fields) > 0 && got.Fields[0].Sure != test.sure {
			t.Errorf("%s: sure is %v: %s", name, !test.sure, got.Fields[0].Reason)
		}
	}
}

// TestInterfaceByName checks that each of these member names makes an interface field likely, but
// not sure.
func TestInterfaceByName(t *testing.T) {
	for _, name := range []string{"ifindex", "out_if_idx", "oif", "ifindex_count", "if_index_len"} {
		value := schema.Type{Bytes: 8, Layout: layout.Layout{Kind: layout.Struct, Bytes: 8, Fields: []layout.Field{{Name: name, Layout: number("__u64", 8)}}}}
		got := watched(value, busyHost(), time.Hour, 10, 2, func(b []byte, _, _ int, _ time.Duration) { put(b, 1) }).Advise()
		if len(got.Fields) != 1 || got.Fields[0].Sure {
			t.Errorf("%s: %+v", name, got.Fields)
		}
	}
}
