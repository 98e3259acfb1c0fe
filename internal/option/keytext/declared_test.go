package keytext

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
)

var declaredShapes = map[string]mapwatch.Shape{
	IPv4: {Type: mapwatch.TypeHash, KeyBytes: 4}, IPv4HostOrder: {Type: mapwatch.TypeHash, KeyBytes: 4}, IPv6: {Type: mapwatch.TypeHash, KeyBytes: 16},
	Prefix: {Type: mapwatch.TypeLPMTrie, KeyBytes: 8}, Port: {Type: mapwatch.TypeHash, KeyBytes: 4}, PortHostOrder: {Type: mapwatch.TypeHash, KeyBytes: 2},
	MAC: {Type: mapwatch.TypeHash, KeyBytes: 6},
}

func TestDeclaredKeys(t *testing.T) {
	for _, c := range []struct{ kind, text, want string }{
		{IPv4, "203.0.113.5", "cb007105"}, {IPv4HostOrder, "203.0.113.5", "057100cb"}, {IPv4HostOrder, "cb007105", "cb007105"},
		{IPv4, "404", "want an IPv4 address"}, {IPv4, "203.0.113", "no IPv4 address"}, {IPv6, "::1", "00000000000000000000000000000001"},
		{Prefix, "192.0.2.0/24", "18000000c0000200"}, {MAC, "02-00-00-00-00-01", "020000000001"},
		{Port, "22", "00160000"}, {PortHostOrder, "8080", "901f"}, {PortHostOrder, "0x8080", "8080"},
		{Port, "65536", "want a port"}, {Port, "192.0.2.1", "want a port"},
	} {
		shape, d := declaredShapes[c.kind], Declaration{Kind: c.kind}
		key, _, err := d.Append(nil, c.text, &shape, &layout.Layout{})
		if err != nil && !strings.Contains(err.Error(), c.want) || err == nil && fmt.Sprintf("%x", key) != c.want {
			t.Errorf("%s %q: got %x, %v, want %s", c.kind, c.text, key, err, c.want)
		}
	}
}

func TestDecimalAddressIsDoubtful(t *testing.T) {
	shape := declaredShapes[IPv4]
	if _, doubt, err := (Declaration{Kind: IPv4}).Append(nil, "16909060", &shape, &layout.Layout{}); err != nil || doubt != doubtDigits {
		t.Errorf("got the doubt %q and %v", doubt, err)
	}
}

// A key kind that comes from a profile accepts the same texts as a map without one, but adds a warning.
func TestImpliedKeyOnlyWarns(t *testing.T) {
	shape := declaredShapes[IPv4]
	key, doubt, err := Declaration{Kind: IPv4, Implied: true}.Append(nil, "404", &shape, &layout.Layout{Kind: layout.Int, Bytes: 4})
	if err != nil || doubt == "" || nativeNumber(key) != 404 {
		t.Errorf("got %x, the doubt %q and %v", key, doubt, err)
	}
}

// FuzzDeclared checks that each accepted key is printed in a form that both writes and lookups
// parse back.
func FuzzDeclared(f *testing.F) {
	for _, text := range []string{"203.0.113.5", "::ffff:192.0.2.1", "192.0.2.0/24", "22", "0x0010", "0x16000001", "2:0:0:0:0:1", "02:00:00:00:00:01"} {
		f.Add(text, false)
		f.Add(text, true)
	}
	f.Fuzz(func(t *testing.T, text string, implied bool) {
		for kind, shape := range declaredShapes {
			d, by := Declaration{Kind: kind, Implied: implied}, layout.Layout{}
			key, _, err := d.Append(nil, text, &shape, &by)
			if err != nil {
				continue
			}
			printed := d.List(key, &shape, &by)
			if back, _, err := d.Append(nil, printed, &shape, &by); err != nil || !bytes.Equal(back, key) {
				t.Fatalf("%s: %x is printed as %s, and read as %x: %v", kind, key, printed, back, err)
			}
			if keys, err := d.Parse(printed, shape, by); err != nil || !keys.Match(key) {
				t.Fatalf("%s: %s does not find %x: %v", kind, printed, key, err)
			}
		}
	})
}
