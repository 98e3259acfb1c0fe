package edit

import (
	"strings"
	"testing"
	"time"
)

// ipsetWithOptions has the keys of cleanList, as ipset 7.17 saves a set with all extensions.
const ipsetWithOptions = `create all hash:net family inet hashsize 1024 maxelem 65536 timeout 0 counters comment skbinfo bucketsize 12 initval 0x5dc3cdc3
add all 192.0.2.0/24 timeout 0 packets 0 bytes 0 comment "a netmask or nomatch b; #c timeout 5 x"
add all 203.0.113.7 timeout 0 packets 0 bytes 0 comment "ends\" skbmark 0x1/0xff skbprio 1:10 skbqueue 3
`

func TestIpsetEntries(t *testing.T) {
	for _, file := range []string{
		ipsetWithOptions,
		strings.ReplaceAll(ipsetWithOptions, " all ", " netmask "),
		strings.ReplaceAll(ipsetWithOptions, " all ", " a#b "),
		"create none list:set size 8\ncreate idle hash:ip timeout 5\n" + ipsetWithOptions,
		"add s 192.0.2.0/24;nomatch\n# add t \"\nadd s 203.0.113.7 # timeout 5 comment \"\n",
	} {
		if got := parsed(t, trie, file, "01"); got != cleanKeys {
			t.Errorf("%q: %s", file, got)
		}
	}
}

func TestIpsetRefusals(t *testing.T) {
	for file, want := range map[string]string{
		"create s hash:ip family inet bitmask 255.0.255.0\nadd s 192.0.2.0\n":            "line 1: the set has a mask",
		"create s bitmap:ip range 192.0.0.0-192.0.255.255 netmask 24\nadd s 192.0.2.0\n": "line 1: the set has a mask",
		"create s list:set size 8\nadd s 10.0.0.1\n":                                     "line 2: the entries of a list:set",
		"create s hash:ip,port family inet\nadd s 192.0.2.7,tcp:80\n":                    "line 2: an entry of a hash:ip,port has several parts",
		"add s 10.3.0.0/16 comment \"two\nadd s 192.0.2.1 lines\"\n":                     "line 1: the entry's comment does not end",
		`add s 10.1.0.0/16 comment "x\" nomatch`:                                         "line 1: a nomatch entry",
	} {
		if got := parsed(t, trie, file, "01"); !strings.HasPrefix(got, want) {
			t.Errorf("%q: got %s, want %s", file, got, want)
		}
	}
}

func TestIpsetTimeouts(t *testing.T) {
	const create = "create s hash:ip family inet timeout 600\n"
	for _, c := range []struct {
		file   string
		expire time.Duration
		want   string
	}{
		{create + "add s 192.0.2.1 timeout 4", 0, `line 2: key "192.0.2.1" with timeout 4: ` + string(doubtTimeout)},
		{create + "add s 192.0.2.1", 0, `line 2: key "192.0.2.1" with timeout 600: ` + string(doubtTimeout)},
		{create + "add s 192.0.2.1 timeout 0", 0, ""},
		{create + "add s 192.0.2.1 timeout 4", time.Hour, `line 2: key "192.0.2.1" with timeout 4: ` + string(doubtTimeout)},
		{create + "add s 192.0.2.1 timeout 0", time.Hour, `line 2: key "192.0.2.1" with timeout 0: ` + string(doubtTimeout)},
		{"create s hash:ip family inet\nadd s 192.0.2.1", time.Hour, ""},
	} {
		m := Map{Format: *hash4}
		m.Options.Expire = c.expire
		l, _ := m.listFor(Options{})
		if err := l.read(t.Context(), strings.NewReader(c.file), Options{Value: "01"}, nil); err != nil || l.len() != 1 || l.doubts.String() != c.want {
			t.Errorf("%q with expire=%s: %d keys, %v, and the warning %q; want %q", c.file, c.expire, l.len(), err, l.doubts, c.want)
		}
	}
}

// FuzzIpsetComment checks that no comment that fits in a line changes how an entry is read.
func FuzzIpsetComment(f *testing.F) {
	for _, comment := range []string{"a netmask b", "a nomatch b", " timeout 5 ", `x\`, "# ;"} {
		f.Add(comment)
	}
	f.Fuzz(func(t *testing.T, comment string) {
		if strings.ContainsAny(comment, "\"\r\n") || len(comment) > 255 {
			return
		}
		file := "add s 192.0.2.0/24 comment \"" + comment + "\" skbqueue 3\nadd s 203.0.113.7\n"
		if got := parsed(t, trie, file, "01"); got != cleanKeys {
			t.Fatal(got)
		}
	})
}
