package inspect

import (
	"encoding/binary"
	"errors"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

// flowTypes returns the types of a map of connections.
func flowTypes() keytext.Types {
	word, port := layout.Layout{Kind: layout.Int, Type: "__u32", Bytes: 4}, layout.Layout{Kind: layout.Int, Type: "__be16", Bytes: 2, Reversed: true}
	backend := layout.Layout{Kind: layout.Struct, Bytes: 4, Fields: []layout.Field{{Name: "addr", Layout: word}}}
	return keytext.Types{
		Shape: mapwatch.Shape{KeyBytes: 10, ValueBytes: 8},
		Key:   layout.Layout{Kind: layout.Struct, Bytes: 10, Fields: []layout.Field{{Name: "saddr", Layout: word}, {Name: "daddr", Offset: 32, Layout: word}, {Name: "dport", Offset: 64, Layout: port}}},
		Value: layout.Layout{Kind: layout.Struct, Bytes: 8, Fields: []layout.Field{{Name: "mark", Layout: word}, {Name: "backend", Offset: 32, Layout: backend}}},
	}
}

func trieKey(bits uint32, address ...byte) []byte {
	return append(binary.NativeEndian.AppendUint32(nil, bits), address...)
}

func TestFilter(t *testing.T) {
	flow := crdt.Entry{Key: []byte{10, 0, 0, 1, 192, 0, 2, 7, 1, 187}, Value: []byte{9, 9, 9, 9, 172, 16, 0, 5}}
	list := func(kind string) keytext.Types {
		return keytext.Types{Shape: mapwatch.Shape{KeyBytes: 4, ValueBytes: 1}, Declared: keytext.Declare(kind, "")}
	}
	trie := func(bytes int) keytext.Types {
		return keytext.Types{Shape: mapwatch.Shape{Type: mapwatch.TypeLPMTrie, KeyBytes: 4 + bytes, ValueBytes: 1}}
	}
	valued := func(size int, by layout.Layout) keytext.Types {
		return keytext.Types{Shape: mapwatch.Shape{KeyBytes: 4, ValueBytes: size}, Value: by}
	}
	holding := func(value ...byte) crdt.Entry { return crdt.Entry{Key: []byte{10, 1, 2, 3}, Value: value} }
	u32, u8 := layout.Layout{Kind: layout.Int, Type: "__u32", Bytes: 4}, layout.Layout{Kind: layout.Int, Type: "__u8", Bytes: 1}
	one, thousand := holding(binary.NativeEndian.AppendUint32(nil, 1)...), holding(binary.NativeEndian.AppendUint16(nil, 1000)...)
	for name, c := range map[string]struct {
		types            keytext.Types
		entry            crdt.Entry
		yes, no, refused string // These are texts, with ; between them.
	}{
		"connection": {flowTypes(), flow,
			" ;10.0.0.1;192.0.2.7;192.0.2.0/24;192.0.;192.0.2;172.16.0.5;dport=443;saddr=10.0.0.0/8,dport=443;mark=0x09090909;dport=443, mark=0x09090909;" +
				"key.dport=443;value.mark=0x09090909 key.saddr=10.0.0.1;dport=443 value={mark: 0x09090909, backend: {addr: 172.16.0.5}};" +
				"10.0.0.1 dport=443;backend.addr=172.16.0.5;{saddr: 10.0.0.1, dport: 443};0x0a000001c000020701bb",
			"10.0.0.2;9.9.9.9;dport=80;daddr=10.0.0.1;dport=443 mark=1;2001:db8::1;192.1.;key.dport=80", "value.dport=443;key.mark=1;key=;nonsense;port=1;dport=x;,;300.1."},
		"tombstone":      {flowTypes(), crdt.Entry{Key: flow.Key, Deleted: true}, "10.0.0.1;dport=443", "172.16.0.5;mark=0", ""},
		"no types":       {keytext.Types{Shape: flowTypes().Shape}, flow, "10.0.0.1;192.0.2.7;value=09090909ac100005", "0.0.1.192", "dport=443;value=09"},
		"untyped number": {valued(4, layout.Layout{}), one, "value=1;10.1.2.3 value=1", "value=2", "value=;value=4294967296;value=+1h"},
		"untyped bytes":  {valued(4, layout.Layout{}), holding(10, 0, 0, 1), "value=10.0.0.1;value=0a 00 00 01;value=hex a 0 0 1;value=0a:00:00:01", "value=10.0.0.2", ""},
		"typed number":   {valued(4, u32), one, "value=1;value=0x1;value=0x00000001", "value=2", "value=x"},
		"typed bytes":    {valued(4, u32), holding(10, 0, 0, 1), "value=0a000001;value=0x0a000001;value=0a 00 00 01", "value=0a000002", ""},
		"as a number":    {valued(2, layout.Layout{}), thousand, "value=1000", "value=0x1000", ""},
		"as bytes":       {valued(2, layout.Layout{}), holding(0x10, 0), "value=1000;value=0x1000", "value=1001", ""},
		"one byte":       {valued(1, layout.Layout{}), holding(10), "value=10;value=0a", "value=11", ""},
		"typed byte":     {valued(1, u8), holding(10), "value=10;value=0a", "value=11", ""},
		"struct as hex":  {flowTypes(), flow, "value=09090909ac100005;value={mark: 0x09090909};value=mark=0x09090909", "value=09090909ac100006", ""},
		"list":           {list(keytext.IPv4), crdt.Entry{Key: []byte{10, 1, 2, 3}, Value: []byte{1}}, "10.1.2.3;10.0.0.0/8;10.;value=01", "3.2.1.10;value=02", "10;2001:db8::1"},
		"host order":     {list(keytext.IPv4HostOrder), crdt.Entry{Key: binary.NativeEndian.AppendUint32(nil, 0x0a010203)}, "10.1.2.3;10.1", "3.2.1.10", ""},
		"trie":           {trie(4), crdt.Entry{Key: trieKey(16, 10, 1, 0, 0)}, "10.1.2.3;10.1.0.0/16;10.0.0.0/8;10.1.2.0/24", "10.2.0.1;::1", ""},
		"trie of mapped": {trie(16), crdt.Entry{Key: trieKey(112, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 255, 255, 10, 1, 0, 0)}, "10.1.2.3;::ffff:10.1.2.3", "10.2.0.1;2001:db8::/32", ""},
	} {
		for texts, want := range map[string]bool{c.yes: true, c.no: false} {
			for text := range strings.SplitSeq(texts, ";") {
				if f, err := parseFilter(&status.Query{Text: text}, &c.types); err != nil || f.matches(&c.entry, nil) != want {
					t.Errorf("%s: %q: error %v, want a match: %t", name, text, err, want)
				}
			}
		}
		for text := range strings.FieldsFuncSeq(c.refused, func(r rune) bool { return r == ';' }) {
			if _, err := parseFilter(&status.Query{Text: text}, &c.types); !errors.Is(err, keytext.ErrKey) {
				t.Errorf("%s: %q: error %v, want a refusal", name, text, err)
			}
		}
	}
}

func FuzzFilter(f *testing.F) {
	for _, text := range []string{"10.0.", "dport=443, mark=1", "value={mark: 1}", "::/0"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		for _, of := range []keytext.Types{flowTypes(), {Shape: mapwatch.Shape{Type: mapwatch.TypeLPMTrie, KeyBytes: 8, ValueBytes: 1}}} {
			filter, err := parseFilter(&status.Query{Text: text}, &of)
			if err != nil && !errors.Is(err, keytext.ErrKey) {
				t.Fatal(err)
			}
			filter.matches(&crdt.Entry{Key: make([]byte, of.Shape.KeyBytes), Value: make([]byte, of.Shape.ValueBytes)}, nil)
		}
	})
}
