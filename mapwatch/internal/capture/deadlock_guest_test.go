//go:build guest

package capture_test

import (
	"bufio"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/cilium/ebpf/features"
	"github.com/cilium/ebpf/rlimit"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/internal/capture"
	"github.com/mapgossip/mapgossip/test/need"
)

// These environment variables configure TestContainerVictim.
const (
	containerSteps = "MAPGOSSIP_TEST_CONTAINER_STEPS"
	containerMode  = "MAPGOSSIP_TEST_CONTAINER_MODE"
	containerPins  = "MAPGOSSIP_TEST_CONTAINER_PINS"
)

// Each step starts a process as the child of the previous process.
const (
	stepContainer = "C" // The process is PID 1 of a new container with its own /proc.
	stepChild     = "c" // The process stays in its parent's container.
)

// victimCommand returns the command for the first of the steps.
func victimCommand(steps string) *exec.Cmd {
	victim := exec.Command(os.Args[0], "-test.run=^TestContainerVictim$")
	victim.Env = append(os.Environ(), containerSteps+"="+steps)
	victim.Stderr = os.Stderr
	if strings.HasPrefix(steps, stepContainer) {
		victim.SysProcAttr = &unix.SysProcAttr{Cloneflags: unix.CLONE_NEWPID, Unshareflags: unix.CLONE_NEWNS}
	}
	return victim
}

// TestContainerVictim starts the process of the next step. The last process watches a map, prints
// its capture mode, and waits to be killed.
func TestContainerVictim(t *testing.T) {
	steps := os.Getenv(containerSteps)
	if steps == "" {
		return // only for TestKilledContainerEnds
	}
	if os.Getpid() == 1 {
		must(t, unix.Mount("proc", "/proc", "proc", 0, ""))
	}
	if len(steps) > 1 {
		next := victimCommand(steps[1:])
		next.Stdout = os.Stdout
		must(t, next.Run())
		return
	}
	h := openTestHost(t)
	h.Log = slog.New(slog.NewTextHandler(os.Stdout, nil))
	_, opened := newTestMap(t, h, 4, 4, 4)
	options := mapwatch.Options{Mode: mapwatch.Mode(os.Getenv(containerMode)), Pins: os.Getenv(containerPins)}
	w := startTestWatch(t, h, options, opened)
	fmt.Printf("victim: %s %s\n", w.Mode(), w.Reason().Text)
	if options.Mode != mapwatch.ModeAuto {
		return // Killing the container could deadlock the kernel.
	}
	time.Sleep(2 * guestPatience)
}

// runVictim returns what the victim has printed, up to the line with its capture mode.
func runVictim(t *testing.T, victim *exec.Cmd) string {
	t.Helper()
	out, err := victim.StdoutPipe()
	must(t, err)
	must(t, victim.Start())
	var said string
	for lines := bufio.NewScanner(out); lines.Scan(); {
		said += lines.Text() + "\n"
		if strings.HasPrefix(lines.Text(), "victim: ") {
			go func() {
				for lines.Scan() {
				}
			}()
			return said
		}
	}
	t.Fatalf("the victim ended with %v:\n%s", victim.Wait(), said)
	return ""
}

// awaitVictim fails the test unless the victim ends. PID 1 ends only after all other processes of
// its container.
func awaitVictim(t *testing.T, victim *exec.Cmd) {
	t.Helper()
	ended := make(chan error, 1)
	go func() { ended <- victim.Wait() }()
	select {
	case <-ended:
	case <-time.After(guestPatience):
		t.Fatal("the container has not ended: the kernel is deadlocked")
	}
}

// detachCanDeadlock uses other evidence than the code under test: the kernel's symbols instead of
// its BTF.
func detachCanDeadlock(t *testing.T) bool {
	t.Helper()
	symbols, err := os.ReadFile("/proc/kallsyms")
	must(t, err)
	return strings.Contains(string(symbols), " tasks_rcu_exit_srcu\n")
}

// TestKilledContainerEnds checks that ModeAuto scans exactly where hooks could deadlock the kernel,
// as on Debian's Linux 6.1, and that SIGKILL ends each kind of container.
func TestKilledContainerEnds(t *testing.T) {
	need.Guest(t) // A failure leaves the kernel deadlocked.

	must(t, rlimit.RemoveMemlock()) // Before Linux 5.11, need.BPFFS fails without it.
	canDeadlock := detachCanDeadlock(t)
	for _, test := range []struct {
		name, steps     string
		pinned, exposed bool
	}{
		{name: "no container", steps: stepChild},
		{name: "PID 1", steps: stepContainer},
		{name: "PID 1 with pins", steps: stepContainer, pinned: true},
		{name: "child with pins", steps: stepContainer + stepChild, pinned: true, exposed: true},
		{name: "child", steps: stepContainer + stepChild, exposed: true},
		{name: "nested PID 1", steps: stepContainer + stepContainer, exposed: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			victim := victimCommand(test.steps)
			victim.Env = append(victim.Env, containerMode+"="+string(mapwatch.ModeAuto))
			if test.pinned {
				victim.Env = append(victim.Env, containerPins+"="+need.BPFFS(t))
			}
			want := `^victim: fexit `
			if test.exposed && canDeadlock {
				want = `^victim: scan hooks can deadlock .*PID 1.*host's PID namespace`
			}
			said := runVictim(t, victim)
			if !regexp.MustCompile(want).MatchString(said) {
				t.Errorf("the victim said %q, want %q", said, want)
			}
			must(t, victim.Process.Kill())
			awaitVictim(t, victim)
		})
	}
}

// TestScanInContainerDetachesNothing checks that a process which scans to protect the kernel does
// not detach the pinned hooks of an earlier agent either, and that no later watch takes them over.
func TestScanInContainerDetachesNothing(t *testing.T) {
	need.Guest(t)
	must(t, rlimit.RemoveMemlock())
	pins := need.BPFFS(t)
	h := openTestHost(t)
	_, opened := newTestMap(t, h, 4, 4, 4)
	must(t, startTestWatch(t, h, mapwatch.Options{Pins: pins}, opened).Close())

	victim := victimCommand(stepContainer + stepChild)
	victim.Env = append(victim.Env, containerMode+"="+string(mapwatch.ModeScan), containerPins+"="+pins)
	said := runVictim(t, victim)
	awaitVictim(t, victim)

	version, err := features.LinuxVersionCode()
	must(t, err)
	mustStay := detachCanDeadlock(t) && version < capture.FileLinkSince
	links, err := filepath.Glob(filepath.Join(pins, "*", capture.LinkFile("*")))
	must(t, err)
	warned := strings.Contains(said, "pinned hooks stay attached")
	if stay := len(links) > 0; stay != mustStay || warned != mustStay {
		t.Errorf("the hooks stay: %v, want %v: %s", stay, mustStay, said)
	}
	rings, err := filepath.Glob(filepath.Join(pins, "*", capture.MapFile(capture.CaptureMapRing)))
	if err != nil || len(rings) > 0 {
		t.Errorf("a later watch can read outdated records in %v: %v", rings, err)
	}
}

func TestExplicitHooksWarnOfDeadlock(t *testing.T) {
	need.Guest(t)
	victim := victimCommand(stepContainer + stepChild)
	victim.Env = append(victim.Env, containerMode+"="+string(mapwatch.ModeFexit))
	said := runVictim(t, victim)
	awaitVictim(t, victim)
	if !strings.Contains(said, "victim: fexit ") {
		t.Errorf("the victim has no hooks: %s", said)
	}
	warned := strings.Contains(said, `level=WARN msg="hooks can deadlock`)
	if want := detachCanDeadlock(t); warned != want {
		t.Errorf("warned: %v, want %v: %s", warned, want, said)
	}
}
