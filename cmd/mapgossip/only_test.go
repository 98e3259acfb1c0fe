package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/option"
)

// TestOnlyAsTyped: no slip in the option only shares more than the user meant.
func TestOnlyAsTyped(t *testing.T) {
	for only, want := range map[string]string{
		`[]`:                     "only is empty",
		`" "`:                    "only is empty",
		`[" "]`:                  "only is empty",
		"key[0:1]=1, key[1:2]=2": `joined by "and" and "or"`,
		"key[0:4]=192.0.2.0/24\n    profile: cilium-dsr":                    "is for the elements with key[13:14]=4",
		"key[0:4]=192.0.2.0/24 and key[13:14] = 4\n    profile: cilium-dsr": "[] []",
		"\n      - key[0:1]=1\n      - value[0:16]=2001:db8::/32":           "[] []",
	} {
		f := parseConfigFile("agent.yaml", []byte("maps:\n  - target: /sys/fs/bpf/cilium_ct4_global\n    only: "+only+"\n"))
		if got := fmt.Sprint(f.faults, option.Faults(f.maps[0].MapConfig)); !strings.Contains(got, want) {
			t.Errorf("only: %s has the faults %s, want %q", only, got, want)
		}
	}
}
