package chaos

import (
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/raceproc"
	"github.com/mapgossip/mapgossip/test/seed"
)

// chaosFeatures says what stories may ask for. What is off is a limit that the
// README names.
var chaosFeatures = struct {
	disks      bool // state directories
	collection bool // of tombstones
	timekeeper bool // a member whose clock is beyond the bound does not stamp with it
	remove     bool // members are removed by command
}{
	disks:      true,
	collection: true,
	timekeeper: true,
	remove:     true,
}

// TestMain trades memory for time: a story makes much garbage and keeps a few MB.
// With the argument "replay", the test binary is the program behind make replay.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "replay" {
		os.Exit(replayMain(os.Args[2:]))
	}
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(800)
	}
	m.Run()
}

// TestChaos tells stories of clusters to which everything happens (see
// chaosVerbs) and then ends, and holds the rules of chaosHistory and differ.
//
// MAPGOSSIP_CHAOS=N tells N stories, MAPGOSSIP_CHAOS=M-N those of seeds M to
// N-1; both count from seed.Base, which MAPGOSSIP_SEED sets. MAPGOSSIP_CHAOS_SEED=S
// tells the story of seed S, with its log. Every story that breaks a rule is reported. The first one
// is shortened for a while, and printed as a transcript:
// put it into testdata, where TestChaosTranscripts finds it.
func TestChaos(t *testing.T) { tellSeeds(t, drawChaosStory) }

// TestAutoscaler tells stories of pools whose hosts an autoscaler replaces, and holds the law of
// autoscaler_test.go. It takes the same variables as TestChaos.
func TestAutoscaler(t *testing.T) { tellSeeds(t, drawAutoscaler) }

// TestCrowds holds the rules of TestChaos among more than 32 members that all write. It takes the same variables.
func TestCrowds(t *testing.T) {
	if os.Getenv("MAPGOSSIP_CHAOS")+os.Getenv("MAPGOSSIP_CHAOS_SEED") == "" {
		need.Soak(t, "crowds")
	}
	tellSeeds(t, drawCrowd)
}

// tellSeeds tells the stories that the environment asks for.
func tellSeeds(t *testing.T, draw func(seed uint64) chaosStory) {
	tellSeedsIf(t, draw, func(chaosStory) bool { return true })
}

// tellSeedsIf is tellSeeds for the stories that belong to a test. MAPGOSSIP_CHAOS_SEED tells any story.
func tellSeedsIf(t *testing.T, draw func(seed uint64) chaosStory, belongs func(chaosStory) bool) {
	test := t.Name()
	if text := os.Getenv("MAPGOSSIP_CHAOS_SEED"); text != "" {
		seed, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			t.Fatalf("MAPGOSSIP_CHAOS_SEED=%q: %v", text, err)
		}
		replayChaos(t, draw(seed))
		return
	}
	first, end := chaosSeeds(t)
	first, end = first+seed.Base(), end+seed.Base()
	var next atomic.Uint64
	next.Store(first)
	var failed atomic.Bool
	var ran, harmed atomic.Uint64
	t.Cleanup(func() {
		fmt.Printf("%s: %d stories, %d harmed outside the premises\n", test, ran.Load(), harmed.Load())
		harmLimitOf(test).check(t, harmed.Load(), end-first)
	})
	for range runtime.GOMAXPROCS(0) {
		t.Run("", func(t *testing.T) {
			t.Parallel()
			for seed := next.Add(1) - 1; seed < end; seed = next.Add(1) - 1 {
				story := draw(seed)
				if !belongs(story) {
					continue
				}
				t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
					ran.Add(1)
					switch _, err := chaosBubble(t, story, false); {
					case err == nil:
					case isHarm(err) && !story.withinPremises():
						harmed.Add(1)
						fmt.Printf("%s: %s\n", ruleOf(err), replayCommand(story, chaosSchedule(t)))
					case isKnownLimit(t, story, err):
						fmt.Printf("known limit: %s\n", replayCommand(story, chaosSchedule(t)))
					case failed.Swap(true):
						t.Errorf("seed %d: %v\n%s", seed, err, replayCommand(story, chaosSchedule(t)))
					default:
						reportChaos(t, test, story, err)
					}
				})
			}
		})
	}
}

// chaosSeeds are the seeds to tell: from first to end-1.
func chaosSeeds(t *testing.T) (first, end uint64) {
	text := os.Getenv("MAPGOSSIP_CHAOS")
	if text == "" {
		if os.Getenv("MAPGOSSIP_EXHAUSTIVE") != "" {
			return 0, 200 / raceproc.Slower
		}
		return 0, 6
	}
	from, to, both := strings.Cut(text, "-")
	if !both {
		from, to = "0", from
	}
	first, err := strconv.ParseUint(from, 10, 64)
	end, err2 := strconv.ParseUint(to, 10, 64)
	if err != nil || err2 != nil || end <= first {
		t.Fatalf("MAPGOSSIP_CHAOS=%q: want a number of stories, or FIRST-END", text)
	}
	return first, end
}

// TestChaosTranscripts tells the stories that once went wrong, and those that catch a planted bug.
func TestChaosTranscripts(t *testing.T) {
	need.Long(t)
	for _, name := range chaosTranscripts(t) {
		t.Run(name, func(t *testing.T) {
			story := loadChaosStory(t, name)
			if os.Getenv("MAPGOSSIP_CHAOS_SEED") != "" {
				replayChaos(t, story)
			} else if _, err := chaosBubble(t, story, false); err != nil {
				t.Errorf("%v\n%s", err, chaosAgain(t, story, "1", t.Name()))
			}
		})
	}
}

// chaosTranscripts returns the names of the stories in testdata.
func chaosTranscripts(t *testing.T) []string {
	names, err := fs.Glob(os.DirFS("testdata"), "*.txt")
	if err != nil || len(names) == 0 {
		t.Fatalf("no stories in testdata: %v", err)
	}
	return names
}

// loadChaosStory returns the story of a seed, or of a file in testdata.
func loadChaosStory(t *testing.T, name string) chaosStory {
	if seed, err := strconv.ParseUint(name, 10, 64); err == nil {
		return drawChaosStory(seed)
	}
	text, err := os.ReadFile(filepath.Join("testdata", name))
	if err != nil {
		t.Fatal(err)
	}
	story, err := parseChaosStory(string(text))
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return story
}

// TestChaosTranscript: a story is the same after it was written and read.
func TestChaosTranscript(t *testing.T) {
	for seed := range uint64(50) {
		for _, story := range []chaosStory{drawChaosStory(seed), drawAutoscaler(seed), drawTwin(seed), drawReturns(seed)} {
			again, err := parseChaosStory(story.String())
			if err != nil {
				t.Fatal(err)
			}
			if again.String() != story.String() {
				t.Fatalf("seed %d: read\n%s\nwrote\n%s", seed, again, story)
			}
		}
	}
}

// TestChaosSeedRepeats holds what the package comment promises of a seed.
func TestChaosSeedRepeats(t *testing.T) {
	tell := func(story chaosStory) (lines []string) {
		synctest.Test(t, func(t *testing.T) {
			told := func(format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) }
			if _, err := tellChaos(story, slog.New(slog.DiscardHandler), told); err != nil {
				t.Fatal(err)
			}
		})
		return lines
	}
	for seed := range uint64(50) {
		if first, second := drawChaosStory(seed).String(), drawChaosStory(seed).String(); first != second {
			t.Fatalf("seed %d drew\n%s\nand then\n%s", seed, first, second)
		}
	}
	story, err := parseChaosStory(`
		seed 1
		members 2
		keys 4
		room 20
		scan 2s
		sync 1s
		minAge 1h
		forget 24h
		link 1ms 2ms 0.05 0 0 0s
		capture fexit fexit
		---
		0s burst member=0 ops=9 every_ms=3 first=0 keys=4 dice=1
		1s kill member=1
		2s start member=1
		3s write member=1 key=2`)
	if err != nil {
		t.Fatal(err)
	}
	first := tell(story)
	if second := tell(story); !slices.Equal(first, second) {
		t.Errorf("one seed gave other steps or IDs:\n%q\n%q", first, second)
	}
	story.seed++
	names := make(map[string]bool)
	for _, line := range append(first, tell(story)...) {
		if _, name, ok := strings.Cut(line, " is "); ok {
			names[name] = true
		}
	}
	if len(names) != 6 {
		t.Errorf("three runs of agents with each of two seeds have the names %v, want six", names)
	}
}

// chaosBubble tells one story in virtual time, under the schedule that MAPGOSSIP_SCHEDULE names.
func chaosBubble(t *testing.T, story chaosStory, loud bool) (took time.Duration, err error) {
	return chaosBubbleUnder(t, story, chaosSchedule(t), loud)
}

// chaosBubbleUnder is chaosBubble with a given schedule. In an exact build, the story and the schedule
// decide the run, and only the text of the error is kept. Other builds ignore the schedule.
func chaosBubbleUnder(t *testing.T, story chaosStory, schedule uint64, loud bool) (took time.Duration, err error) {
	if exactBuild() {
		var log io.Writer
		if loud {
			log = t.Output()
		}
		v := mustRunExactly(t, story, schedule, log)
		return v.Took, v.err()
	}
	synctest.Test(t, func(t *testing.T) {
		log, told := slog.New(slog.DiscardHandler), func(string, ...any) {}
		if loud {
			log = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug}))
			told = t.Logf
		}
		took, err = tellChaos(story, log, told)
	})
	return took, err
}

func replayChaos(t *testing.T, story chaosStory) {
	t.Logf("\n%s", story)
	began := time.Now()
	took, err := chaosBubble(t, story, true)
	t.Logf("equal %v after all was well; %v real", took, time.Since(began).Round(time.Millisecond))
	if err != nil {
		t.Error(err)
	}
}

// chaosAgain says how to tell a story again, with its log. An ordinary build needs the seed and the test's pattern for that.
func chaosAgain(t *testing.T, story chaosStory, seed, test string) string {
	replay := replayCommand(story, chaosSchedule(t))
	if exactBuild() {
		return "This command repeats the run:\n" + replay
	}
	return fmt.Sprintf("The steps repeat, but the order of goroutines does not, so the failure may need many runs:\n"+
		"MAPGOSSIP_CHAOS_SEED=%s go test ./test/chaos -run '%s' -count=100 -failfast\n"+
		"Or try schedules until one fails, which then fails each time:\n%s", seed, test, replay)
}

func reportChaos(t *testing.T, test string, story chaosStory, err error) {
	short, how := shortenChaos(t, story, err)
	t.Errorf("seed %d: %v\n%s\nShortened to %d of %d steps:\n\n# %v\n%s",
		story.seed, err, chaosAgain(t, story, fmt.Sprint(story.seed), "^"+test+"$"), len(short.steps), len(story.steps), how, short)
}
