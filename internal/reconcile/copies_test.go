package reconcile

import (
	"fmt"
	"os"
	"testing"

	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/raceproc"
)

// TestExploreCopies is TestExplore for a key with two copies, with and without a fallback map. By default, it explores one in
// 20 of the scenarios with two writes (see story). The environment can select more or all of them, and some with three writes.
func TestExploreCopies(t *testing.T) {
	need.Long(t)
	gone := Content{}
	var whole, all []story
	for _, apart := range []bool{false, true} {
		for _, base := range []bool{false, true} {
			for lost := -1; lost < 3; lost++ {
				for _, remote := range []string{"old", "now", "ahead"} {
					for _, kind := range []string{"values", "local delete", "remote delete", "refusal", "fields", "repeat"} {
						s := story{lost: lost, base: base, scans: 1, copies: true, options: Options{Copies: true, Apart: apart},
							writes:  []Content{value("w0"), value("w1"), value("w2")},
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
							s.writes = []Content{value("ax"), value("ay"), value("bx")}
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
	if os.Getenv(explored) != "" {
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
