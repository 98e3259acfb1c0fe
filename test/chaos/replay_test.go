package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// storyKinds returns the values of STORY in make replay.
func storyKinds() map[string]func(seed uint64) chaosStory {
	return map[string]func(uint64) chaosStory{
		"autoscaler": drawAutoscaler,
		"disks":      drawBadDisks,
		"chaos":      drawChaosStory,
		"neighbours": drawNeighbours,
		"moves":      drawMoves,
		"numbered":   drawNumbered,
		"returns":    drawReturns,
		"twins":      drawTwin,
	}
}

// replayMain prints a story, its log and its verdict. It returns the exit code: 0 for a
// green story, 1 for a red story, and 2 if there is no verdict.
func replayMain(args []string) int {
	fail := func(err error) int {
		fmt.Fprintln(os.Stderr, "replay:", err)
		return 2
	}
	if !exactBuild() {
		return fail(errors.New("this binary has the ordinary Go runtime: use make replay"))
	}
	story, schedule, err := parseReplay(args)
	if err != nil {
		return fail(err)
	}
	fmt.Printf("%s--- schedule %d\n", story, schedule)
	v, err := runExactly(context.Background(), story, schedule, os.Stdout)
	if err != nil {
		return fail(err)
	}
	if v.Broken != "" {
		fmt.Println("FAIL:", v.Broken)
		return 1
	}
	fmt.Println("PASS")
	return 0
}

// parseReplay returns the run that the variables of make replay name. Each argument is NAME=VALUE.
func parseReplay(args []string) (story chaosStory, schedule uint64, err error) {
	vars := make(map[string]string)
	for _, arg := range args {
		name, value, _ := strings.Cut(arg, "=")
		vars[name] = value
	}
	if schedule, err = parseSeed("SCHEDULE", cmp.Or(vars["SCHEDULE"], "0")); err != nil {
		return story, 0, err
	}
	kinds := strings.Join(slices.Sorted(maps.Keys(storyKinds())), "|")
	draw := storyKinds()[cmp.Or(vars["STORY"], "chaos")]
	switch {
	case vars["FILE"] != "" && vars["SEED"]+vars["STORY"] == "":
		story, err = readTranscript(vars["FILE"])
		return story, schedule, err
	case vars["FILE"] != "" || vars["SEED"] == "":
		return story, 0, fmt.Errorf("name one story: either SEED=N [STORY=%s] or FILE=TRANSCRIPT", kinds)
	case draw == nil:
		return story, 0, fmt.Errorf("STORY=%s is not a kind of story: use %s", vars["STORY"], kinds)
	}
	seed, err := parseSeed("SEED", vars["SEED"])
	if err != nil {
		return story, 0, err
	}
	return draw(seed), schedule, nil
}

func readTranscript(path string) (chaosStory, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return chaosStory{}, err
	}
	story, err := parseChaosStory(string(text))
	if err != nil {
		return story, fmt.Errorf("%s is not a transcript: %w", path, err)
	}
	return story, nil
}

// replayCommand returns the shell command that replays a run. If the story is neither that of
// a seed nor a file below testdata, the command includes its transcript.
func replayCommand(story chaosStory, schedule uint64) string {
	text, kinds := story.String(), storyKinds()
	for _, kind := range slices.Sorted(maps.Keys(kinds)) {
		if kinds[kind](story.seed).String() == text {
			return fmt.Sprintf("make replay STORY=%s SEED=%d SCHEDULE=%d", kind, story.seed, schedule)
		}
	}
	command := fmt.Sprintf("echo '\n%s' | make replay FILE=/dev/stdin SCHEDULE=%d", text, schedule)
	_ = filepath.WalkDir("testdata", func(path string, _ fs.DirEntry, _ error) error {
		if stored, err := readTranscript(path); err == nil && stored.String() == text {
			command = fmt.Sprintf("make replay FILE=test/chaos/%s SCHEDULE=%d", path, schedule)
			return fs.SkipAll
		}
		return nil
	})
	return command
}

// TestTranscriptsAreComplete holds that a transcript has every field of its story, because an exact
// run gets only the transcript.
func TestTranscriptsAreComplete(t *testing.T) {
	for kind, draw := range storyKinds() {
		for seed := range uint64(100) {
			story := draw(seed)
			if read, err := parseChaosStory(story.String()); err != nil || !reflect.DeepEqual(read, story) {
				t.Fatalf("%s, seed %d: %v\nwrote %#v\nread  %#v", kind, seed, err, story, read)
			}
		}
	}
}

// TestReplayCommand holds that the printed command names the same run.
func TestReplayCommand(t *testing.T) {
	stories := []chaosStory{loadChaosStory(t, chaosTranscripts(t)[0])}
	for _, draw := range storyKinds() {
		stories = append(stories, draw(7))
	}
	for _, want := range stories {
		command := replayCommand(want, 3)
		story, schedule, err := parseReplay(strings.Fields(strings.Replace(command, "test/chaos/", "", 1))[2:])
		if err != nil || schedule != 3 || story.String() != want.String() {
			t.Errorf("%s names another run: %v", command, err)
		}
	}
}

func TestReplayRejects(t *testing.T) {
	for args, want := range map[string]string{
		"":                   "name one story",
		"SEED=1 FILE=x":      "name one story",
		"SEED=x":             "SEED=x is not a seed",
		"SEED=1 SCHEDULE=-1": "SCHEDULE=-1 is not a seed",
		"SEED=1 STORY=x":     "not a kind of story",
		"FILE=missing":       "no such file",
		"FILE=doc.go":        "not a transcript: line 1",
	} {
		if _, _, err := parseReplay(strings.Fields(args)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", args, err, want)
		}
	}
}
