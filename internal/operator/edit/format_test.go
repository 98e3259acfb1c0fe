package edit

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf16"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/mapwatch"
)

func formatOf(mapType string, keyBytes int, key layout.Layout) *Format {
	return &Format{Shape: mapwatch.Shape{Type: mapType, KeyBytes: keyBytes, ValueBytes: 1, MaxEntries: 100}, Key: key, Capacity: 100, HasIPv4Map: true, HasIPv6Map: true}
}

var (
	u16   = layout.Layout{Kind: layout.Int, Bytes: 2}
	trie  = formatOf(mapwatch.TypeLPMTrie, 8, layout.Layout{})
	hash4 = formatOf(mapwatch.TypeHash, 4, layout.Layout{})
	hash6 = formatOf(mapwatch.TypeHash, 16, layout.Layout{})
	array = formatOf(mapwatch.TypeArray, 4, layout.Layout{})
	ports = formatOf(mapwatch.TypeHash, 2, u16)
	pairs = formatOf(mapwatch.TypeHash, 4, layout.Layout{Kind: layout.Struct, Bytes: 4, Fields: []layout.Field{{Name: "a", Layout: u16}, {Name: "b", Offset: 16, Layout: u16}}})
)

const (
	cleanList  = "192.0.2.0/24\n203.0.113.7\n"
	cleanDump  = `{"map":"m","key":"18000000c0000200","value":"01"}` + "\n" + `{"map":"m","key":"20000000cb007107","value":"01"}` + "\n"
	cleanTyped = `{"key":"192.0.2.0/24","value":1}` + "\n{\n" + `"value":"0x01",` + "\n" + `"key":"203.0.113.7"}` + "\n"
	cleanKeys  = "18000000c0000200=01 20000000cb007107=01 0 skipped"
)

func readAll(t *testing.T, f *Format, file io.Reader, o Options) (*list, error) {
	l := newList(f)
	return l, l.read(t.Context(), file, o, nil)
}

// parsed describes the entries of a file, or returns its error.
func parsed(t *testing.T, f *Format, file, value string) string {
	return parsedWith(t, f, file, Options{Value: value})
}

// parsedWith is like parsed, but takes all options. Doubts follow the entries in the result.
func parsedWith(t *testing.T, f *Format, file string, o Options) string {
	l, err := readAll(t, f, iotest.HalfReader(strings.NewReader(file)), o)
	if err != nil {
		return err.Error()
	}
	var text strings.Builder
	for i := range l.len() {
		fmt.Fprintf(&text, "%x=%x ", l.key(i), l.content(i).Value)
	}
	fmt.Fprintf(&text, "%d skipped\n%s", l.otherFamily, l.doubts)
	if len(l.leftOut) > 0 {
		fmt.Fprintf(&text, "without %s", strings.Join(l.leftOut, ", "))
	}
	return strings.TrimSpace(text.String())
}

func inUTF16(text string, order binary.ByteOrder) string {
	b, _ := binary.Append(nil, order, utf16.Encode([]rune("\ufeff"+text)))
	return string(b)
}

func TestFilesAsSaved(t *testing.T) {
	for clean, o := range map[string]Options{cleanList: {Value: "01"}, cleanDump: {}, cleanTyped: {}, cleanBpftool: {}, cleanIpset: {Value: "01"}, cleanTable: {Value: "01", Column: "address"}} {
		files := []string{clean, strings.TrimSpace(clean), "\ufeff" + clean + "\ufeff" + clean, "\n\n" + clean + "\x1a",
			inUTF16(clean, binary.LittleEndian), inUTF16(strings.Repeat(clean, 3000), binary.BigEndian)}
		if clean == cleanBpftool || clean == cleanTable { // These formats cannot be concatenated.
			files[2], files[5] = "\ufeff"+clean, inUTF16(clean, binary.BigEndian)
		}
		for _, end := range []string{"\r\n", "\r", "\r\r\n", " \t\n\n  ", "\u00a0\n\u200b"} {
			files = append(files, strings.ReplaceAll(clean, "\n", end))
		}
		for _, file := range files {
			if got := parsedWith(t, trie, file, o); got != cleanKeys {
				t.Errorf("%.100q: %s", file, got)
			}
		}
	}
}

func TestRead(t *testing.T) {
	var tooMany strings.Builder
	for i := range 101 {
		fmt.Fprintf(&tooMany, "10.0.0.%d\n10.0.0.%d\n", i, i/2)
	}
	for _, c := range []struct {
		format            *Format
		file, value, want string
	}{
		{trie, "; caf\xe9\n192.0.2.77/24 ; host bits\n203.0.113.7/32#x\n203.0.113.7", "01", cleanKeys},
		{trie, "\"192.0.2.0/24\",\n,\n20:00:00:00:cb:00:71:07", "01", cleanKeys},
		{trie, "2001:db8::/32\n::1\n", "01", "2 skipped"},
		{trie, "21000000c0000200", "01", "prefix length is 33"},
		{trie, "192.0.2.0/33", "01", "line 1: key"},
		{trie, "192.0.2.010", "01", "line 1: key"},
		{trie, "192.0.2.1,24", "01", "line 1: key"},
		{trie, strings.Repeat("#\r\n", blockBytes) + "<html>", "01", "line 65537: key"},
		{trie, cleanList, "", "--value"},
		{trie, cleanList, "0102", `value "0102"`},
		{trie, cleanList, "01/0f", "several values"},
		{trie, "\x1f\x8b\x08", "01", "zcat"},
		{trie, strings.Repeat("#", 2*maxLineBytes), "01", "line 1: a file may have"},
		{trie, "192.0.2.1-192.0.2.9", "01", "convert ranges"},
		{hash4, "192.0.2.1:80", "01", "remove ports"},
		{hash6, "2001:db8::1\t7", "01", "load --column"},
		{hash4, "192.0.2.1/32", "01", "c0000201=01 0 skipped"},
		{hash4, "192.0.2.0/31", "01", "c0000200=01 c0000201=01 0 skipped"},
		{hash4, "192.0.2.0/24", "01", "it does not fit"},
		{hash4, "192.0.0.0/15", "01", "only an LPM trie"},
		{hash4, tooMany.String(), "01", `line 201: key "10.0.0.100": it does not fit`},
		{hash6, "192.0.2.1\n::ffff:192.0.2.1", "01", "00000000000000000000ffffc0000201=01 1 skipped"},
		{array, "7", "00", "07000000= 0 skipped"},
		{array, "100", "01", "index is 100"},
		{ports, "443", "01", "bb01=01"},
		{ports, "8080", "01", "901f=01 0 skipped"},
		{pairs, "{\"a\": 1, \"b\": 2}\na=1,b=3", "01", "01000200=01 01000300=01"},
		{pairs, "a=1", "01", "several keys"},
		{trie, cleanDump + `{"key":"18000000c0000200","deleted":true}`, "", cleanKeys},
		{trie, strings.ReplaceAll(cleanDump, ",", ",\n  "), "", cleanKeys},
		{trie, "[" + strings.Replace(cleanDump, "\n", ",", 1) + "]", "", cleanKeys},
		{trie, "[" + strings.Replace(cleanDump, "\n", ",", 1), "", "incomplete"},
		{trie, cleanDump[:70], "", "line 2: the dump is damaged"},
		{trie, cleanDump + "}" + cleanDump, "", "line 3: the dump is damaged"},
		{trie, cleanDump + `{"error":"the agent stops"}`, "", "line 3: "},
		{trie, cleanDump, "01", "leave out --value"},
		{hash4, cleanDump, "", "want a key of 4"},
	} {
		if got := parsed(t, c.format, c.file, c.value); !strings.Contains(got, c.want) {
			t.Errorf("%.100q: got %s, want %s", c.file, got, c.want)
		}
	}
}

// TestBrokenUpload checks that a truncated upload is not accepted as a whole list.
func TestBrokenUpload(t *testing.T) {
	file := io.MultiReader(strings.NewReader(cleanList), iotest.ErrReader(io.ErrUnexpectedEOF))
	if _, err := readAll(t, trie, file, Options{Value: "01"}); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("got %v", err)
	}
}

func TestLimits(t *testing.T) {
	for name, approach := range map[string]func(*lines){
		"lines": func(in *lines) { in.number = maxLines },
		"bytes": func(in *lines) { in.file.N = 1 },
	} {
		in := newLines(t.Context(), strings.NewReader(strings.Repeat("#\n", 2*blockBytes)))
		approach(in)
		for more := true; more; {
			_, more = in.next()
		}
		if !errors.Is(in.failure(), ErrTooLarge) {
			t.Errorf("%s: %v", name, in.failure())
		}
	}
}

// FuzzRead checks that an accepted file yields distinct keys that the kernel accepts, and that
// these keys parse back from their hex.
func FuzzRead(f *testing.F) {
	formats := []*Format{trie, hash4, hash6, array, ports, pairs}
	for i, file := range []string{cleanList, inUTF16("10.0.0.1 # x\r\n", binary.LittleEndian), "::1\n", "7\r8", "443;", "a=1,b=2"} {
		f.Add(uint8(i), file, "01")
	}
	f.Add(uint8(0), cleanDump, "")
	f.Add(uint8(0), cleanTyped, "")
	f.Add(uint8(5), `[{"key": {"a": 1, "b": 2}, "value": 1, "expires": "2027-01-01T00:00:00Z"}, {"key": 1, "deleted": true}]`, "")
	f.Add(uint8(0), cleanBpftool, "")
	f.Add(uint8(0), cleanIpset, "01")
	f.Add(uint8(0), ipsetWithOptions, "01")
	f.Add(uint8(1), "create s hash:ip,port timeout 5\nadd s 192.0.2.0/30 # x\nadd s 192.0.2.7,tcp:80 comment \"a\nb\"\n", "01")
	f.Add(uint8(1), bpftoolOf(perCPU(0, 7, 7, 9), failedLookup(bpftoolAbsent)), "")
	f.Add(uint8(3), bpftoolOf(perCPU(0, 0), failedLookup("Unknown error 524")), "")
	f.Fuzz(func(t *testing.T, which uint8, file, value string) {
		format := formats[int(which)%len(formats)]
		l, err := readAll(t, format, strings.NewReader(file), Options{Value: value})
		if err != nil {
			return
		}
		var printed bytes.Buffer
		seen := make(map[string]bool)
		for i := range l.len() {
			key := l.key(i)
			if seen[string(key)] || !l.has(key) || !bytes.Equal(key, format.Shape.Canonical(key)) || keytext.CheckRange(key, &format.Shape) != nil {
				t.Fatalf("key %x is repeated, lost or invalid", key)
			}
			if !l.content(i).Present && format != array {
				t.Fatalf("key %x has no value", key)
			}
			seen[string(key)] = true
			fmt.Fprintf(&printed, "%#x\n", key)
		}
		if again, err := readAll(t, format, &printed, Options{Value: "01"}); err != nil || !bytes.Equal(again.keys, l.keys) {
			t.Fatalf("the keys %x do not read back: %v", l.keys, err)
		}
	})
}

// TestListWithoutAKey loads into an agent's only map, which is for IPv4.
func TestListWithoutAKey(t *testing.T) {
	only := *trie
	only.HasIPv6Map = false
	for _, c := range []struct {
		file string
		o    Options
		want string
	}{
		{"\n# nobody today\n", Options{}, "0 skipped"},
		{"# ip,hits\n", Options{Column: "1"}, "0 skipped"},
		{"192.0.2.1\n", Options{Except: "192.0.2.0/24"}, "0 skipped"},
		{"2001:db8::1\n", Options{}, "give the agent a map for IPv6"},
		{"192.0.2.1 - 192.0.2.9\n", Options{Column: "1"}, "--allow=columns"},
		{"192.0.2.1 \u2013192.0.2.9\n", Options{Column: "1"}, "--allow=columns"},
		{"192.0.2.1 to 192.0.2.9\n", Options{Column: "1"}, "--allow=columns"},
		{"deny 192.0.2.7;\ndeny 192.0.2.8;\n", Options{Column: "2"}, "no row has a key in column 2"},
		{"Forbidden\n", Options{Column: "1"}, "no row has a key in column 1"},
		{"192.0.2.0\t192.0.2.255\t24\n", Options{Column: "1"}, "--allow=columns"},
	} {
		c.o.Value = "01"
		if got := parsedWith(t, &only, c.file, c.o); !strings.Contains(got, c.want) {
			t.Errorf("%q: got %s, want %s", c.file, got, c.want)
		}
	}
}
