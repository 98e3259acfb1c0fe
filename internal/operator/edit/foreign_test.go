package edit

import (
	"regexp"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
)

const (
	cleanBpftool = `[{"key":["0x18","0x00","0x00","0x00","0xc0","0x00","0x02","0x00"],"value":["0x01"]},` + "\n" +
		`{"key":["0x20","0x00","0x00","0x00","0xcb","0x00","0x71","0x07"],"values":[{"cpu":0,"value":["0x01"]}],"formatted":{"key":7}}]` + "\n"
	cleanIpset = "create bad hash:net family inet\nadd bad 192.0.2.0/24 timeout 0\nadd bad 203.0.113.7\n"
	cleanTable = "seen,Address,why\n2026-01-01,192.0.2.0/24,\"scans, often\"\n2026-01-02, 203.0.113.7 ,spam\n"
)

func TestForeignFiles(t *testing.T) {
	severalMaps := `[{"id":156,"type":"hash","name":"twin","flags":0,"elements":[` + strings.Repeat(perCPU(1)+",", maxLineBytes/50) + perCPU(1) + `]}]`
	for _, c := range []struct {
		file string
		o    Options
		want string
	}{
		{cleanBpftool[:120], Options{}, "damaged or incomplete"},
		{cleanBpftool + "x", Options{}, "text follows"},
		{"key: 18 00 00 00 c0 00 02 00  value: 01", Options{Value: "01"}, "bpftool -j"},
		{"key:\n01 00 00 00\nvalue (CPU 00): 07\nvalue (CPU 01): 07\nFound 1 element\n", Options{}, "bpftool -j"},
		{"Found 0 elements\n", Options{}, "bpftool -j"},
		{"[{\n        \"key\": 1,\n        \"value\": 7\n    }\n]\n", Options{}, "output for people"},
		{"[{\n        \"key\": \"B\",\n        \"value\": 7\n    }\n]\n", Options{}, "output for people"},
		{"[{\n        \"value\": {\n            \".data\": [{\n", Options{}, "output for people"},
		{`[{"id":156,"type":"hash","name":"twin","flags":0,"elements":[]},{"id":157,"type":"hash","name":"twin","flags":0,"elements":[]}]`, Options{}, "several maps"},
		{severalMaps, Options{}, "several maps"},
		{severalMaps, Options{Typed: true}, "several maps"},
		{`["` + strings.Repeat(`192.0.2.1","`, maxLineBytes/10) + `"]`, Options{Value: "01"}, "jq"},
		{"156: hash  name twin  flags 0x0\nkey: 01 00 00 00  value: 07 00 00 00\n", Options{}, "several maps"},
		{`{"error":"bpf obj get (bans): No such file or directory"}`, Options{}, `error message "bpf obj get (bans): No such file or directory"`},
		{"Name: bad\nType: hash:ip\nRevision: 6\nMembers:\n203.0.113.5\n", Options{Value: "01"}, "use 'ipset save SET'"},
		{"<ipsets>\n<ipset name=\"bad\">\n", Options{Value: "01"}, "use 'ipset save SET'"},
		{cleanIpset + "add good 10.0.0.1\n", Options{Value: "01"}, "line 4: the file has the sets bad and good"},
		{cleanIpset + "add bad 192.0.2.1 nomatch\n", Options{Value: "01"}, "--except"},
		{"create a hash:ip netmask 24\nadd a 192.0.2.0\n", Options{Value: "01"}, "has a mask"},
		{"name;ip\n;192.0.2.0/24\nb;203.0.113.7\n", Options{Value: "01", Column: "ip"}, cleanKeys},
		{";192.0.2.0/24\n;203.0.113.7\n", Options{Value: "01", Column: "2"}, cleanKeys},
		{"; a feed\n192.0.2.0/24 ; A\n203.0.113.7 ; B\n; end\n", Options{Value: "01", Column: "1"}, cleanKeys},
		{"<!DOCTYPE html>\n<html>", Options{Value: "01"}, "HTML"},
		{`{"cidr":"192.0.2.0/24"}`, Options{Value: "01"}, "jq"},
		{cleanTable, Options{Value: "01"}, "load --column"},
		{cleanTable, Options{Value: "01", Column: "2"}, cleanKeys},
		{strings.ReplaceAll(cleanTable, ",", ";"), Options{Value: "01", Column: "2"}, cleanKeys},
		{"# a feed\n# address\tcount\n192.0.2.0/24\t9\n203.0.113.7\t3\n", Options{Value: "01", Column: "address"}, cleanKeys},
		{cleanTable, Options{Value: "01", Column: "ip"}, "no column has the heading"},
		{cleanTable + "2026-01-03", Options{Value: "01", Column: "2"}, "line 4: the row has no column 2"},
	} {
		if got := parsedWith(t, trie, c.file, c.o); !strings.Contains(got, c.want) {
			t.Errorf("%.200q: got %s, want %s", c.file, got, c.want)
		}
	}
}

// Where keys are strings, no line of another format fails to parse.
func TestForeignFileAsStrings(t *testing.T) {
	names := formatOf(mapwatch.TypeHash, 64, layout.Layout{Kind: layout.Array, Bytes: 64, Count: 64, Element: &layout.Layout{Kind: layout.Char, Bytes: 1}})
	for file, want := range map[string]string{
		"Found 0 elements\n":         "each line would be a key: the file is bpftool's output",
		"Name: bad\nType: hash:ip\n": "each line would be a key: the file is the output of 'ipset list'",
		"<html>\nNot Found\n":        "each line would be a key: the file is HTML",
		"<none>\nexample.org\n":      "",
	} {
		l, err := readAll(t, names, strings.NewReader(file), Options{Value: "01"})
		if got := l.doubts.String(); err != nil || !strings.HasPrefix(got, want) || want == "" && got != "" {
			t.Errorf("%q: got %v and the warning %q, want %q", file, err, got, want)
		}
	}
}

// FuzzColumn checks that a table never yields more keys than it has lines.
func FuzzColumn(f *testing.F) {
	f.Add(cleanTable, "address", "members,192.0.2.7")
	f.Add("a|b\n1|::1\n", "2", "")
	f.Fuzz(func(t *testing.T, file, column, except string) {
		l, err := readAll(t, trie, strings.NewReader(file), Options{Value: "01", Column: column, Except: except})
		if lines := 1 + strings.Count(file, "\n") + strings.Count(file, "\r"); err == nil && l.excepted == 0 && l.len() > lines {
			t.Fatalf("%d keys from %d lines", l.len(), lines)
		}
	})
}

func TestAddressPattern(t *testing.T) {
	pattern := regexp.MustCompile(addressPattern)
	for _, text := range []string{"5.5.5.5", "10.0.0.0/8", " 5.5.5.5", "::ffff:7.7.7.7", "2001:DB8::2", "2001:db8:0:0:0:0:0:1/128",
		"0:0:0:0:0:ffff:7.7.7.7", "9.9.9.1-9.9.9.3", "6.6.6.6:80", "[fd00::1]:80"} {
		if !pattern.MatchString(text) {
			t.Errorf("the filter drops %q", text)
		}
	}
	for _, text := range []string{"", "1.2.3", "12:00:00", "2030-01-31T12:00:00Z", "02:00:00:00:00:01", "us-east-1", "AWS::EC2"} {
		if pattern.MatchString(text) {
			t.Errorf("the filter passes %q", text)
		}
	}
}

func TestDeletingADumpNamesTheFormats(t *testing.T) {
	for _, dump := range []string{cleanDump, "[" + strings.Fields(cleanDump)[0] + "]"} {
		if got := parsedWith(t, trie, dump, Options{Delete: true}); !strings.Contains(got, "-o list") {
			t.Errorf("%s: %s", dump, got)
		}
	}
}
