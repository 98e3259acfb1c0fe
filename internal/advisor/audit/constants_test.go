package audit

import (
	"path"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
)

// withoutSysAdmin is the kernel of an agent that may open only pinned maps.
type withoutSysAdmin struct{ mapwatch.Kernel }

func (k withoutSysAdmin) Open(target string) (mapwatch.Map, error) {
	if !path.IsAbs(target) {
		return nil, mapwatch.ErrPermission
	}
	return k.Kernel.Open(target)
}

func (k withoutSysAdmin) Describe(target string) (mapwatch.Description, error) {
	if !path.IsAbs(target) {
		return mapwatch.Description{}, mapwatch.ErrPermission
	}
	return k.Kernel.Describe(target)
}

// addUnpinned adds a map that an audit finds only through the program. The fake kernel pins it in a
// directory that audits do not search.
func (a *agent) addUnpinned(shape mapwatch.Shape) *fake.Map {
	a.second, shape.Target = "/elsewhere/map", "/elsewhere/map"
	return a.AddMap(shape)
}

// TestUnpinnedConstants checks that an agent answers queries about .rodata from the copy that it
// made at its start, and only for the map that it copied.
func TestUnpinnedConstants(t *testing.T) {
	load := func(a *agent, setting uint32, frozen bool) {
		a.flows.SetUses(use(code.Reads))
		m := a.addUnpinned(mapwatch.Shape{Name: "nat.rodata", Type: mapwatch.TypeArray, ValueBytes: 4, MaxEntries: 1})
		if err := m.Write(words(0), words(setting), 0); err != nil {
			t.Fatal(err)
		}
		if frozen {
			m.Freeze()
		}
	}
	for name, test := range map[string]struct {
		setting                          uint32
		unprivileged, reloaded, writable bool
		want                             string // want is part of the only finding, or empty if there is none.
	}{
		"equal":                  {setting: 1000},
		"different":              {setting: 1001, want: "value[0:4] differs"},
		"never privileged":       {setting: 1000, unprivileged: true, want: "bpftool map pin id 2 /sys/fs/bpf/nat_rodata_pin'"},
		"loaded after the start": {setting: 1000, reloaded: true, want: "bpftool map pin id 3 /sys/fs/bpf/nat_rodata_pin'"},
		"not frozen":             {setting: 1000, writable: true, want: "only maps with a pin"},
	} {
		a, b := newAgent(""), newAgent("")
		load(a, 1000, true)
		load(b, test.setting, !test.writable)
		there := b.onHost(3)
		if test.unprivileged {
			there.Kernel = withoutSysAdmin{b}
		}
		there.Constants, there.Kernel = there.ReadConstants(t.Context()), withoutSysAdmin{b}
		if test.reloaded {
			load(b, test.setting, true)
		}
		list := compareWith(t, a.onHost(3), there)
		if len(list) != min(1, len(test.want)) || len(list) > 0 && (!strings.Contains(list[0].String(), test.want) || len(list[0].Answers) > 0) {
			t.Errorf("%s: %q", name, list.Lines())
		}
	}
}

// TestOldPinOfConstants checks that an old pin of .rodata is not compared after the program is
// reloaded, because it still has the old constants.
func TestOldPinOfConstants(t *testing.T) {
	constants := mapwatch.Shape{Target: dir + "constants", Name: "nat.rodata", Type: mapwatch.TypeArray, ValueBytes: 4, MaxEntries: 1}
	a, b := newAgent(""), newAgent("")
	for _, host := range []*agent{a, b} {
		host.flows.SetUses(use(code.Reads))
		host.AddMap(constants)
	}
	b.Unload(constants.Target)
	b.addUnpinned(constants)
	there := b.onHost(3)
	there.Kernel = withoutSysAdmin{b}
	if list := compareWith(t, a.onHost(3), there); len(list) != 1 || !strings.Contains(list[0].Evidence, "only maps with a pin") {
		t.Errorf("%q", list.Lines())
	}
}
