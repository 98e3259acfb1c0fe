package outline

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
)

// enum returns the member "action", whose names are numbered from 0.
func enum(names string) layout.Field {
	l := layout.Layout{Kind: layout.Enum, Bytes: 4}
	for i, name := range strings.Fields(names) {
		l.Names = append(l.Names, layout.Name{Name: name, Value: int64(i)})
	}
	return layout.Field{Name: "action", Layout: l}
}

func TestRenumbered(t *testing.T) {
	places := map[string]func(layout.Field) string{
		"key":             func(f layout.Field) string { return Of(f.Layout, layout.Layout{}) },
		"value.action":    func(f layout.Field) string { return Of(layout.Layout{}, packed("", f).Layout) },
		"value.action[0]": func(f layout.Field) string { return Of(layout.Layout{}, packed("", array(f, 2)).Layout) },
		"value.s.action":  func(f layout.Field) string { return Of(layout.Layout{}, packed("", union(packed("s", f))).Layout) },
	}
	for name, test := range map[string]struct{ from, to, want string }{
		"equal":                    {"PASS DROP", "PASS DROP", ""},
		"no names":                 {"", "PASS DROP", ""},
		"appended":                 {"PASS DROP", "PASS DROP LIMIT", ""},
		"appended before sentinel": {"PASS DROP __ACTION_MAX", "PASS DROP LIMIT __ACTION_MAX", ""},
		"renamed":                  {"PASS DROP", "PASS DENY", ""},
		"prepended":                {"PASS DROP", "UNSET PASS DROP", "PASS in PATH is 1 instead of 0"},
		"last moved":               {"PASS DROP", "PASS LIMIT DROP", "DROP in PATH is 2 instead of 1"},
		"no sentinel":              {"COUNT PASS", "LOG COUNT DROP", "COUNT in PATH is 1 instead of 0"},
	} {
		for path, of := range places {
			from, to := of(enum(test.from)), of(enum(test.to))
			if got, want := Change(from, to), strings.Replace(test.want, "PATH", path, 1); got != want {
				t.Errorf("%s: got %q, want %q", name, got, want)
			}
		}
	}
}

// Earlier releases take each word with an @ for a struct member, and skip the others.
func TestEnumFormat(t *testing.T) {
	value := packed("", array(enum("PASS DROP"), 2), number("port", 2))
	want := "value.action@0 value.port@64 value.action[0]:PASS=0 value.action[0]:DROP=1"
	if got := Of(layout.Layout{}, value.Layout); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestHugeEnumDisplacesNoMember(t *testing.T) {
	var names strings.Builder
	for i := range 5000 {
		fmt.Fprintf(&names, "NAME_%d ", i)
	}
	for _, count := range []int{1, 800, 5000} {
		with, without := []layout.Field{enum(names.String())}, []layout.Field{enum("")}
		for i := range count {
			f := number(fmt.Sprint("n", i), 1)
			with = append(with, f)
			without = append(without, f)
		}
		got, members := Of(layout.Layout{}, packed("", with...).Layout), Of(layout.Layout{}, packed("", without...).Layout)
		if !strings.HasPrefix(got, members[:min(len(members), MaxBytes-2*unlistedBytes)]) || len(got) > MaxBytes {
			t.Errorf("%d members: the outline has %d bytes, and %d without the enum", count, len(got), len(members))
		}
	}
}

// The lengths include those at which an outline gets its hash, and at which it is full.
func TestLongEnums(t *testing.T) {
	of := func(names string) string { return Of(layout.Layout{}, packed("", enum(names)).Layout) }
	names := ""
	for i := range 700 {
		names += fmt.Sprintf("NAME_%d ", i)
		old, inserted, appended := of(names+"DROP"), of(names+"LIMIT DROP"), of(names+"DROP LIMIT")
		if Change(old, inserted) == "" {
			t.Fatalf("%d names: a renumbering goes unnoticed", i)
		}
		if change := Change(old, appended); change != "" && strings.Contains(appended, "LIMIT") {
			t.Fatalf("%d names: an appended name makes another layout: %s", i, change)
		}
		// Release 0.8.0 lists 4 KiB of names, and has no hash.
		released := old[:max(0, strings.LastIndex(old[:min(len(old), 4<<10)], " "))]
		if change := Change(released, old); change != "" {
			t.Fatalf("%d names: the outline of 0.8.0 is another layout: %s", i, change)
		}
	}
}

func TestRenumberedInRenamedMember(t *testing.T) {
	const old = "value.a@0 value.a:PASS=0 value.a:DROP=1"
	for now, want := range map[string]string{
		"value.b@0 value.b:PASS=0 value.b:DROP=1":                          "",
		"value.b@0 value.b:DROP=0 value.b:PASS=1":                          "DROP in value.b is 0 instead of 1",
		"value.a@0 value.b@8 value.a:PASS=0 value.a:DROP=1 value.b:DROP=7": "",
	} {
		if got := Change(old, now); got != want {
			t.Errorf("%s: got %q, want %q", now, got, want)
		}
	}
}

func FuzzRenumbered(f *testing.F) {
	f.Add("value.a@0 value.a:PASS=0 value.a:DROP=1", "value.a:DROP=-1")
	f.Add(": := :=1 a:b=1 a:b=2", "a:b=2")
	f.Fuzz(func(t *testing.T, a, b string) {
		there, back, self := Renumbered(a, b), Renumbered(b, a), Renumbered(a, a)
		if (there == "") != (back == "") || self != "" {
			t.Errorf("there %q, back %q, with itself %q", there, back, self)
		}
	})
}
