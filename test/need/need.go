// Package need lets tests say what they need from the machine. If it is
// missing, the test is skipped with the reason. If the environment variable
// MAPGOSSIP_NO_SKIP is 1, the test fails instead.
//
// Only "not permitted" and "not supported" count as missing. Any other error of
// the kernel is a fault and fails the test.
//
// go test prints skipped tests only with -v. So if MAPGOSSIP_SKIPPED names a file,
// each skipped test appends a line with its name, a tab and its reason. 'make test'
// counts the reasons, and the gate runs the named tests in its next stage.
package need

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// Skip ends the test for that reason. Details follow the reason after a colon.
func Skip(t testing.TB, reason string) {
	t.Helper()
	if os.Getenv("MAPGOSSIP_NO_SKIP") == "1" {
		t.Fatalf("this machine lacks something, and MAPGOSSIP_NO_SKIP=1 forbids to skip: %s", reason)
	}
	skip(t, reason)
}

// skip records the test and the reason without its details, and skips the test.
func skip(t testing.TB, reason string) {
	t.Helper()
	if path := os.Getenv("MAPGOSSIP_SKIPPED"); path != "" {
		file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
		if err == nil {
			line, _, _ := strings.Cut(reason, ": ")
			_, err = fmt.Fprintf(file, "%s\t%s\n", t.Name(), line)
			err = errors.Join(err, file.Close())
		}
		if err != nil {
			t.Fatalf("record the skipped test: %v", err)
		}
	}
	t.Skip(reason)
}

// Long marks a test that takes more than about half a second of CPU time, or that waits for
// many seconds. The flag -short skips the test, whatever MAPGOSSIP_NO_SKIP says.
func Long(t testing.TB) {
	t.Helper()
	if testing.Short() {
		skip(t, "takes long")
	}
}

// Soak skips a test that only one part of the soak can run, whatever MAPGOSSIP_NO_SKIP says.
func Soak(t testing.TB, part string) {
	t.Helper()
	skip(t, "belongs to 'make soak': PARTS="+part)
}

// Programs needs each of these programs on the PATH.
func Programs(t testing.TB, names ...string) {
	t.Helper()
	for _, name := range names {
		if _, err := exec.LookPath(name); err != nil {
			Skip(t, "needs the program "+name)
		}
	}
}

// Commit needs the git history back to a commit.
func Commit(t testing.TB, commit string) {
	t.Helper()
	if out, err := exec.Command("git", "cat-file", "-e", commit+"^{commit}").CombinedOutput(); err != nil {
		Skip(t, fmt.Sprintf("needs the git history, which 'git fetch --unshallow' completes: commit %s: %v %s", commit, err, out))
	}
}

// missing reports whether an error means that this machine does not offer
// something.
func missing(err error) bool {
	return errors.Is(err, os.ErrPermission) || errors.Is(err, errors.ErrUnsupported)
}
