package option

import (
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/node/profile"
)

// TestProfileOptions: each option of each profile exists, takes effect, and fits the others.
func TestProfileOptions(t *testing.T) {
	for _, p := range profile.All() {
		for _, m := range p.Maps {
			c := MapConfig{Name: m.Name, Target: "/bpf/map", MapOptions: MapOptions{Profile: p.Name}}
			for name, need := range m.Needs {
				if err := c.Set(name, need.Example); err != nil {
					t.Error(err)
				}
			}
			if faults := Faults(c); len(faults) > 0 {
				t.Errorf("%s, map %s: %v", p.Name, m.Name, faults)
			}
			c, _ = WithProfile(c)
			for name := range m.Options {
				if c.Get(name) == "" {
					t.Errorf("%s, map %s: option %s is not set", p.Name, m.Name, name)
				}
			}
		}
	}
}

func TestProfileTables(t *testing.T) {
	for target, table := range map[string]string{"/run/bpf/flows": "/run/bpf/reals", "/run/bpf/flows/*": "/run/bpf/reals", "name:flows/*": "name:reals", "id:7": "name:reals"} {
		c, err := WithProfile(MapConfig{Name: "lru_mapping", Target: target, MapOptions: MapOptions{Profile: "katran-v2"}})
		if err != nil || !strings.Contains(c.Fields, " in "+table+" ") {
			t.Errorf("%s: %q, %v", target, c.Fields, err)
		}
	}
	if _, err := WithProfile(MapConfig{Name: "cilium_ct4_global", Target: "id:7", MapOptions: MapOptions{Profile: "cilium-dsr"}}); err == nil {
		t.Error("a table goes by a name that the kernel has cut")
	}
}
