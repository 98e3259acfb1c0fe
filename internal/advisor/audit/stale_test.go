package audit

import (
	"testing"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// TestReplacements checks that an unused map is stale only if a program uses an unreplicated map of
// the same name and shape.
func TestReplacements(t *testing.T) {
	type use = mapwatch.ProgramMap
	hash := func(id uint32, name string, key, value int) use {
		return use{ID: id, Name: name, Type: mapwatch.TypeHash, KeyBytes: key, ValueBytes: value}
	}
	for name, test := range map[string]struct {
		pinned string
		used   []use
		want   uint32
	}{
		"reloaded":            {"flows", []use{hash(3, "flows", 4, 8)}, 3},
		"no program":          {"flows", nil, 0},
		"both are used":       {"flows", []use{hash(3, "flows", 4, 8), hash(1, "flows", 4, 8)}, 0},
		"both are replicated": {"flows", []use{hash(2, "flows", 4, 8)}, 0},
		"no names":            {"", []use{hash(3, "", 4, 8)}, 0},
		"another name":        {"flows", []use{hash(3, "bans", 4, 8)}, 0},
		"other sizes":         {"flows", []use{hash(3, "flows", 8, 8), hash(4, "flows", 4, 4)}, 0},
		"another type":        {"flows", []use{{ID: 3, Name: "flows", Type: mapwatch.TypeArray, KeyBytes: 4, ValueBytes: 8}}, 0},
	} {
		replicated := []mapwatch.Shape{{ID: 1, Name: test.pinned, Type: mapwatch.TypeHash, KeyBytes: 4, ValueBytes: 8}, {ID: 2}}
		if got := Replacements(nil, []mapwatch.Program{{Maps: test.used}}, replicated); got[1].ID != test.want {
			t.Errorf("%s: got %v, want map %d", name, got, test.want)
		}
	}
}
