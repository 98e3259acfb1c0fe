package reconcile

import (
	"testing"

	"github.com/mapgossip/mapgossip/crdt"
)

func TestRestoreSkipsObsoleteTombstones(t *testing.T) {
	for name, c := range map[string]struct {
		same     bool
		floor    int64
		member   string
		standing Standing
		slots    crdt.Slot
	}{
		"obsolete":           {true, 5, "other", Standing{}, 0},
		"above the floor":    {true, 4, "other", Standing{}, 1},
		"another kernel map": {false, 5, "other", Standing{}, 1},
		"refused":            {true, 5, "other", Standing{Waiting: true}, 1},
		"being written":      {true, 5, "other", Standing{Older: []Content{{Present: true}}}, 1},
		"a drop":             {true, 5, dropMember, Standing{}, 1},
	} {
		m := benchMap()
		m.BeginRestore(c.same, c.floor)
		e := crdt.Entry{Key: make([]byte, benchKey), Deleted: true, Version: crdt.Version{Time: crdt.Timestamp{Wall: 5}, Member: c.member}}
		if err := m.Restore(e, c.standing); err != nil || m.Store.Slots() != c.slots {
			t.Errorf("%s: %d slots, want %d; error %v", name, m.Store.Slots(), c.slots, err)
		}
	}
}
