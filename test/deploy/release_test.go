//go:build host || reproducible

package deploy

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/mapgossip/mapgossip/test/lab"
)

// release makes the release of the last commit of a repository, as 'make
// release' does.
func release(t *testing.T, repository, target string, env ...string) {
	t.Helper()
	releaseCommit(t, repository, "HEAD", target, env...)
}

func releaseCommit(t *testing.T, repository, commit, target string, env ...string) {
	t.Helper()
	program := filepath.Join(t.TempDir(), "release")
	if err := lab.BuildIn(t.Context(), filepath.Join(root, "deploy/release"), program, "."); err != nil {
		t.Fatal(err)
	}
	repository, err := filepath.Abs(repository)
	if err != nil {
		t.Fatal(err)
	}
	command := exec.Command(program, repository, commit, target)
	command.Dir = filepath.Join(root, "deploy/release")
	command.Env = append(os.Environ(), env...)
	if out, err := command.CombinedOutput(); err != nil {
		t.Fatalf("make a release: %v\n%s", err, out)
	}
}
