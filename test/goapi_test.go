package test

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/need"
)

// TestReleasedPrograms compiles, in a module of their own, the Go programs that the last release
// shows in its pages and examples, and runs the examples of go doc. It does the same with today's.
func TestReleasedPrograms(t *testing.T) {
	today := read(t, func(string) bool { return true })
	t.Run("released", func(t *testing.T) {
		commit := strings.TrimSpace(today["test/upgrade/previous"])
		buildPrograms(t, today, programsOf(t, tree(t, commit)))
	})
	t.Run("today", func(t *testing.T) { buildPrograms(t, today, programsOf(t, today)) })
}

// programsOf returns the files of the programs that the files of a commit show, by path.
func programsOf(t *testing.T, files map[string]string) map[string]string {
	t.Helper()
	programs := make(map[string]string)
	goBlock := regexp.MustCompile("(?ms)^```go\n(.*?)^```$")
	for name, text := range files {
		switch {
		case path.Base(name) == "example_test.go":
			programs["of/"+name] = text
		case path.Ext(name) == ".md":
			for i, block := range goBlock.FindAllStringSubmatch(text, -1) {
				programs[fmt.Sprintf("of/%s/%d/main.go", name, i)] = program(block[1])
			}
		case path.Dir(name) == "examples/quota":
			programs["of/"+name] = text
		}
	}
	for _, name := range []string{"example_test.go", "docs/embedding.md/0/main.go", "examples/quota/main.go"} {
		if programs["of/"+name] == "" {
			t.Fatalf("found no program %s", name)
		}
	}
	return programs
}

// buildPrograms vets and tests the programs against this source tree, whose files are today.
func buildPrograms(t *testing.T, today, programs map[string]string) {
	t.Helper()
	root, err := filepath.Abs("..")
	if err != nil {
		t.Fatal(err)
	}
	programs["go.mod"] = regexp.MustCompile(`(?m)^module .*`).ReplaceAllLiteralString(today["go.mod"], "module program") +
		"\nrequire " + module + " v0.0.0\nreplace " + module + " => " + root + "\n"
	programs["go.sum"] = today["go.sum"]
	dir := t.TempDir()
	for name, text := range programs {
		name = filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	for _, verb := range []string{"vet", "test"} {
		command := exec.Command("go", verb, "./...")
		command.Dir = dir
		if out, err := command.CombinedOutput(); err != nil {
			t.Errorf("go %s: %v\n%s", verb, err, out)
		}
	}
}

// program makes a program of a code block that is the middle of one.
func program(block string) string {
	if strings.HasPrefix(block, "package ") {
		return block
	}
	var b strings.Builder
	b.WriteString("package main\n")
	for _, path := range []string{"errors", "fmt", "log", "time", module + "/api", module + "/node", "github.com/prometheus/client_golang/prometheus"} {
		if strings.Contains(block, filepath.Base(path)+".") {
			fmt.Fprintf(&b, "import %q\n", path)
		}
	}
	fmt.Fprintf(&b, "import \"context\"\nimport %q\nfunc main() { run(context.Background(), nil) }\nfunc run(ctx context.Context, n *mapgossip.Node) {\n%s}\n", module, block)
	return b.String()
}

// tree returns the files of a commit, by path.
func tree(t testing.TB, commit string) map[string]string {
	t.Helper()
	need.Commit(t, commit)
	archive := exec.Command("git", "archive", "--format=tar", commit)
	archive.Dir = ".."
	out, err := archive.Output()
	if err != nil {
		t.Fatalf("git archive %s: %v", commit, err)
	}
	files := make(map[string]string)
	for r := tar.NewReader(bytes.NewReader(out)); ; {
		header, err := r.Next()
		if errors.Is(err, io.EOF) {
			return files
		}
		text, err2 := io.ReadAll(r)
		if err = errors.Join(err, err2); err != nil {
			t.Fatalf("git archive %s: %v", commit, err)
		}
		if header.Typeflag == tar.TypeReg {
			files[header.Name] = string(text)
		}
	}
}

// offered are the packages that docs/embedding.md offers to programs.
var offered = []string{".", "node", "node/option", "node/status", "api", "mapwatch/fake", "state/fakefs"}

// notForPrograms matches the files of packages that other modules cannot import, or have no use for.
var notForPrograms = regexp.MustCompile(`^(test|cmd|deploy|examples)/|(^|/)(internal|testdata)/`)

// TestNoOffer: each package that other programs cannot rely on says so.
func TestNoOffer(t *testing.T) {
	said := make(map[string]bool)
	for file, text := range read(t, func(file string) bool {
		return strings.HasSuffix(file, ".go") && !strings.HasSuffix(file, "_test.go") && !notForPrograms.MatchString(file)
	}) {
		said[path.Dir(file)] = said[path.Dir(file)] || strings.Contains(text, "\n// Programs outside this module can rely only on what docs/embedding.md offers.")
	}
	for dir, said := range said {
		if isOffer := slices.Contains(offered, dir); said == isOffer {
			t.Errorf("package %s is offered: %t, says that it is not: %t", dir, isOffer, said)
		}
	}
}
