package sample

import (
	"encoding/binary"
	"slices"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// TestSuspects checks the answers that are offered for suspect bytes, and that each answer resolves
// its question.
func TestSuspects(t *testing.T) {
	const now, address = time.Hour, "\x02\x11\x22\x33\x44\x55"
	host := &schema.Host{Booted: 1_700_000_000_000_000_000, HardwareAddresses: map[string]string{address: "lan0"}}
	host.Interfaces, _ = host.Interfaces.Update(map[string]int{"lo": 1, "lan0": 2}, nil)
	uses := func(bytes int, all ...code.Doing) (uses []code.Use) {
		for _, does := range all {
			uses = append(uses, code.Use{Member: code.Member{Bytes: bytes}, Does: does, Unit: code.Unit{By: 1}})
		}
		return uses
	}
	for name, test := range map[string]struct {
		uses   []code.Use
		value  uint64
		fields string
		want   []string
	}{
		"from the packet":      {uses(4, code.StoresOther, code.Sends), 2, "", nil},
		"a counter":            {uses(8, code.Adds), 0, "value[0:8]: local", nil},
		"an end":               {uses(8, code.StoresEnd), 0, "", []string{"value[0:8]: time", "value[0:8]: same"}},
		"a way out":            {uses(4, code.Reads, code.IsInterface), 0, "", []string{"value[0:4]: interface", "value[0:4]: same"}},
		"not known":            {uses(8, code.StoresOther, code.StoresUnknown), 0, "", []string{"value[0:8]: same"}},
		"a sequence number":    {uses(4, code.Adds, code.Sends), 0, "", []string{"value[0:4]: same", "value[0:4]: local confirmed"}},
		"a port counter":       {uses(4, code.Adds, code.Sends, code.GoesBetween), 0, "", []string{"value[0:4]: local initial"}},
		"a local one":          {uses(4, code.Adds, code.Sends), 0, "value[0:4]: local", []string{"value[0:4]: same", "value[0:4]: local confirmed"}},
		"copied at its insert": {uses(4, code.StoresOther, code.Sends), 0, "value[0:4]: local initial", nil},
		"a daemon's to edit":   {uses(4, code.Sends), 0, "value[0:4]: local initial", []string{"value[0:4]: local initial confirmed"}},
		"zeroed at its insert": {uses(4, code.StoresNever, code.Sends), 0, "value[0:4]: local initial", []string{"value[0:4]: local initial confirmed"}},
		"a daemon's time":      {nil, uint64(now) - 1234567, "", []string{"value[0:8]: time", "value[0:8]: same"}},
		"a daemon's wall time": {nil, uint64(host.Booted) + 1234567, "", nil},
		"a daemon's interface": {nil, 2, "", []string{"value[0:4]: interface", "value[0:4]: same"}},
		"our address":          {uses(8, code.StoresOther), binary.NativeEndian.Uint64([]byte(address + "\x00\x00")), "", []string{"value[0:6]: hardware address", "value[0:6]: same"}},
	} {
		w := Watched{Key: schema.Type{Bytes: 1}, Value: schema.Type{Bytes: 8}, Uses: test.uses}
		w.Add([]byte{1}, binary.NativeEndian.AppendUint64(nil, test.value), 1, now, now, host)
		answers := func(text string) (all []string) {
			fields, err := schema.ParseFields(text)
			if _, wrong := schema.Compile(fields, w.Key, w.Value); err != nil || wrong != nil {
				t.Fatalf("%s: %v, %v", name, err, wrong)
			}
			missing, _ := w.Compare(fields)
			for _, f := range missing {
				all = append(all, Answers(f)...)
			}
			return all
		}
		if got := answers(test.fields); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
		for _, line := range test.want {
			if left := answers(line); left != nil {
				t.Errorf("%s: %s leaves %q", name, line, left)
			}
		}
	}
}

// TestPadding checks that padding in a struct is not suspect, although compilers leave stack
// contents there.
func TestPadding(t *testing.T) {
	for at, want := range map[int]int{0: 1, 4: 0} {
		value := layout.Layout{Kind: layout.Struct, Bytes: 8, Fields: []layout.Field{{Name: "port", Layout: schema.NumberOf(4)}}}
		w := Watched{Key: schema.Type{Bytes: 1}, Value: schema.Type{Bytes: 8, Layout: value}, Uses: []code.Use{{Member: code.Member{At: at, Bytes: 4}, Does: code.MayBeTime}}}
		if missing, _ := w.Compare(nil); len(missing) != want {
			t.Errorf("at %d: %+v", at, missing)
		}
	}
}

// TestSuspectNames checks that a question uses the BTF name of an address, unless that name would
// cover more than the suspect bytes.
func TestSuspectNames(t *testing.T) {
	address := schema.NumberOf(4)
	address.Reversed = true
	value := layout.Layout{Kind: layout.Struct, Bytes: 4, Fields: []layout.Field{{Name: "orig_ip", Layout: address}}}
	for bytes, want := range map[int]string{4: "value.orig_ip", 2: "value[0:2]"} {
		w := Watched{Key: schema.Type{Bytes: 1}, Value: schema.Type{Bytes: 4, Layout: value}, Uses: []code.Use{{Member: code.Member{Bytes: bytes}, Does: code.MayBeTime}}}
		missing, _ := w.Compare(nil)
		if len(missing) != 1 || missing[0].Name != want {
			t.Fatalf("got %+v, want a question about %s", missing, want)
		}
		for _, line := range append(Answers(missing[0]), "value[0:4]: same") {
			fields, err := schema.ParseFields(line)
			_, wrong := schema.Compile(fields, w.Key, w.Value)
			if left, _ := w.Compare(fields); err != nil || wrong != nil || left != nil {
				t.Errorf("%s leaves %+v: %v, %v", line, left, err, wrong)
			}
		}
	}
}

// TestSamplesOverrule checks that values that contradict a kind remove the field and the question,
// and that weak evidence removes neither.
func TestSamplesOverrule(t *testing.T) {
	const now, address = 400 * time.Hour, 0x0500000a
	host := &schema.Host{Booted: 1_700_000_000_000_000_000}
	host.Interfaces, _ = host.Interfaces.Update(map[string]int{"lo": 1, "lan0": 2}, nil)
	many := func(n uint64) []uint64 { return slices.Repeat([]uint64{n}, 20) }
	for name, test := range map[string]struct {
		does         code.Doing
		bytes        int
		values       []uint64
		field, first string // These are the kinds in the advice and in the first answer.
	}{
		"addresses":                 {code.IsInterface, 4, many(address), "", ""},
		"ports":                     {code.StoresInterface, 2, many(0x5000), "", ""},
		"interfaces":                {code.IsInterface, 4, append(many(2), 77, 78, 79), "interface", "interface"},
		"some interfaces":           {code.IsInterface, 4, append(many(address), 2, 2, 2), "", "same"},
		"only stale ones":           {code.IsInterface, 4, []uint64{77, 78}, "interface", "same"},
		"one port":                  {code.StoresInterface, 2, []uint64{0xbb01}, "", ""},
		"one marker":                {code.IsInterface, 4, []uint64{0xfffffffe}, "interface", "same"},
		"zeros":                     {code.IsInterface, 4, many(0), "interface", "same"},
		"an empty map":              {code.StoresClock, 8, nil, "time", "same"},
		"a protocol":                {code.MayBeTime, 1, many(6), "", ""},
		"no times":                  {code.ComparesClock, 8, many(1500), "", ""},
		"old times":                 {code.ComparesClock, 8, many(uint64(time.Hour) + 1), "time", "time"},
		"an address and a port":     {code.MayBeTime, 8, many(0x8004<<32 | address), "", "same"},
		"an address near the clock": {code.IsInterface, 4, many(uint64((now + time.Hour) / time.Millisecond)), "", ""},
		"a duration":                {code.MayBeTime, 8, many(uint64(time.Hour)), "", "same"},
		"seconds":                   {code.MayBeTime, 4, many(uint64(now/time.Second) - 3), "", "time s"},
		"a clock that wraps":        {code.StoresClock, 4, many(address), "local", "same"},
	} {
		w := Watched{Key: schema.Type{Bytes: 1}, Value: schema.Type{Bytes: test.bytes},
			Uses: []code.Use{{Member: code.Member{Bytes: test.bytes}, Does: test.does, Unit: code.Unit{By: 1}}}}
		w.Add(nil, nil, 0, now, now, host)
		for key, n := range test.values {
			value := make([]byte, test.bytes)
			schema.NumberOf(test.bytes).Store(value, n)
			w.Add([]byte{byte(key)}, value, 1, now, now, host)
		}
		field, first := "", ""
		for _, f := range w.Advise().Fields {
			field += f.String()
		}
		missing, _ := w.Compare(nil)
		for _, f := range missing {
			first += SafeAnswers(&w, f, Examine(&w, Probe(&w, f)))[0][len(f.Name+": "):]
		}
		if field != test.field || first != test.first {
			t.Errorf("%s: field %q and first answer %q, want %q and %q", name, field, first, test.field, test.first)
		}
	}
}

// TestAddressArray checks that the words of an address array that IPv4 leaves zero are not taken
// for interfaces. Otherwise no IPv6 connection would be replicated.
func TestAddressArray(t *testing.T) {
	number := schema.NumberOf(4)
	address := layout.Layout{Kind: layout.Array, Bytes: 8, Count: 2, Element: &number}
	w := Watched{Key: schema.Type{Bytes: 1}, Value: schema.Type{Bytes: 8, Layout: layout.Layout{Kind: layout.Struct, Bytes: 8, Fields: []layout.Field{{Name: "to", Layout: address}}}}}
	for _, m := range []code.Member{{Bytes: 4}, {At: 4, Bytes: 4}} {
		w.Uses = append(w.Uses, code.Use{Member: m, Does: code.IsInterface}, code.Use{Member: m, Does: code.StoresOther})
	}
	for key := range byte(10) {
		w.Add([]byte{key}, []byte{10, 0, 0, 5, 0, 0, 0, 0}, 1, time.Hour, time.Hour, &schema.Host{})
	}
	if missing, _ := w.Compare(nil); len(missing)+len(w.Advise().Fields) > 0 {
		t.Errorf("questions %+v, advice %+v", missing, w.Advise())
	}
}

// TestRangeAroundATime covers a struct that the code combines with the clock as a whole. Only the
// numbers that the samples leave open get a question.
func TestRangeAroundATime(t *testing.T) {
	const now = 400 * time.Hour
	value := layout.Layout{Kind: layout.Struct, Bytes: 24}
	for i, name := range []string{"opened", "packets", "closed"} {
		value.Fields = append(value.Fields, layout.Field{Name: name, Offset: 64 * i, Layout: schema.NumberOf(8)})
	}
	w := Watched{Key: schema.Type{Bytes: 1}, Value: schema.Type{Bytes: 24, Layout: value}, Uses: []code.Use{{Member: code.Member{Bytes: 24}, Does: code.MayBeTime}}}
	element, _ := binary.Append(nil, binary.NativeEndian, []uint64{uint64(now) - 1, 17, 0})
	for key := range byte(10) {
		w.Add([]byte{key}, element, 1, now, now, &schema.Host{Booted: 1_700_000_000_000_000_000})
	}
	missing, _ := w.Compare([]schema.Field{{Name: "value.opened", Kind: schema.Time}})
	if len(missing) != 1 || !slices.Contains(SafeAnswers(&w, missing[0], Opinion{}), "value.closed: time s") {
		t.Errorf("got %+v, want one question that offers a time for value.closed", missing)
	}
}
