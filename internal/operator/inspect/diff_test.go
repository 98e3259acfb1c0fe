package inspect

import (
	"testing"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/test/maptest"
)

// A tombstone is no difference if one member has already forgotten all deletes of that time.
func TestDiffLeavesForgottenTombstonesOut(t *testing.T) {
	here := policy.Copy{Entry: crdt.Entry{Key: number(1), Deleted: true, Version: crdt.Version{Time: crdt.Timestamp{Wall: 50}, Member: "a"}}}
	live := policy.Copy{Entry: crdt.Entry{Key: number(1), Value: number(2), Version: crdt.Version{Time: crdt.Timestamp{Wall: 40}, Member: "a"}}}
	m := Map{State: maptest.New(policy.Options{})}
	for _, test := range []struct {
		floor       int64
		here, there *policy.Copy
		told        bool
	}{
		{60, &here, nil, false}, {60, nil, &here, false}, {50, &here, nil, false}, {49, &here, nil, true},
		{60, &here, &live, true}, {60, nil, &live, true},
	} {
		d := diff{floor: test.floor}
		if d.add(m, test.here, test.there); (len(d.found) > 0) != test.told {
			t.Errorf("%+v: %d told", test, len(d.found))
		}
	}
}
