//go:build linux && e2e

package readme

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
)

const root = "../../.."

// blocks returns the README's code blocks of one language.
func blocks(t *testing.T, language string, want int) (texts []string) {
	t.Helper()
	page, err := os.ReadFile(root + "/README.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, found := range regexp.MustCompile("(?ms)^```"+language+"\n(.*?)^```$").FindAllStringSubmatch(string(page), -1) {
		texts = append(texts, found[1])
	}
	if len(texts) != want {
		t.Fatalf("README.md has %d %s blocks, want %d", len(texts), language, want)
	}
	return texts
}

// run returns the output of a command in the repository's root. A process that outlived the command
// would hold the pipe open, so a return also shows that the command has cleaned up.
func run(t *testing.T, name string, args ...string) string {
	t.Helper()
	need.Root(t)
	need.BPF(t)
	command := exec.CommandContext(t.Context(), name, args...)
	command.Dir = root
	out, err := command.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", name, err, out)
	}
	return string(out)
}

// runMake runs a target. The target test-readme has built the program as the user, and root must
// not replace that file.
func runMake(t *testing.T, args ...string) string {
	t.Helper()
	return run(t, "make", append([]string{"--old-file=build"}, args...)...)
}

// wantHooks demands that so many agents start with hooks until t ends, if this run asks for hooks.
// The examples discard their agents' logs, so the guest's bin/mapgossip is a script that keeps a copy.
func wantHooks(t *testing.T, agents int) {
	t.Helper()
	if !agenttest.Hooks() {
		return
	}
	need.Guest(t)
	log := filepath.Join(t.TempDir(), "log")
	script := fmt.Sprintf("#!/usr/bin/env bash\n[ $1 != agent ] || exec 2> >(tee -a %s >&2)\nexec %s \"$@\"\n", log, agenttest.Program(t))
	if err := errors.Join(os.MkdirAll(root+"/bin", 0o755), os.WriteFile(root+"/bin/mapgossip", []byte(script), 0o755)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		text, err := os.ReadFile(log)
		agenttest.WantHooks(t, string(text))
		if got := strings.Count(string(text), `msg="capture by fexit"`); got < agents {
			t.Errorf("%d agents had hooks, want %d: %v\n%s", got, agents, err, text)
		}
	})
}

// stable removes what differs between runs: the columns from LAST SYNC on, and the widths of columns.
func stable(transcript string) string {
	transcript = regexp.MustCompile(` +`).ReplaceAllString(transcript, " ")
	return regexp.MustCompile(`(:7946 \S+) .*`).ReplaceAllString(transcript, "$1")
}

func TestReadmeTranscript(t *testing.T) {
	want := blocks(t, "console", 1)[0]
	wantHooks(t, 4)
	if got := runMake(t, "cluster"); !strings.Contains(stable(got), stable(want)) {
		t.Errorf("make cluster printed\n%s\nbut README.md shows\n%s", got, want)
	}
}

func TestReadmeExample(t *testing.T) {
	wantHooks(t, 2)
	if got := runMake(t, "example"); !strings.Contains(got, "sent 'are you still there?' and got it back") {
		t.Errorf("make example printed\n%s", got)
	}
}

func TestReadmeInstall(t *testing.T) {
	wantHooks(t, 0)
	dir := t.TempDir()
	runMake(t, "install", "DESTDIR="+dir)
	run(t, dir+"/usr/local/bin/mapgossip", "version")
}

func TestReadmeThreeAgents(t *testing.T) {
	wantHooks(t, 3)
	t.Log(run(t, "test/manual/readme/testdata/agents.sh", append([]string{"bin/mapgossip"}, blocks(t, "sh", 3)...)...))
}

// TestReadmeThreeHosts follows the first steps of the guide to which the README sends real hosts,
// with a third host that no seed names. Package blocklist runs the whole guide, but only in the soak.
func TestReadmeThreeHosts(t *testing.T) {
	if _, err := exec.LookPath("xdp-filter"); err != nil {
		need.Skip(t, "needs xdp-filter, of the package xdp-tools")
	}
	guide, err := os.ReadFile(root + "/docs/blocklist.md")
	if err != nil {
		t.Fatal(err)
	}
	args := []string{"bin/mapgossip"}
	for _, pattern := range []string{
		"`(mapgossip keygen .*?)`",
		"(?s)```yaml\n(.*?)```",
		"(?m)^ExecStart=/usr/sbin/(xdp-filter .*)",
		"(?m)^lb-1# (mapgossip put .*)",
	} {
		found := regexp.MustCompile(pattern).FindSubmatch(guide)
		if found == nil {
			t.Fatalf("docs/blocklist.md has nothing like %s", pattern)
		}
		args = append(args, string(found[1]))
	}
	wantHooks(t, 3)
	t.Log(run(t, "test/manual/readme/testdata/steps.sh", args...))
}
