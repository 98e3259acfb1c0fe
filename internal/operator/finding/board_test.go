package finding

import (
	"log/slog"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/node/status"
	_ "github.com/mapgossip/mapgossip/test/raceproc"
)

// loggedBoard returns a Board, and a check of how many findings it has, and how many it has logged.
func loggedBoard(t *testing.T) (*Board, func(step string, shown, logged int)) {
	var log strings.Builder
	b := NewBoard(slog.New(slog.NewTextHandler(&log, nil)))
	return b, func(step string, shown, logged int) {
		t.Helper()
		if len(b.List()) != shown || strings.Count(log.String(), " code=") != logged {
			t.Errorf("after %s, want %d shown and %d logged; the board has %q, and the log:\n%s", step, shown, logged, b.List().Lines(), &log)
		}
	}
}

func TestConditionIsLoggedWhenItBegins(t *testing.T) {
	b, want := loggedBoard(t)
	b.Set(ProgramGone("a"))
	b.Set(ProgramGone("a"))
	want("a repetition", 1, 1)
	b.Set(ProgramGone("b"))
	b.Clear(status.CodeProgramGone, "a")
	want("another map", 1, 2)
	b.Set(ProgramGone("a"))
	want("a return", 2, 3)
	b.Replace(status.CodeAmbiguousWrites, "a", status.Findings{{Evidence: "x"}, {Evidence: "y"}})
	b.Replace(status.CodeAmbiguousWrites, "a", status.Findings{{Evidence: "y"}, {Evidence: "z"}})
	want("a replacement", 4, 6)
	b.ClearMap("a")
	want("the removal of a map", 1, 6)
}

func TestEventEndsAfterAnHour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, want := loggedBoard(t)
		report := func() {
			b.Report(Purged("m", []string{"n0"}, 12, 20, time.Now(), true))
			b.Report(CounterFell("m", "n0"))
		}
		report()
		want("two events", 2, 2)
		time.Sleep(eventShown)
		want("an hour", 0, 2)
		report()
		if list := b.OfMap("m"); len(list) != 1 || list[0].Code != status.CodePurge {
			t.Errorf("within the pause of a counter, the map has %q", list.Lines())
		}
		time.Sleep(24 * time.Hour)
		report()
		want("a day", 2, 5)
	})
}

func TestFlappingFindingIsLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, want := loggedBoard(t)
		full := Of(Facts{Status: status.Status{Maps: []status.MapStatus{{Name: "m", Type: "hash", Bound: true, Entries: 8, MaxEntries: 8}}}})
		for range 3 {
			b.Observe(full)
			b.Observe(nil)
		}
		want("flaps", 0, 1)
		time.Sleep(flapPause)
		b.Observe(nil)
		b.Observe(full)
		want("a pause", 0, 2)
	})
}

// The constants, the table of traits and the reference must have the same codes.
func TestReferenceListsAllCodes(t *testing.T) {
	for path, pattern := range map[string]string{
		"../../../node/status/code.go":        `(?m)^\t\w+ +Code = "(.+)"$`,
		"../../../docs/reference/findings.md": "(?m)^\\| `([a-z-]+)` \\|",
	} {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		var listed []status.Code
		for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(string(text), -1) {
			listed = append(listed, status.Code(match[1]))
		}
		slices.Sort(listed)
		if want := slices.Sorted(maps.Keys(codeTraits)); !slices.Equal(listed, want) {
			t.Errorf("%s has\n%s, want\n%s", path, listed, want)
		}
	}
}

func TestStatusDoesNotLogPostedFindingsAgain(t *testing.T) {
	b, want := loggedBoard(t)
	b.Replace(status.CodeOptionConflict, "", status.Findings{{Map: "m", Evidence: "map m: counting does not renew an entry"}})
	b.Set(ProgramGone("m"))
	b.Observe(Judge(Facts{Posted: b.List()}).Findings)
	want("a status", 2, 2)
}
