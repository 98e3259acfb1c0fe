package convert

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
)

func TestMapTypes(t *testing.T) {
	types := strings.Fields("hash rhash lru_hash percpu_hash lru_percpu_hash array percpu_array lpm_trie")
	for _, was := range types {
		for _, is := range types {
			from, to := layoutOf(t, wide("a")), layoutOf(t, wide("b a"))
			from.MapType, to.MapType = was, is
			_, err := Compile(from, to)
			if refused := (was == "lpm_trie") != (is == "lpm_trie"); refused != (err != nil) {
				t.Errorf("from %s to %s: %v", was, is, err)
			}
		}
	}
}

func TestMapTypeAlone(t *testing.T) {
	const ab, ba = "value.a@0 value.b@64", "value.b@0 value.a@64"
	typed := Types(unsigned(4), wide("a b"))
	of := func(types, outline string) Layout {
		return Layout{Types: types, Outline: outline, KeyBytes: 4, ValueBytes: 16, Fields: "value[8:16] count"}
	}
	for name, c := range map[string]struct {
		from, to Layout
		refused  bool
	}{
		"no BTF":                  {of("", ""), of("", ""), false},
		"equal types":             {of(typed, ab), of(typed, ab), false},
		"only the outline saved":  {of("", ab), of(typed, ab), false},
		"saved outline differs":   {of("", ba), of(typed, ab), true},
		"types lost":              {of(typed, ab), of("", ""), true},
		"saved outline, no types": {of("", ab), of("", ""), true},
		"no BTF, other size":      {Layout{KeyBytes: 4, ValueBytes: 8}, Layout{KeyBytes: 4, ValueBytes: 16}, true},
		"no BTF, other fields":    {Layout{KeyBytes: 4, ValueBytes: 16}, of("", ""), true},
	} {
		c.from.MapType, c.to.MapType = "hash", "lru_hash"
		plan, err := Compile(c.from, c.to)
		if c.refused != (err != nil) {
			t.Errorf("%s: %v", name, err)
		}
		if err != nil {
			continue
		}
		old := []byte("0123456789abcdef")
		value, err := plan.Value(nil, old)
		if err != nil || !bytes.Equal(value, old) {
			t.Errorf("%s: the value is %q (%v)", name, value, err)
		}
	}
}

func TestCapacity(t *testing.T) {
	for _, c := range []struct {
		from, to     string
		key, entries int
		want         string
	}{
		{"hash", "array", 9, 10, "<nil> <nil>"},
		{"hash", "array", 10, 1, "no index of the new array"},
		{"array", "percpu_array", 10, 11, "<nil> <nil>"},
		{"lru_hash", "hash", 10, 10, "<nil> <nil>"},
		{"lru_hash", "hash", 10, 11, "has space for 10"},
		{"hash", "lru_hash", 10, 11, "<nil> <nil>"},
	} {
		plan, err := Compile(Layout{MapType: c.from, KeyBytes: 4}, Layout{MapType: c.to, KeyBytes: 4, MaxEntries: 10})
		if err != nil {
			t.Fatal(err)
		}
		key := binary.NativeEndian.AppendUint32(nil, uint32(c.key))
		if got := fmt.Sprint(plan.CheckKey(key), " ", plan.CheckCount(c.entries)); !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
