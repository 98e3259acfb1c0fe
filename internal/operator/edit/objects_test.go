package edit

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
)

func TestLimitIsOnAnEntry(t *testing.T) {
	const typed, dumped = `{"key":"192.0.2.1","value":1}`, `{"map":"m","key":"c0000201","value":"01"}`
	many := maxLineBytes / 20
	for name, c := range map[string]struct{ file, want string }{
		"a typed array in one line": {"[" + strings.Repeat(typed+",", many) + typed + "]", "c0000201=01"},
		"a dump in one line":        {strings.Repeat(dumped, many), "c0000201=01"},
		"wide indentation":          {strings.Replace(typed, ",", ","+strings.Repeat("\n  ", maxLineBytes), 1), "c0000201=01"},
		"an entry in many lines":    {typed + "\n" + `{"key":[` + strings.Repeat("0,\n", maxLineBytes) + "0]}", "line 2: a file may have"},
		"a missing brace":           {typed + "\r\n" + typed[:len(typed)-1] + strings.Repeat("\r\n"+typed, many), "line 3: the input is no typed entry (invalid character '{'"},
		"a missing comma":           {"[" + typed + "\r" + typed + "]", "line 2: entry 2: the input is no typed entry (invalid character '{' after array element"},
		"a break within a number":   {`{"key":"192.0.2.1","value":1` + "\n0}", "line 2: the JSON is damaged or incomplete (invalid character '0'"},
		"the line of an entry":      {"[\n" + typed + ",\n\n{\n" + `"key":"x"` + "\n}]", "line 4: entry 2: "},
		"a cut after a comma":       {"[" + typed + ",", "entry 2: the input is no typed entry (unexpected EOF)"},
		"a quoted array":            {`{"key":[` + "\n  1\n]}", "key [ 1 ]"},
		"no object":                 {typed + "\nnull", "line 2: the input is no typed entry (found 'n', want {"},
		"a no-break space":          {typed + "\n" + strings.Replace(typed, ":", ":\u00a0", 1), "line 2: this line has the invisible character U+00A0"},
		"endless blanks":            {typed + strings.Repeat(" ", 2*maxLineBytes) + typed, "line 1: a file may have"},
		"a blank within a number":   {`{"key":"192.0.2.1","value":1 0}`, "invalid character '0'"},
	} {
		if got := parsed(t, hash4, c.file, ""); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %.300s, want %s", name, got, c.want)
		}
	}
}

func TestLargeElementFitsTheLimit(t *testing.T) {
	f := formatOf(mapwatch.TypeHash, 4, layout.Layout{})
	f.Shape.ValueBytes = maxLineBytes
	file := `{"map":"m","key":"c0000201","value":"` + strings.Repeat("01", maxLineBytes) + `"}`
	if l, err := readAll(t, f, strings.NewReader(file), Options{}); err != nil || l.len() != 1 {
		t.Errorf("%d entries, %.200v", l.len(), err)
	}
}

// A long line is read in parts, and a string keeps its blanks wherever a part ends.
func TestLongLineKeepsStrings(t *testing.T) {
	want := `{"a":"` + strings.Repeat(" \u00a0}", blockBytes) + `"}`
	var got string
	err := newList(hash4).eachObject(newLines(t.Context(), strings.NewReader(want)), notTyped, func(text []byte, _ int) error {
		got = string(text)
		return nil
	})
	if err != nil || got != want {
		t.Errorf("got %d of %d bytes, %v", len(got), len(want), err)
	}
}

// FuzzObjects compares the objects of a valid array with those that encoding/json finds.
func FuzzObjects(f *testing.F) {
	f.Add(`[{"a": "}\"\\", "b": {"c": [1, 2]}} ,` + "\r\n\t" + `{"é  ": 1}]`)
	f.Add(`[{"a": 1},]`)
	f.Fuzz(func(t *testing.T, file string) {
		var got, want bytes.Buffer
		err := newList(hash4).eachObject(newLines(t.Context(), strings.NewReader(file)), notTyped, func(text []byte, _ int) error { return json.Compact(&got, text) })
		var all []json.RawMessage
		if json.Unmarshal([]byte(file), &all) != nil || all == nil {
			return
		}
		for _, text := range all {
			if text[0] != '{' {
				return
			}
			err = errors.Join(err, json.Compact(&want, text))
		}
		if err != nil || got.String() != want.String() {
			t.Fatalf("got %s, want %s: %v", &got, &want, err)
		}
	})
}

// BenchmarkOneLine reports the time for each byte of a long array, as a multiple of that for an array
// of a sixteenth. Linear time gives 1, and quadratic time 16.
func BenchmarkOneLine(b *testing.B) {
	took := func(entries int) time.Duration {
		const entry = `{"key":"192.0.2.1","value":1}`
		file := strings.NewReader(fmt.Sprintf("[%s%s]", strings.Repeat(entry+",", entries-1), entry))
		began := time.Now()
		if err := newList(hash4).read(b.Context(), file, Options{}, nil); err != nil {
			b.Fatal(err)
		}
		return time.Since(began)
	}
	var short, long time.Duration
	for b.Loop() {
		for range 16 {
			short += took(4000)
		}
		long += took(16 * 4000)
	}
	b.ReportMetric(float64(long)/float64(short), "long/short")
}

// BenchmarkReadFormats reads 1,000 connections in each format that has whole entries.
func BenchmarkReadFormats(b *testing.B) {
	word := layout.Layout{Kind: layout.Int, Type: "__u32", Bytes: 4}
	port := layout.Layout{Kind: layout.Int, Type: "__be16", Bytes: 2, Reversed: true}
	flow := layout.Layout{Kind: layout.Struct, Bytes: 12, Fields: []layout.Field{{Name: "saddr", Layout: word},
		{Name: "daddr", Offset: 32, Layout: word}, {Name: "sport", Offset: 64, Layout: port}, {Name: "dport", Offset: 80, Layout: port}}}
	const entries = 1000
	f := &Format{Shape: mapwatch.Shape{Type: mapwatch.TypeHash, KeyBytes: 12, ValueBytes: 12, MaxEntries: entries},
		Key: flow, Value: flow, DumpKey: flow, DumpValue: flow, Capacity: entries}
	const version = `"deleted":false,"node":"lb-1","time":"2030-01-31T12:00:00.123456789Z"`
	for name, line := range map[string]func(key []byte) string{
		"list": flow.Format,
		"dump": func(key []byte) string {
			return fmt.Sprintf(`{"map":"m","key":"%x","key_text":%q,"value":"%[1]x","value_text":%[2]q,%s}`, key, flow.Format(key), version)
		},
		"typed": func(key []byte) string {
			return fmt.Sprintf(`{"key":%s,"value":%[1]s,%s}`, layout.AppendJSON(nil, &flow, key), version)
		},
		"bpftool": func(key []byte) string {
			octets, _ := json.Marshal(strings.Fields(fmt.Sprintf("% #x", key)))
			return fmt.Sprintf(`{"key":%s,"value":%[1]s,"formatted":{"key":%s,"value":%[2]s}}`, octets, layout.AppendJSON(nil, &flow, key))
		},
	} {
		var lines []string
		for i := range entries {
			lines = append(lines, line([]byte{10, 0, byte(i >> 8), byte(i), 192, 0, 2, 1, 4, 0, 1, 187}))
		}
		file := strings.Join(lines, "\n")
		var o Options
		switch name {
		case "list":
			o.Value = "sport=1"
		case "bpftool":
			file = "[" + strings.Join(lines, ",") + "]"
		}
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				l := newList(f)
				if err := l.read(b.Context(), strings.NewReader(file), o, nil); err != nil || l.len() != entries {
					b.Fatalf("%d entries: %v", l.len(), err)
				}
			}
		})
	}
}
