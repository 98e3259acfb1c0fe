package main

import (
	"os/exec"
	"strings"
	"testing"
)

// TestProgressPrecedesStep uses a commit that does not compile: the line of the failed step must be
// the last one.
func TestProgressPrecedesStep(t *testing.T) {
	repository := t.TempDir()
	for _, args := range [][]string{{"init"}, {"commit", "--allow-empty", "--no-gpg-sign", "--message", "empty"}} {
		git := exec.Command("git", append([]string{"-C", repository, "-c", "user.name=test", "-c", "user.email=test@example.com"}, args...)...)
		if out, err := git.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	var progress strings.Builder
	err := release(repository, "HEAD", t.TempDir(), &progress)
	if want := "release: checking out HEAD\nrelease: compiling for amd64\n"; err == nil || progress.String() != want {
		t.Errorf("progress is %q and the error is %v, want %q and an error", &progress, err, want)
	}
}
