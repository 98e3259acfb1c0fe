package option

import (
	"fmt"
	"strings"
	"testing"
)

// TestWritersConflictOnAllHosts checks the validation of a file, which does not depend on the node ID.
func TestWritersConflictOnAllHosts(t *testing.T) {
	for text, refused := range map[string]bool{
		"/bpf/m":                         false,
		"/bpf/m,expire=1h":               false,
		"/bpf/m,direction=receive":       false,
		"/bpf/m,direction=send":          true,
		"/bpf/m,idle-timeout=1m":         true,
		"/bpf/m,timer=1m,apply=takeover": true,
		"/bpf/m,deletes=none":            true,
		"/bpf/m,evict=delete":            true,
		"/bpf/m,keeps=m=value[0:4]":      true,
		"/bpf/m,writers=[a":              true,
		"/bpf/m,writers=a b":             true,
	} {
		m, err := ParseMap(text + ",writers=ctl-*")
		if err != nil {
			t.Fatal(err)
		}
		faults := append(ListFaults([]MapConfig{m}), LinkFaults([]MapConfig{m})...)
		if (len(faults) > 0) != refused || (refused && !strings.Contains(fmt.Sprint(faults), "writers")) {
			t.Errorf("%s: %v", text, faults)
		}
	}
}

// TestWritersWithProfileOfPattern checks the maps that a pattern may find only after the start.
func TestWritersWithProfileOfPattern(t *testing.T) {
	text := "maps:\n- name: flows\n  options: {idle-timeout: 1m}\n"
	m := MapConfig{Target: "/bpf/*", MapOptions: MapOptions{Writers: "ctl-*", Profile: "./nat.yaml", ProfileText: text}}
	if faults := Faults(m); !strings.Contains(fmt.Sprint(faults), writersReceive) {
		t.Errorf("faults: %v", faults)
	}
}

func TestWritersInForce(t *testing.T) {
	maps := []MapConfig{{Target: "/bpf/*", MapOptions: MapOptions{Writers: "db-1\nctl-*"}}}
	for node, want := range map[string]Direction{"ctl-1": "", "db-1": "", "db-10": DirectionReceive} {
		here, _ := InForce(maps, node)
		if got := MapAt(here[0], "bans", "/bpf/bans").Direction; got != want {
			t.Errorf("%s has direction %q, want %q", node, got, want)
		}
	}
}
