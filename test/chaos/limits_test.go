package chaos

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/mapgossip/mapgossip/test/need"
)

// limitSchedules is how many schedules a known limit must pass before it counts as fixed. Some fail
// in only one run of thirty.
const limitSchedules = 300

// knownLimit is a transcript in testdata/limits. Its first line names the rule that the story
// breaks, and the cause.
type knownLimit struct {
	path, rule string
	story      chaosStory
}

func knownLimits(t *testing.T) (limits []knownLimit) {
	paths, err := filepath.Glob("testdata/limits/*.txt")
	if err != nil || len(paths) == 0 {
		t.Fatalf("no stories in testdata/limits: %v", err)
	}
	heading := regexp.MustCompile(`^# ([a-z ]+): .+\.\n`)
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		first := heading.FindSubmatch(text)
		if first == nil {
			t.Fatalf(`%s does not say what it shows: begin it with "# RULE: One sentence on the cause."`, path)
		}
		story, err := parseChaosStory(string(text))
		if err != nil {
			t.Fatalf("%s: %v", path, err)
		}
		limits = append(limits, knownLimit{path, string(first[1]), story})
	}
	return limits
}

// isKnownLimit reports whether testdata/limits has this very story, with the rule that it has broken.
func isKnownLimit(t *testing.T, story chaosStory, err error) bool {
	return slices.ContainsFunc(knownLimits(t), func(l knownLimit) bool { return l.rule == ruleOf(err) && l.story.String() == story.String() })
}

// TestKnownLimitsParse lets the gate find a malformed transcript, although only the soak runs these.
func TestKnownLimitsParse(t *testing.T) { knownLimits(t) }

// TestKnownLimits holds that each known limit still breaks its rule, so that the folder and the
// guarantees name no fixed limit.
func TestKnownLimits(t *testing.T) {
	if !exactBuild() {
		need.Soak(t, "limits") // The test needs an edited Go runtime.
	}
	for _, limit := range knownLimits(t) {
		t.Run(filepath.Base(limit.path), func(t *testing.T) {
			t.Parallel()
			for schedule := range uint64(limitSchedules) {
				switch _, err := chaosBubbleUnder(t, limit.story, schedule, false); {
				case err == nil:
				case ruleOf(err) == limit.rule:
					t.Log(replayCommand(limit.story, schedule))
					return
				case !isHarm(err):
					t.Fatalf("the story breaks another rule than %q: %v\n%s", limit.rule, err, replayCommand(limit.story, schedule))
				}
			}
			t.Errorf("%s has begun to pass: none of %d schedules breaks the rule %q. Move it to testdata, and remove the limit from the docs.",
				limit.path, limitSchedules, limit.rule)
		})
	}
}
