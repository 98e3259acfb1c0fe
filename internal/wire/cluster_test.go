package wire

import (
	"math"
	"reflect"
	"strings"
	"testing"
	"time"
)

func TestOriginInBootID(t *testing.T) {
	const origin = 1_800_000_000 * int64(time.Second)
	for bootID, want := range map[string]int64{
		NewBootID([]byte{1, 2, 3, 4}, origin+1): origin,
		NewBootID([]byte{1, 2, 3, 4}, 0):        0,
		"p0000000-0000001":                      math.MaxInt64,
	} {
		m, err := DecodeMeta(Meta{Protocol: Protocol, Node: "n", BootID: bootID}.Encode())
		if err != nil || m.Origin() != want {
			t.Errorf("boot ID %s: origin %d, want %d: %v", bootID, m.Origin(), want, err)
		}
	}
}

// The letters are those of the releases: a hexadecimal digit up to 0.2.0, m in 0.3.0, o in 0.4.0, and p since.
func TestOutdatedNames(t *testing.T) {
	for bootID, want := range map[string]bool{
		"0123456789abcdef":            true,
		"f123456789abcdef":            true,
		"m123456789abcdef":            true,
		"o123456789abcdef":            true,
		"p123456789abcdef":            false,
		"q123456789abcdef":            false, // A later release is admitted.
		NewBootID(make([]byte, 4), 0): false,
	} {
		if got := IsOutdated(Meta{Node: "a", BootID: bootID}.Name()); got != want {
			t.Errorf("boot ID %s: outdated %t, want %t", bootID, got, want)
		}
	}
}

func TestClusterInVersion(t *testing.T) {
	c := Cluster{ID: "0123456789abcdef", Stage: Formed}
	for version, want := range map[string]string{
		"0.1.0":                         "0.1.0",
		"0.1.0+dirty":                   "0.1.0+dirty",
		"":                              "",
		strings.Repeat("é", 32):         strings.Repeat("é", 20),
		"x" + strings.Repeat("é", 31):   "x" + strings.Repeat("é", 20),
		"1+0123456789abcdeg.30000":      "1+0123456789abcdeg.30000",
		strings.Repeat("v", 64-1) + "+": strings.Repeat("v", 41),
	} {
		m := Meta{Protocol: Protocol, Node: "n", BootID: NewBootID(make([]byte, 4), 0), Version: version, Cluster: c}
		got, err := DecodeMeta(m.Encode())
		if err != nil || got.Cluster != c || got.Version != want {
			t.Errorf("version %q: %+v, %v", version, got, err)
		}
		m.Cluster = Cluster{} // as in a Gone
		if got, err = DecodeMeta(m.Encode()); err != nil || got.Cluster.ID != "" || got.Version != version {
			t.Errorf("version %q without a cluster: %+v, %v", version, got, err)
		}
	}
	for _, text := range []string{"+0123456789abcdef.40000", "+0123456789ABCDEF.30000", "+0123456789abcdef.3000g", "-0123456789abcdef.30000", "+0123456789abcdef330000"} {
		if version, c := cutCluster(text); version != text || c != (Cluster{}) {
			t.Errorf("%q is taken for a cluster", text)
		}
	}
}

func TestInvite(t *testing.T) {
	want := Invite{From: Cluster{ID: "0123456789abcdef", Stage: Formed}, To: Cluster{ID: "f123456789abcdef", Stage: Alone}, Addr: "192.0.2.1:7946"}
	f, err := Open(want.Encode("a"))
	if err != nil {
		t.Fatal(err)
	}
	if got, err := new(Decoder).Decode(f); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v", got, err)
	}
	want.To.ID = ""
	if f, err = Open(want.Encode("a")); err != nil {
		t.Fatal(err)
	}
	if got, err := new(Decoder).Decode(f); err == nil {
		t.Errorf("an invitation to no cluster is %+v", got)
	}
}
