package schema

import (
	"slices"
	"testing"
)

func compileCounters(t *testing.T, text string) *Schema {
	t.Helper()
	fields, err := ParseFields(text)
	if err != nil {
		t.Fatal(err)
	}
	s, err := Compile(fields, Type{Bytes: 4}, Type{Bytes: 32})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// Members exchange a map only if its description is the same, and older ones know no "count up".
func TestCountUpHasTheLayoutOfCount(t *testing.T) {
	plain := compileCounters(t, "value[0:8]: local\nvalue[8:16]: count\nvalue[16:20]: count")
	up := compileCounters(t, "value[16:20]: count up\nvalue[0:8]: local\nvalue[8:16]: count")
	if up.String() != plain.String() {
		t.Errorf("the layout is %q, want %q", up, plain)
	}
	if plain.Value.Rising() != 0 || up.Value.Rising() != 0b10 {
		t.Errorf("rising are %b and %b, want none and the second", plain.Value.Rising(), up.Value.Rising())
	}
	if f, err := ParseField("value", "count up"); err != nil || f.String() != "count up" {
		t.Errorf("count up is read as %q (%v)", f, err)
	}
	for _, text := range []string{"count up since start", "count since start up", "local up"} {
		if _, err := ParseField("value", text); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

func TestWasLocal(t *testing.T) {
	described := compileCounters(t, "key[0:4]: interface\nvalue[8:24]: local initial\nvalue[24:32]: count").String()
	for c, want := range map[Counter]bool{{0, 8}: false, {8, 4}: true, {16, 8}: true, {24, 8}: false} {
		if got := WasLocal(described, c); got != want {
			t.Errorf("WasLocal(%q, %v) is %v", described, c, got)
		}
	}
}

func TestCountFields(t *testing.T) {
	described := compileCounters(t, "value[8:16]: count").String()
	for text, want := range map[string]bool{
		"value[0:8]: time\nvalue[8:16]: count up": true,
		"value[8:16]: count since value[0:8]":     false,
		"value[8:12]: count":                      false,
		"value[8:16]: local":                      false,
	} {
		if got := slices.Equal(CountFields(described), CountFields(compileCounters(t, text).String())); got != want {
			t.Errorf("for %q, that the count fields are the same is %v", text, got)
		}
	}
}
