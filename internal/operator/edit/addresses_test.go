package edit

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// The parts of a cut prefix cover each of its addresses once, unless an exception has the address.
func TestCutCoversAllButTheExceptions(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	prefix := func() netip.Prefix {
		return netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(random.Uint())}), 24+random.IntN(9)).Masked()
	}
	for range 2000 {
		whole, except := prefix(), []netip.Prefix{prefix(), prefix(), prefix(), prefix()}[:random.IntN(5)]
		parts := slices.Collect(newPrefixSet(except).cut(whole))
		for last := range 256 {
			a := netip.AddrFrom4([4]byte{10, 0, 0, byte(last)})
			covers := func(p netip.Prefix) bool { return p.Contains(a) }
			first, want := slices.IndexFunc(parts, covers), whole.Contains(a) && !slices.ContainsFunc(except, covers)
			if first >= 0 != want || slices.ContainsFunc(parts[first+1:], covers) {
				t.Fatalf("%s without %s is %s, which is wrong for %s", whole, except, parts, a)
			}
		}
	}
}

func TestDoubtsAndExceptions(t *testing.T) {
	members := *trie
	members.Members = []Member{{"lb-2", netip.MustParseAddr("192.0.2.2")}}
	singles := *hash4
	singles.Members = members.Members
	integer := formatOf(mapwatch.TypeHash, 4, layout.Layout{Kind: layout.Int, Bytes: 4})
	for _, c := range []struct {
		format             *Format
		file, except, want string
	}{
		{trie, "10.0.0.0/8\n198.51.100.0/2\n10.0.0.1/8", "", `line 2: key "198.51.100.0/2", which is 192.0.0.0/2 (and 1 more case): the prefix has host bits`},
		{trie, "192.0.2.0;24", "", "line 1: the line \"192.0.2.0;24\": the text after"},
		{&singles, "\n192.0.2.0/30", "", "line 2: key 192.0.2.0/30, with lb-2 at 192.0.2.2: it covers"},
		{integer, "192.0.2.1", "", "byte order"},
		{hash4, "10000000", "", "can be a number"},
		{ports, "22", "members", "no IP addresses"},
		{trie, "192.0.2.1", "10.0.0.5/2", "has host bits"},
		{trie, "192.0.2.1", "member", "want an address"},
	} {
		if got := parsedWith(t, c.format, c.file, Options{Value: "01", Except: c.except}); !strings.Contains(got, c.want) {
			t.Errorf("%q: got %s, want %s", c.file, got, c.want)
		}
	}
	if got := parsedWith(t, &members, "192.0.2.0/30 ; x\n203.0.113.7", Options{Value: "01", Except: "members,203.0.113.0/24"}); got != "1f000000c0000200=01 20000000c0000203=01 0 skipped" {
		t.Errorf("with exceptions: %s", got)
	}
	if got := parsed(t, formatOf(mapwatch.TypeLPMTrie, 20, layout.Layout{}), "::ffff:192.0.2.0/24", "01"); got != "7800000000000000000000000000ffffc0000200=01 0 skipped" {
		t.Errorf("an IPv4 prefix in a trie of both versions: %s", got)
	}
}

func TestExpansionCountsAsLines(t *testing.T) {
	for _, c := range []struct {
		format       *Format
		file, except string
		lines        int
	}{
		{hash4, "192.0.2.0/30\n192.0.2.0/30\n", "", 8},
		{hash4, "192.0.2.0/30\n192.0.2.9\n# end\n", "", 6},
		{hash4, "192.0.2.0/29\n", "192.0.2.1", 7},
		{hash4, "192.0.2.0/26\n192.0.2.0/26\n", "", 128},
		{hash6, "2001:db8::/126\n", "", 4},
		{trie, "10.0.0.0/8\n", "", 1},
		{trie, "10.0.0.0/8\n", "10.0.0.1", 24},
	} {
		for left, want := range map[int]error{c.lines: nil, c.lines - 1: ErrTooLarge} {
			l := newList(c.format)
			l.expanded = maxLines - left
			if err := l.read(t.Context(), strings.NewReader(c.file), Options{Value: "01", Except: c.except}, nil); !errors.Is(err, want) {
				t.Errorf("%q without %q, with %d lines left: got %v, want %v", c.file, c.except, left, err, want)
			}
		}
	}
}

// A refused list is read to its end for renewals, but expands no wide prefix after its first error.
func TestRefusedListStopsExpanding(t *testing.T) {
	l, renewals := newList(hash4), 0
	file := "10.1.0.0/16\n10.2.0.0/16\n10.3.0.0/27\n192.0.2.0/28\n"
	err := l.read(t.Context(), strings.NewReader(file), Options{Value: "01"}, func() error { renewals++; return nil })
	if !errors.Is(err, errFull) || renewals != 1 || l.len() != 16 {
		t.Errorf("%d renewals, and %d keys are left: %v", renewals, l.len(), err)
	}
	for key, want := range map[[4]byte]bool{{10, 1, 255, 255}: true, {10, 2, 0, 0}: true, {10, 3, 0, 31}: true, {10, 3, 0, 32}: false} {
		if l.inWide(key[:]) != want {
			t.Errorf("%v: want %t", key, want)
		}
	}
}

// hangUp cancels a context when it is read, as an HTTP server does at the end of a body whose client
// has gone.
type hangUp context.CancelFunc

func (h hangUp) Read([]byte) (int, error) {
	h()
	return 0, io.EOF
}

func TestExpansionEndsWhenClientHasGone(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	format := *hash4
	format.Capacity = 1 << 16
	l := newList(&format)
	err := l.read(ctx, io.MultiReader(strings.NewReader(strings.Repeat("10.1.0.0/16\n", 20_000)), hangUp(cancel)), Options{Value: "01"}, func() error { return nil })
	if !errors.Is(err, context.Canceled) || l.expanded > 2<<16 {
		t.Errorf("%d keys were expanded: %v", l.expanded, err)
	}
}

func BenchmarkReadAddresses(b *testing.B) {
	var file strings.Builder
	for i := range 1 << 16 {
		file.WriteString(netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}).String() + "\n")
	}
	format := *hash4
	format.Capacity, format.Members = 1<<16, []Member{{"lb-1", netip.MustParseAddr("192.0.2.1")}, {"lb-2", netip.MustParseAddr("192.0.2.2")}}
	b.ReportAllocs()
	for b.Loop() {
		if err := newList(&format).read(b.Context(), strings.NewReader(file.String()), Options{Value: "01"}, nil); err != nil {
			b.Fatal(err)
		}
	}
}
