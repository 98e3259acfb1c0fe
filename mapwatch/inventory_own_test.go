//go:build linux

package mapwatch

import (
	"path/filepath"
	"testing"
)

// TestOwnObjectFiles fails for a new object file whose maps the list would show as a user's.
func TestOwnObjectFiles(t *testing.T) {
	here, _ := filepath.Glob("*_bpfel.go")
	below, _ := filepath.Glob("internal/*/*_bpfel.go")
	if got := len(ownObjectFiles()); got != len(here)+len(below) {
		t.Errorf("ownObjectFiles has %d of %q and %q", got, here, below)
	}
}

func TestOwnMaps(t *testing.T) {
	own, err := readOwnObjects()
	if err != nil {
		t.Fatal(err)
	}
	agent, loader := User{ID: 1}, User{ID: 2}
	for what, test := range map[string]struct {
		m    Listed
		pins []string
		want bool
	}{
		"a capture's map":          {Listed{Name: "counters", Processes: []User{agent}}, nil, true},
		"a probe":                  {Listed{Name: "mapgossip_rcu"}, nil, true},
		"a pinned ledger":          {Listed{Name: "ledger"}, []string{"/sys/fs/bpf/x/capture_unfinished/ledger"}, true},
		"pinned memory":            {Listed{Name: "mapgossip_tail"}, []string{"/sys/fs/bpf/mapgossip/state_tail_01"}, true},
		"a program's namesake":     {Listed{Name: "counters", Programs: []User{{ID: 9}}, Processes: []User{agent}}, nil, false},
		"a pinned namesake":        {Listed{Name: "counters", Processes: []User{agent}}, []string{"/sys/fs/bpf/counters"}, false},
		"a loader's namesake":      {Listed{Name: "counters", Processes: []User{agent, loader}}, nil, false},
		"a map of an ended loader": {Listed{Name: "rules", Processes: []User{agent}}, nil, false},
	} {
		if got := own.hasMap(test.m, test.pins, map[uint32]bool{agent.ID: true}); got != test.want {
			t.Errorf("%s counts as an agent's: %v", what, got)
		}
	}
}
