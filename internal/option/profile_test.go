package option

import (
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option/profile"
)

// Each option of each built-in profile must exist, take effect, and not conflict with the others.
func TestProfileOptions(t *testing.T) {
	for _, p := range profile.All() {
		for _, m := range p.Maps {
			c := MapConfig{Name: m.Name, Target: "/bpf/map", MapOptions: MapOptions{Profile: p.Name}}
			if m.Options["inner"] != "" {
				c.Target += "/*"
				c.Name = strings.TrimSuffix(c.Name, "*")
			}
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
				if c.Get(name) == "" && (name != "key" || Parse(c).ProfileKey != m.Options[name]) {
					t.Errorf("%s, map %s: option %s is not set", p.Name, m.Name, name)
				}
			}
		}
	}
}

func TestProfileTables(t *testing.T) {
	for target, table := range map[string]string{"/run/bpf/flows": "/run/bpf/reals", "/run/bpf/flows/*": "/run/bpf/reals", "dev:eth0/flows/*": "dev:eth0/reals", "name:flows/*": "name:reals", "id:7": "name:reals"} {
		c, err := WithProfile(MapConfig{Name: "lru_mapping", Target: target, MapOptions: MapOptions{Profile: "katran-v2"}})
		if err != nil || !strings.Contains(c.Fields, " in "+table+" ") {
			t.Errorf("%s: %q, %v", target, c.Fields, err)
		}
	}
	if _, err := WithProfile(MapConfig{Name: "cilium_ct4_global", Target: "id:7", MapOptions: MapOptions{Profile: "cilium-dsr"}}); err == nil {
		t.Error("a table goes by a name that the kernel has cut")
	}
}

func anyTable(string) (key, value schema.Type, err error) { return key, value, nil }

// A user's field replaces only the profile's field that covers the same bytes, and the layout is
// still checked.
func TestOwnField(t *testing.T) {
	for _, test := range []struct{ profile, name, own, replaced string }{
		{"cilium-dsr", "cilium_ct4_global", "value[32:36]: time jiffies/256\n", "value[32:36]: time s deadline\n"},
		{"cilium-dsr", "cilium_ct4_global", "value[32:36]: same\n", "value[32:36]: time s deadline\n"},
		{"cilium-dsr", "cilium_ct4_global", "value[42:44]: local", ""},
		{"katran-v2", "lru_mapping", "value.atime: local\n", "value[8:16]: time\n"},
	} {
		c := MapConfig{Name: test.name, Target: "/bpf/map", MapOptions: MapOptions{Profile: test.profile}}
		plain, _ := WithProfile(c)
		c.Fields = test.own
		c, err := WithProfile(c)
		if want := strings.Replace(plain.Fields, test.replaced, "", 1) + test.own; err != nil || c.Fields != want {
			t.Errorf("%q: fields %q, %v", test.own, c.Fields, err)
		}
		if again, _ := WithProfile(c); again != c {
			t.Errorf("%q: the second time, fields %q", test.own, again.Fields)
		}
		if err := FitsProfile(Parse(c), schema.Type{Bytes: 14}, schema.Type{Bytes: 64}, anyTable); err == nil || !strings.Contains(err.Error(), "the map: its") {
			t.Errorf("%q: another layout: %v", test.own, err)
		}
	}
}

// With some built-in profiles, such as katran, the user's fields replace all fields of the profile.
// That must not change, because members of different releases need the same fields. A warning names
// the dropped fields.
func TestOwnFieldReleased(t *testing.T) {
	for own, warnings := range map[string]int{"value[4:8]: local\n": 1, "value[8:16]: local\n": 0, "value.atime: local\n": 0} {
		c := MapConfig{Name: "lru_mapping", Target: "id:7", MapOptions: MapOptions{Profile: "katran", Fields: own}}
		if got := Warnings([]MapConfig{c}); len(got) != warnings {
			t.Errorf("%q: warnings %v", own, got)
		}
		c, _ = WithProfile(c)
		if err := FitsProfile(Parse(c), schema.Type{Bytes: 40}, schema.Type{Bytes: 24}, anyTable); err != nil || c.Fields != own {
			t.Errorf("%q: fields %q, %v", own, c.Fields, err)
		}
	}
}
