// In a build with the overlay of test/cmd/overlay, a story and a schedule seed decide a run exactly.
// Each run needs a process of its own, with one P and without the garbage collector.

package chaos

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/seed"
)

const (
	// exactVariable gives the edited runtime its seed.
	exactVariable = "MAPGOSSIP_EXACT"
	// exactTimeout ends a run that hangs. A story takes seconds.
	exactTimeout = 15 * time.Minute
	// exactMemory is where the collector starts after all, so that a runaway story cannot exhaust
	// the machine.
	exactMemory = "6GiB"
	// verdictFD is the first of exec.Cmd.ExtraFiles.
	verdictFD = 3
)

// exactBuild reports whether this binary was built with the overlay.
func exactBuild() bool { return strings.HasSuffix(runtime.Version(), " X:exact") }

// chaosSchedule returns the schedule seed in MAPGOSSIP_SCHEDULE, or 0.
func chaosSchedule(t *testing.T) uint64 {
	schedule, err := parseSeed("MAPGOSSIP_SCHEDULE", cmp.Or(os.Getenv("MAPGOSSIP_SCHEDULE"), "0"))
	if err != nil {
		t.Fatal(err)
	}
	return schedule
}

func parseSeed(name, text string) (uint64, error) {
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%s=%s is not a seed: use a whole number from 0 to 2^64-1", name, text)
	}
	return n, nil
}

// exactVerdict is what tellChaos returned in the child process.
type exactVerdict struct {
	Took   time.Duration
	Broken string // empty: the story is green
}

func (v exactVerdict) err() error {
	if v.Broken == "" {
		return nil
	}
	return errors.New(v.Broken)
}

// runExactly tells a story in a child process, and copies its log to log, which may be nil.
// An error means that the run gave no verdict, as after a panic.
func runExactly(ctx context.Context, story chaosStory, schedule uint64, log io.Writer) (v exactVerdict, err error) {
	verdicts, childEnd, err := os.Pipe()
	if err != nil {
		return v, err
	}
	defer verdicts.Close()
	ctx, cancel := context.WithTimeout(ctx, exactTimeout)
	defer cancel()
	var stderr bytes.Buffer
	child := exec.CommandContext(ctx, "/proc/self/exe", "-test.run=^TestExactChild$")
	child.Env = append(os.Environ(), fmt.Sprintf("%s=%d/%d", exactVariable, story.seed, schedule),
		"GOMAXPROCS=1", "GOGC=off", "GOMEMLIMIT="+exactMemory, "GODEBUG=", "TZ=UTC")
	child.Stdin, child.Stderr, child.ExtraFiles = strings.NewReader(story.String()), &stderr, []*os.File{childEnd}
	if log != nil {
		// The wrapper forces a blocking pipe. A non-blocking file would let a slow reader reorder
		// the child's goroutines.
		child.Stdout = struct{ io.Writer }{log}
	}
	child.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	child.Cancel = func() error { return child.Process.Signal(syscall.SIGQUIT) } // prints the goroutines
	err = child.Start()
	childEnd.Close()
	if err != nil {
		return v, err
	}
	unread := json.NewDecoder(verdicts).Decode(&v)
	if err := cmp.Or(child.Wait(), unread); err != nil {
		return v, fmt.Errorf("the story ended without a verdict: %w\n%s", cmp.Or(ctx.Err(), err), &stderr)
	}
	return v, nil
}

// mustRunExactly fails the test if the run gives no verdict, so that a crash never counts as an
// expected red story.
func mustRunExactly(t *testing.T, story chaosStory, schedule uint64, log io.Writer) exactVerdict {
	v, err := runExactly(t.Context(), story, schedule, log)
	if err != nil {
		t.Fatalf("%v\n%s", err, replayCommand(story, schedule))
	}
	return v
}

// TestExactChild is the child process of runExactly. It logs even if nobody reads the log, because
// formatting can draw random numbers and so change the run.
func TestExactChild(t *testing.T) {
	if os.Getenv(exactVariable) == "" {
		return
	}
	check := func(err error) {
		if err != nil {
			panic(err) // t.Fatal would write to the log
		}
	}
	text, err := io.ReadAll(os.Stdin)
	check(err)
	story, err := parseChaosStory(string(text))
	check(err)
	var v exactVerdict
	synctest.Test(t, func(*testing.T) {
		log := slog.New(slog.NewTextHandler(os.Stdout, &slog.HandlerOptions{Level: slog.LevelDebug}))
		v.Took, err = tellChaos(story, log, func(format string, args ...any) { fmt.Printf(format+"\n", args...) })
	})
	if err != nil {
		v.Broken = err.Error()
	}
	var memory runtime.MemStats
	if runtime.ReadMemStats(&memory); memory.NumGC > 0 {
		fmt.Printf("This run may not repeat: the garbage collector ran, as it does beyond %s.\n", exactMemory)
	}
	check(json.NewEncoder(os.NewFile(verdictFD, "verdict")).Encode(v))
	os.Exit(0) // keeps PASS out of the log
}

// TestExactRepeats holds that a story and a schedule give the same log twice, and the same verdict
// without a log. Another schedule must give another log. MAPGOSSIP_CHAOS selects the seeds of each
// kind.
func TestExactRepeats(t *testing.T) {
	if !exactBuild() {
		need.Soak(t, "limits") // The test needs an edited Go runtime.
	}
	first, end := chaosSeeds(t)
	schedule := chaosSchedule(t)
	for kind, draw := range storyKinds() {
		for n := first + seed.Base(); n < end+seed.Base(); n++ {
			t.Run(fmt.Sprintf("%s/seed=%d", kind, n), func(t *testing.T) {
				t.Parallel()
				story := draw(n)
				tell := func(schedule uint64) (string, exactVerdict) {
					var log strings.Builder
					v := mustRunExactly(t, story, schedule, &log)
					return log.String(), v
				}
				log, verdict := tell(schedule)
				if again, _ := tell(schedule); again != log {
					t.Errorf("two runs differ at %s\nLook for real time, a printed pointer, or a range over a map of pointers:\n%s",
						firstDifference(log, again), replayCommand(story, schedule))
				}
				if quiet := mustRunExactly(t, story, schedule, nil); quiet != verdict {
					t.Errorf("the verdict is %v with a log, and %v without", verdict, quiet)
				}
				if other, _ := tell(schedule + 1); other == log {
					t.Errorf("schedules %d and %d give the same log", schedule, schedule+1)
				}
			})
		}
	}
}

func firstDifference(a, b string) string {
	for line := 1; ; line++ {
		lineA, restA, more := strings.Cut(a, "\n")
		lineB, restB, _ := strings.Cut(b, "\n")
		if lineA != lineB || !more {
			return fmt.Sprintf("line %d:\n%s\n%s", line, lineA, lineB)
		}
		a, b = restA, restB
	}
}
