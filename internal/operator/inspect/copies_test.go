package inspect

import (
	"errors"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/node/status"
)

// TestCopiesNameMismatch checks that only a member's own report makes a failed query a mismatch.
func TestCopiesNameMismatch(t *testing.T) {
	failed, synced := errors.New("failed"), time.Unix(1, 0)
	room := map[string]gossip.Room{"bans": {MaxEntries: 1}}
	for name, test := range map[string]struct {
		member gossip.Member
		err    error
		want   string
	}{
		"lacks the key": {gossip.Member{LastSync: synced, Room: room}, nil, ""},
		"silent":        {gossip.Member{LastSync: synced, Room: room}, failed, ""},
		"new":           {gossip.Member{}, failed, ""},
		"no map":        {gossip.Member{LastSync: synced}, failed, status.MismatchMap},
		"hold":          {gossip.Member{LastSync: synced, HeldBack: []string{"bans"}}, failed, status.MismatchHeld},
		"other layout":  {gossip.Member{LastSync: synced, Room: room, OtherLayouts: map[string]string{"bans": "array"}}, nil, status.MismatchLayout},
	} {
		test.member.Node, test.member.State = "b", gossip.StateAlive
		answers := []gossip.Answer[gossip.Copy]{{Node: "b", Err: test.err}}
		got := Lookup{Map: "bans"}.Copies("a", answers, []gossip.Member{test.member})[1]
		wantsError := test.err != nil || test.want != ""
		if got.Mismatch != test.want || (got.Error != "") != wantsError {
			t.Errorf("%s: %+v, want the mismatch %q", name, got, test.want)
		}
	}
}
