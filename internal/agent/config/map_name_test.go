package config

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/test/need"
)

// TestNameOfID: hosts whose maps have different IDs agree on the default name.
func TestNameOfID(t *testing.T) {
	need.Root(t)
	need.BPF(t)
	create := func(name string) string {
		m, err := ebpf.NewMap(&ebpf.MapSpec{Name: name, Type: ebpf.Hash, KeySize: 4, ValueSize: 4, MaxEntries: 1})
		must(t, err)
		t.Cleanup(func() { m.Close() })
		info, err := m.Info()
		must(t, err)
		id, _ := info.ID()
		return fmt.Sprint("id:", id)
	}
	target := create("named_by_id")
	for _, args := range [][]string{
		{"--map", target + ",key=ipv4"},
		{"--config", writeFile(t, "maps:\n  - target: "+target+"\n", 0o600)},
	} {
		if m := parsed(t, nil, args...).Config.Maps[0]; m.Name != "named_by_id" || m.Target != target {
			t.Errorf("%q: name %s, target %s", args, m.Name, m.Target)
		}
	}
	unnamed := create("")
	for target, want := range map[string]string{unnamed: "--map flows=" + unnamed, "id:4294967295": "no map with this ID"} {
		if _, err := Load([]string{"--map", target}, nil, Places{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", target, err, want)
		}
	}
}
