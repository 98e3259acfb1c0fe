package engine_test

import (
	"fmt"
	"os"
	"testing"

	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/test/maptest"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/raceproc"
)

// TestExploreRoomyLRU checks that an LRU map with few elements obeys the laws of a hash map. In particular, a delete whose
// record is lost still counts as a delete.
func TestExploreRoomyLRU(t *testing.T) {
	gone := engine.Content{}
	states, told, every := 0, 0, 7*raceproc.Slower
	if os.Getenv(maptest.Explored) != "" {
		every = 1
	}
	for i, writes := range [][]engine.Content{{gone}, {value("w0"), gone}, {gone, value("w1")}, {gone, gone}} {
		for lost := -1; lost < len(writes); lost++ {
			for _, remotes := range [][]remoteWrite{nil, {{value("r0"), "old"}}, {{value("r0"), "now"}}, {{value("r0"), "ahead"}}} {
				if told++; told%every != 0 {
					continue
				}
				s := story{writes: writes, lost: lost, remotes: remotes, base: true, scans: 1, roomy: true}
				n, err := explore(&s)
				if err != nil {
					t.Errorf("writes %d lost %d remotes %v: %v", i, lost, remotes, err)
				}
				states += n
			}
		}
	}
	t.Logf("%d states", states)
}

// TestExploreTakeover tries the interleavings of records, lookups and scans for one key of a map on standby, also during the
// takeover. In none of them may a removal by a program or by the kernel count as a delete. By default it runs a sample of the
// scenarios, more with MAPGOSSIP_EXHAUSTIVE, and all with MAPGOSSIP_EXPLORE.
func TestExploreTakeover(t *testing.T) {
	need.Long(t)
	gone := engine.Content{}
	var all []story
	for i, writes := range [][]engine.Content{{gone}, {gone, gone}, {gone, value("w1")}, {value("w0"), gone}} {
		for j, remotes := range [][]remoteWrite{nil, {{value("r0"), "old"}}, {{value("r0"), "now"}}, {{value("r0"), "ahead"}}, {{gone, "now"}}} {
			for lost := -1; lost < len(writes); lost++ {
				for _, touched := range []bool{false, true} {
					all = append(all, story{name: fmt.Sprintf("writes %d remotes %d lost %d touched %t", i, j, lost, touched),
						writes: writes, remotes: remotes, lost: lost, touched: touched, base: true, scans: 1, standby: true})
				}
			}
		}
	}
	every := 17 * raceproc.Slower
	if os.Getenv("MAPGOSSIP_EXHAUSTIVE") != "" {
		every = 4
	}
	if os.Getenv(maptest.Explored) != "" {
		every = 1
	}
	states := 0
	for i := 0; i < len(all); i += every {
		n, err := explore(&all[i])
		if err != nil {
			t.Errorf("%s: %v", all[i].name, err)
		}
		states += n
	}
	t.Logf("%d states", states)
}

// TestExploreCopies is TestExplore for a key with two copies, with and without a fallback map. By default, it explores one in
// 20 of the scenarios with two writes (see story). The environment can select more or all of them, and some with three writes.
func TestExploreCopies(t *testing.T) {
	need.Long(t)
	gone := engine.Content{}
	var whole, all []story
	for _, apart := range []bool{false, true} {
		for _, base := range []bool{false, true} {
			for lost := -1; lost < 3; lost++ {
				for _, remote := range []string{"old", "now", "ahead"} {
					for _, kind := range []string{"values", "local delete", "remote delete", "refusal", "fields", "repeat"} {
						s := story{lost: lost, base: base, scans: 1, copies: true, options: policy.Options{Copies: true, Apart: apart},
							writes:  []engine.Content{value("w0"), value("w1"), value("w2")},
							remotes: []remoteWrite{{value("r0"), remote}}}
						if kind == "local delete" && lost == 1 {
							continue // Without a record, the remaining copy hides the delete.
						}
						switch kind {
						case "local delete":
							s.writes[1] = gone
						case "remote delete":
							s.remotes[0].Content = gone
						case "refusal":
							s.refusal = true
						case "fields":
							s.writes = []engine.Content{value("ax"), value("ay"), value("bx")}
							s.remotes[0].Content, s.fields = value("rx"), true
						case "repeat": // A program writes the same value as the remote entry.
							s.writes[2] = value("r0")
						}
						s.name = fmt.Sprintf("apart %t base %t lost %d remote %s %s", apart, base, lost, remote, kind)
						if whole = append(whole, s); lost < 2 {
							s.writes = s.writes[:2]
							if kind == "repeat" {
								s.writes[1] = value("r0")
							}
							s.name += ", two writes"
							all = append(all, s)
						}
					}
				}
			}
		}
	}
	every := 20 * raceproc.Slower
	if os.Getenv("MAPGOSSIP_EXHAUSTIVE") != "" {
		every = 4
	}
	if os.Getenv(maptest.Explored) != "" {
		every = 1
		for i := 0; i < len(whole); i += 11 {
			all = append(all, whole[i])
		}
	}
	states, told := 0, 0
	for i := 0; i < len(all); i += every {
		n, err := explore(&all[i])
		if err != nil {
			t.Errorf("%s: %v", all[i].name, err)
		}
		states += n
		told++
	}
	t.Logf("%d of %d stories, %d states", told, len(all), states)
}
