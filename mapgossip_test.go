package mapgossip_test

import (
	"errors"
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

func TestNewDemandsKeyAndState(t *testing.T) {
	const pin = "/sys/fs/bpf/flows"
	keys := [][]byte{make([]byte, 32)}
	for _, test := range []struct {
		name   string
		change func(*mapgossip.Config)
		faults []string
	}{
		{"defaults", func(*mapgossip.Config) {}, []string{"no keyring", "no state directory"}},
		{"only a key", func(c *mapgossip.Config) { c.Keyring = keys }, []string{"no state directory"}},
		{"only insecure", func(c *mapgossip.Config) { c.Insecure = true }, []string{"no state directory"}},
		{"only state", func(c *mapgossip.Config) { c.StateDir = t.TempDir() }, []string{"no keyring"}},
		{"this host's kernel on loopback", func(c *mapgossip.Config) {
			c.Kernel = nil
			c.Bind = netip.MustParseAddrPort("127.0.0.1:0")
		}, []string{"no keyring", "no state directory"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			config := mapgossip.DefaultConfig()
			config.Node = "lb-1"
			config.Kernel = fake.NewKernel(nil)
			config.Maps = []mapgossip.MapConfig{{Name: "flows", Target: pin}}
			test.change(&config)
			n, err := mapgossip.New(config)
			if err == nil {
				n.Close()
			}
			if !errors.Is(err, mapgossip.ErrConfig) || strings.Count(err.Error(), "\n")+1 != len(test.faults) {
				t.Fatalf("error %v, want %q", err, test.faults)
			}
			for _, fault := range test.faults {
				if !strings.Contains(err.Error(), fault) {
					t.Errorf("error %v, want %q", err, fault)
				}
			}
		})
	}
}
