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
	b.Clear(CodeProgramGone, "a")
	want("another map", 1, 2)
	b.Set(ProgramGone("a"))
	want("a return", 2, 3)
	b.Replace(CodeAmbiguousWrites, "a", List{{Evidence: "x"}, {Evidence: "y"}})
	b.Replace(CodeAmbiguousWrites, "a", List{{Evidence: "y"}, {Evidence: "z"}})
	want("a replacement", 4, 6)
	b.ClearMap("a")
	want("the removal of a map", 1, 6)

	later, wantLater := loggedBoard(t)
	later.Adopt(b)
	later.Set(ProgramGone("b"))
	wantLater("an adoption", 1, 0)
}

func TestEventEndsWithItsReleasedField(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, want := loggedBoard(t)
		report := func() status.MapStatus {
			b.Report(Purged("m", "n0", 12))
			b.Report(CounterFell("m", "n0"))
			s := status.MapStatus{Name: "m"}
			b.Fill(&s)
			return s
		}
		if s := report(); s.Purged != 12 || !s.CounterFell {
			t.Errorf("the status has %d and %t", s.Purged, s.CounterFell)
		}
		time.Sleep(eventShown)
		want("an hour", 0, 2)
		if s := report(); s.Purged != 12 || s.CounterFell {
			t.Errorf("within the pause, the status has %d and %t", s.Purged, s.CounterFell)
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

// A finding that a status shows in several fields is listed once, with the agent's code.
func TestEachFactIsShownOnce(t *testing.T) {
	b, _ := loggedBoard(t)
	b.Report(Purged("m", "n0", 12))
	facts := Facts{ClockFault: "the clock is wrong", Readiness: map[string]Severity{"m": NotReady},
		Waits:  List{CodeNotFilled.With(Finding{Map: "other", Evidence: "a text of any form"})},
		Status: status.Status{Node: "n0", Maps: []status.MapStatus{{Name: "m", Error: "broken"}, {Name: "other", Bound: true}}}}
	b.Fill(&facts.Maps[0])
	derived := Of(facts)
	b.Observe(derived)
	s := facts.Status
	_, s.NotReady = derived.Verdict(NotReady)
	_, s.Unhealthy = derived.Verdict(Unhealthy)

	shown := Show(OfStatus(s, time.Time{}, b.List()...))
	var codes []Code
	for _, f := range shown {
		codes = append(codes, f.Code)
	}
	if want := []Code{codeClockDisagrees, CodeNotFilled, codeMapError, CodePurge}; !slices.Equal(codes, want) {
		t.Errorf("got %+v, want the codes %s", shown, want)
	}
	if _, reasons := Fit(s, []string{"other"}, Known(shown)...); !slices.Equal(reasons, []string{"a text of any form"}) {
		t.Errorf("the other map is unfit because of %q", reasons)
	}
}

// The constants, the table of traits and the reference must have the same codes.
func TestReferenceListsAllCodes(t *testing.T) {
	for path, pattern := range map[string]string{
		"code.go":                          `(?m)^\t\w+ +Code = "(.+)"$`,
		"../../docs/reference/findings.md": "(?m)^\\| `([a-z-]+)` \\|",
	} {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		var listed []Code
		for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(string(text), -1) {
			listed = append(listed, Code(match[1]))
		}
		slices.Sort(listed)
		if want := slices.Sorted(maps.Keys(codeTraits)); !slices.Equal(listed, want) {
			t.Errorf("%s has\n%s, want\n%s", path, listed, want)
		}
	}
}

// The audit repeats the conflicts of options, because the released Status.Unshared has them.
func TestPostedFindingThatAuditRepeatsAppearsOnce(t *testing.T) {
	b, want := loggedBoard(t)
	conflict := Finding{Map: "m", Kind: Expiry, Evidence: "map m: counting does not renew an entry"}
	b.Replace(CodeOptionConflict, "", List{conflict})
	s := status.Status{Ready: true, InSync: true, Unshared: []string{conflict.String()}}
	b.Observe(Of(Facts{Status: s, Audited: List{conflict}}))
	want("an audit", 1, 1)
	if advice := Advice(s, time.Time{}, b.List()...); !slices.Equal(advice, s.Unshared) {
		t.Errorf("the advice is %q", advice)
	}
	shown := Show(OfStatus(s, time.Time{}, b.List()...))
	if len(shown) != 1 || shown[0].Code != CodeOptionConflict || shown[0].Map != "m" {
		t.Errorf("the findings are %+v", shown)
	}
}
