package option

import (
	"strings"
	"testing"
)

func TestInnerMapsBecomeOneOnlyIfAnOptionSaysSo(t *testing.T) {
	const outer = "/sys/fs/bpf/flows/*"
	for name, test := range map[string]struct {
		c    MapConfig
		want string // want is part of the first fault, or empty if there is none.
	}{
		"by pin":                    {MapConfig{Name: "flows", Target: outer}, InnerChoice},
		"a named directory":         {MapConfig{Name: "lb", Target: "/sys/fs/bpf/lb/*"}, "leave the name out"},
		"by name":                   {MapConfig{Name: "flows", Target: "name:flows/*"}, InnerChoice},
		"by ID":                     {MapConfig{Name: "flows", Target: "id:7/*"}, InnerChoice},
		"inner":                     {MapConfig{Name: "flows", Target: outer, MapOptions: MapOptions{Inner: InnerSame}}, ""},
		"into":                      {MapConfig{Name: "flows", Target: outer, MapOptions: MapOptions{Into: "name:others/*"}}, ""},
		"another word":              {MapConfig{Name: "flows", Target: outer, MapOptions: MapOptions{Inner: "each"}}, InnerChoice},
		"a single map":              {MapConfig{Name: "flows", Target: "name:flows", MapOptions: MapOptions{Inner: InnerSame}}, "leave inner out"},
		"a pattern":                 {MapConfig{Target: outer}, ""},
		"a pattern with inner":      {MapConfig{Target: outer, MapOptions: MapOptions{Inner: InnerSame}}, ""},
		"katran":                    {MapConfig{Name: "lru_mapping", Target: "name:lru_mapping/*", MapOptions: MapOptions{Profile: "katran"}}, ""},
		"katran-v2":                 {MapConfig{Name: "lru_mapping", Target: "name:lru_mapping/*", MapOptions: MapOptions{Profile: "katran-v2"}}, ""},
		"a single map of katran":    {MapConfig{Name: "fallback_cache", Target: "name:fallback_cache", MapOptions: MapOptions{Profile: "katran-v2"}}, ""},
		"a profile of a single map": {MapConfig{Name: "qer_map", Target: outer, MapOptions: MapOptions{Profile: "eupf"}}, InnerChoice},
		"a file for a pattern":      {MapConfig{Target: outer, MapOptions: MapOptions{Inner: InnerSame, Profile: "p.yaml", ProfileText: "maps: [{name: flows}]"}}, ""},
		"another word in a profile": {MapConfig{Name: "flows", Target: outer, MapOptions: MapOptions{Profile: "p.yaml", ProfileText: "maps: [{name: flows, options: {inner: each}}]"}}, InnerChoice},
	} {
		faults := Faults(test.c)
		if (len(faults) == 0) != (test.want == "") || (len(faults) > 0 && !strings.Contains(faults[0].Err.Error(), test.want)) {
			t.Errorf("%s: got %v, want %q", name, faults, test.want)
		}
	}
}
