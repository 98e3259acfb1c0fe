package option

import (
	"slices"
	"testing"
)

func TestTables(t *testing.T) {
	for _, test := range []struct {
		name, target, profile, fields string
		want                          []string
	}{
		{"flows", "/bpf/flows", "", "value[0:4]: time", nil},
		{"flows", "/bpf/flows", "", "value[0:4]: number in /bpf/servers by value[0:4]\nvalue[4:8]: number in /bpf/servers by value[0:4]", []string{"/bpf/servers"}},
		{"lru_mapping", "/bpf/lru_mapping/*", "katran-v2", "", []string{"/bpf/reals"}},
		{"", "/bpf/lru_mapping/*", "katran-v2", "", []string{"/bpf/reals"}},
		{"", "/bpf/lb/*", "katran-v2", "", []string{"/bpf/lb/reals"}},
		{"", "/bpf/lb/ct*", "loxilb", "", []string{"/bpf/lb/nat_map"}},
	} {
		here, _ := InForce([]MapConfig{{Name: test.name, Target: test.target, MapOptions: MapOptions{Profile: test.profile, Fields: test.fields}}}, "a")
		if got := here.Tables(); !slices.Equal(got, test.want) {
			t.Errorf("%s with profile %q has the tables %q, want %q", test.target, test.profile, got, test.want)
		}
	}
}
