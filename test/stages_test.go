package test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestSoakGoesOn: a stage that has passed is skipped, but only on the same commit without changes.
func TestSoakGoesOn(t *testing.T) {
	stages, err := filepath.Abs("../.ci/stages")
	if err != nil {
		t.Fatal(err)
	}
	clone, outside := t.TempDir(), t.TempDir()
	ran := filepath.Join(outside, "ran")
	shell := func(line string) {
		t.Helper()
		c := exec.Command("bash", "-ec", line)
		c.Dir = clone
		c.Env = []string{"PATH=" + os.Getenv("PATH"), "RECORD=" + filepath.Join(outside, "cache", "record"), "STAGES=" + stages, "RAN=" + ran}
		if out, err := c.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", line, err, out)
		}
	}
	const commit = "git add .; git -c user.name=test -c user.email=test@example.org commit -qm next"
	shell(`git init -q; printf 'good bad:\n\t@printf "$@ " >>$$RAN; test $@ = good\n' >Makefile; ` + commit)
	for _, step := range []struct{ before, want string }{
		{"true", "good bad "},
		{"true", "bad "},
		{"touch change", "good bad "},
		{"true", "good bad "},
		{commit, "good bad "},
		{"true", "bad "},
	} {
		shell(step.before + `; : >"$RAN"; ! "$STAGES" -k good bad`)
		if got, err := os.ReadFile(ran); err != nil || string(got) != step.want {
			t.Errorf("after %q, these stages ran: %q, %v; want %q", step.before, got, err, step.want)
		}
	}
}

// TestStagesRunTogether: the targets on both sides of a plus run at the same time, and one that fails ends the run.
func TestStagesRunTogether(t *testing.T) {
	stages, err := filepath.Abs("../.ci/stages")
	if err != nil {
		t.Fatal(err)
	}
	// Neither end of a named pipe opens without the other.
	const makefile = "pipe:\n\t@mkfifo pipe\nwrites:\n\t@timeout 300 sh -c 'echo hello >pipe'\nreads:\n\t@timeout 300 cat pipe; false\nlater:\n"
	c := exec.Command(stages, "pipe", "writes", "+", "reads", "later")
	c.Dir = t.TempDir()
	c.Env = []string{"PATH=" + os.Getenv("PATH")}
	if err := os.WriteFile(filepath.Join(c.Dir, "Makefile"), []byte(makefile), 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := c.CombinedOutput()
	if err == nil || strings.Contains(string(out), "later") {
		t.Errorf("the run went on after a failure: %v\n%s", err, out)
	}
	for _, want := range []string{`(?m)^== reads\nhello$`, `(?m)^writes .* passed$`, `(?m)^reads .* FAILED$`} {
		if !regexp.MustCompile(want).Match(out) {
			t.Errorf("the output lacks %s:\n%s", want, out)
		}
	}
}
