package mapgossip_test

import (
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
)

// TestVersion: an embedded member reports the library's release, unless its program names a version.
func TestVersion(t *testing.T) {
	release, err := os.ReadFile("cmd/mapgossip/VERSION")
	if err != nil {
		t.Fatal(err)
	}
	for given, want := range map[string]string{"": "v" + strings.TrimSpace(string(release)), "lb 2.1": "lb 2.1"} {
		const pin = "/sys/fs/bpf/flows"
		kernel := fake.NewKernel(nil)
		kernel.AddMap(mapwatch.Shape{Target: pin, KeyBytes: 4, ValueBytes: 8, MaxEntries: 8})
		config := mapgossip.DefaultConfig()
		config.Node, config.Version, config.Kernel = "lb-1", given, kernel
		config.Maps = []mapgossip.MapConfig{{Name: "flows", Target: pin}}
		config.Bind = netip.MustParseAddrPort("127.0.0.1:0")
		n, err := mapgossip.New(config)
		if err != nil {
			t.Fatal(err)
		}
		if got := n.Members()[0].Version; got != want {
			t.Errorf("with Config.Version %q, the member reports %q, want %q", given, got, want)
		}
		n.Close()
	}
}
