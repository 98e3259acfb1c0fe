package edit

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
)

func TestNumbersInLists(t *testing.T) {
	counts := &Format{Shape: mapwatch.Shape{Type: mapwatch.TypeHash, KeyBytes: 2, ValueBytes: 4}, Key: u16, Capacity: 9}
	rates := *counts
	rates.Value = layout.Layout{Kind: layout.Int, Bytes: 4}
	for _, c := range []struct {
		format               *Format
		file, value          string
		entries, wantWarning string
	}{
		{counts, "443\n8080", "1", "bb01=01000000 901f=01000000 0 skipped", ""},
		{counts, "443", "12500000", "bb01=12500000 0 skipped", "the number is 0x20bcbe00"},
		{&rates, "443", "12500000", "bb01=20bcbe00 0 skipped", ""},
		{&rates, "443", "0x00000001", "bb01=00000001 0 skipped", "memory order"},
		{ports, "0x01bb", "1", "01bb=01 0 skipped", "memory order"},
		{ports, "1000\nbb01", "1", "e803=01 bb01=01 0 skipped", `line 1: key "1000": it can be a decimal number`},
		{hash4, "7\n8", "1", "07000000=01 08000000=01 0 skipped", ""},
		{hash4, "192.0.2.1\n19", "1", `line 2: key "19": this is a number, and other keys are addresses: check whether the file is cut off`, ""},
	} {
		entries, warning, _ := strings.Cut(parsed(t, c.format, c.file, c.value), "\n")
		if entries != c.entries || !strings.Contains(warning, c.wantWarning) || c.wantWarning == "" && warning != "" {
			t.Errorf("%q with %s: got %s and the warning %q", c.file, c.value, entries, warning)
		}
	}
}

func TestStatusCodeReplacesNoAddresses(t *testing.T) {
	m := Map{Name: "m", Format: *hash4}
	_, err := m.Load(t.Context(), strings.NewReader("404\n"), Options{Value: "1", Replace: true})
	if !errors.Is(err, ErrInput) || !strings.Contains(err.Error(), "no usable key") {
		t.Errorf("got %v", err)
	}
}

func TestNumbersReplaceNumbers(t *testing.T) {
	reached := errors.New("the load has reached the event loop")
	m := Map{Name: "m", Format: *hash4, Call: func(context.Context, func(Iteration)) error { return reached }}
	_, err := m.Load(t.Context(), strings.NewReader("404\n1000\n"), Options{Value: "1", Replace: true})
	if !errors.Is(err, reached) {
		t.Errorf("got %v", err)
	}
}
