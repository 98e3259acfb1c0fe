//go:build linux && e2e

package readme

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/need"
)

// blocks returns the README's code blocks of one language.
func blocks(t *testing.T, language string, want int) (texts []string) {
	t.Helper()
	page, err := os.ReadFile("../../../README.md")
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

// run returns the output of a command in the repository's root. A process that outlived the command would hold the
// pipe open, so a return also shows that the command has cleaned up.
func run(t *testing.T, name string, args ...string) string {
	t.Helper()
	need.Root(t)
	need.BPF(t)
	command := exec.CommandContext(t.Context(), name, args...)
	command.Dir = "../../.."
	out, err := command.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", name, err, out)
	}
	return string(out)
}

// stable removes what differs between runs: the columns from LAST SYNC on, and the widths of columns.
func stable(transcript string) string {
	transcript = regexp.MustCompile(` +`).ReplaceAllString(transcript, " ")
	return regexp.MustCompile(`(:7946 \S+) .*`).ReplaceAllString(transcript, "$1")
}

func TestReadmeTranscript(t *testing.T) {
	want := blocks(t, "console", 1)[0]
	// The target test-readme has built the program as the user. Root must not replace that file.
	if got := run(t, "make", "--old-file=build", "cluster"); !strings.Contains(stable(got), stable(want)) {
		t.Errorf("make cluster printed\n%s\nbut README.md shows\n%s", got, want)
	}
}

func TestReadmeThreeHosts(t *testing.T) {
	if _, err := exec.LookPath("xdp-filter"); err != nil {
		need.Skip(t, "needs xdp-filter, of the package xdp-tools")
	}
	t.Log(run(t, "test/manual/readme/testdata/steps.sh", append([]string{"bin/mapgossip"}, blocks(t, "sh", 3)...)...))
}
