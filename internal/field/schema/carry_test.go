package schema

import (
	"bytes"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
)

// carriedPart compiles the fields for a packed struct of integers, such as "a:2 b:4" with their sizes.
func carriedPart(t *testing.T, members, fields string) *Part {
	t.Helper()
	l := layout.Layout{Kind: layout.Struct}
	for member := range strings.FieldsSeq(members) {
		name, digits, _ := strings.Cut(member, ":")
		size, _ := strconv.Atoi(digits)
		l.Fields = append(l.Fields, layout.Field{Name: name, Offset: 8 * l.Bytes, Layout: layout.Layout{Kind: layout.Int, Bytes: size}})
		l.Bytes += size
	}
	parsed, err := ParseFields(fields)
	if err != nil {
		t.Fatal(err)
	}
	s, err := Compile(parsed, Type{Bytes: 4}, Type{Bytes: l.Bytes, Layout: l})
	if err != nil {
		t.Fatal(err)
	}
	return &s.Value
}

// TestCarry checks that a dumped value gets the shared form that its host would have given it in the
// new layout, or none.
func TestCarry(t *testing.T) {
	const (
		members = "state:4 seen:8 in:4 out:4 born:4 ends:8 hits:8"
		fields  = "value.seen: time\nvalue.in: interface\nvalue.out: interface\nvalue.born: time s\nvalue.ends: time\nvalue.hits: local\n"
	)
	h := &Host{Booted: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC).UnixNano()}
	h.Interfaces, _ = h.Interfaces.Update(map[string]int{"eth0": 2, "wan0": 3}, nil)
	was := carriedPart(t, members, fields)
	for _, text := range []string{
		"state=2,seen=5000000000,in=2,out=3,born=2,ends=9000000000,hits=3",
		"state=1,seen=7,in=3,out=3,born=0,ends=7",
		"out=2,ends=18446744073709551615",
	} {
		host, _ := was.layout.Parse(text)
		shared, _ := was.Shared(nil, host, h)
		for _, c := range []struct {
			members, fields string
			carried         bool
		}{
			{members + " flags:4", fields, true},
			{"hits:8 ends:8 born:4 flags:1 out:4 in:4 seen:8 state:8", fields, true},
			{"via:4 " + members + " used:8", fields + "value.via: interface\nvalue.used: time", true},
			{members + " flags:4", strings.Replace(fields, "value.out: interface\n", "", 1), false},
			{members + " flags:4", strings.Replace(fields, "value.out:", "value.state:", 1), false},
		} {
			is := carriedPart(t, c.members, c.fields)
			now, err := layout.Convert(is.layout, was.layout.Format(host))
			if err != nil {
				t.Fatal(err)
			}
			want, _ := is.Shared(nil, now.Bytes, h)
			got, carried := is.Carry(nil, nil, Dumped{host, shared, now.Bytes, now.Places})
			if carried != c.carried || carried && !bytes.Equal(got, want) {
				t.Errorf("%s into %s: got %x (%t), want %x (%t)", text, c.members, got, carried, want, c.carried)
			}
		}
		if !was.Agree(host, shared) {
			t.Errorf("%s disagrees with its shared form", text)
		}
		if host[0]++; was.Agree(host, shared) {
			t.Errorf("%s agrees with its shared form after an edit", text)
		}
	}
}
