package test

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip"
)

// read returns the files of the module whose path matches, by their path from its
// root. Folders that begin with a dot are left out.
func read(t *testing.T, match func(path string) bool) map[string]string {
	t.Helper()
	files := make(map[string]string)
	err := fs.WalkDir(os.DirFS(".."), ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			if path != "." && strings.HasPrefix(entry.Name(), ".") {
				return fs.SkipDir
			}
			return err
		}
		if match(path) {
			text, err := os.ReadFile(filepath.Join("..", path))
			files[path] = string(text)
			return err
		}
		return nil
	})
	if err != nil || len(files) == 0 {
		t.Fatalf("found %d files: %v", len(files), err)
	}
	return files
}

// pages returns the texts for users, by path.
func pages(t *testing.T) map[string]string {
	t.Helper()
	return read(t, func(path string) bool {
		return strings.HasSuffix(path, ".md") && !strings.Contains(path, "testdata/")
	})
}

var (
	codeBlock = regexp.MustCompile("(?ms)^ *```.*?^ *```$")
	link      = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	heading   = regexp.MustCompile(`(?m)^#+ +(.+)$`)
	unsaid    = regexp.MustCompile(`[^\p{L}\p{N}_ -]`) // what GitHub leaves out of an anchor
)

// TestLinks: each relative link leads to a file, and with #anchor to a heading in it.
func TestLinks(t *testing.T) {
	texts := pages(t)
	anchors := make(map[string]bool) // PATH#ANCHOR
	for path, text := range texts {
		for _, found := range heading.FindAllStringSubmatch(codeBlock.ReplaceAllString(text, ""), -1) {
			anchor := strings.ReplaceAll(unsaid.ReplaceAllString(strings.ToLower(found[1]), ""), " ", "-")
			anchors[path+"#"+anchor] = true
		}
	}
	for path, text := range texts {
		for _, found := range link.FindAllStringSubmatch(codeBlock.ReplaceAllString(text, ""), -1) {
			if strings.Contains(found[1], "://") {
				continue
			}
			file, anchor, _ := strings.Cut(found[1], "#")
			target := path
			if file != "" {
				target = filepath.Join(filepath.Dir(path), file)
			}
			if _, err := os.Stat(filepath.Join("..", target)); err != nil {
				t.Errorf("%s links to %s: %v", path, found[1], err)
			} else if anchor != "" && !anchors[target+"#"+anchor] {
				t.Errorf("%s links to %s: no heading has this anchor", path, found[1])
			}
		}
	}
}

// TestIndex: the index of the manual links to each page.
func TestIndex(t *testing.T) {
	texts := pages(t)
	linked := map[string]bool{"docs/README.md": true}
	for _, found := range link.FindAllStringSubmatch(texts["docs/README.md"], -1) {
		linked[filepath.Join("docs", found[1])] = true
	}
	for path := range texts {
		if strings.HasPrefix(path, "docs/") && !linked[path] {
			t.Errorf("docs/README.md does not link to %s", path)
		}
	}
}

// TestPages: the README is one page, and the tests and make targets that a page names
// exist.
func TestPages(t *testing.T) {
	texts := pages(t)
	if lines := strings.Count(texts["README.md"], "\n"); lines > 120 {
		t.Errorf("README.md has %d lines, want 120 at most: the rest belongs in docs/", lines)
	}
	var tests strings.Builder
	for _, text := range read(t, func(path string) bool { return strings.HasSuffix(path, "_test.go") }) {
		tests.WriteString(text)
	}
	makefile := makefiles(t)
	name := regexp.MustCompile("`((?:Test|Benchmark)[A-Z]\\w+)`")
	target := regexp.MustCompile("(?:`|(?m:^))make ([a-z][a-z-]*)")
	for path, text := range texts {
		for _, found := range name.FindAllStringSubmatch(text, -1) {
			if !strings.Contains(tests.String(), "\nfunc "+found[1]+"(") {
				t.Errorf("%s names %s, which does not exist", path, found[1])
			}
		}
		for _, found := range target.FindAllStringSubmatch(text, -1) {
			if !strings.Contains(makefile, "\n"+found[1]+":") {
				t.Errorf("%s names 'make %s', which does not exist", path, found[1])
			}
		}
	}
}

// TestNamedPages: each page that a file names exists.
func TestNamedPages(t *testing.T) {
	texts := pages(t)
	named := regexp.MustCompile(`\bdocs/[a-z/-]+\.md`)
	for path, text := range read(t, func(path string) bool { return !strings.HasPrefix(path, "bin/") && !strings.HasPrefix(path, "dist/") }) {
		for _, page := range named.FindAllString(text, -1) {
			if texts[page] == "" {
				t.Errorf("%s names %s, which does not exist", path, page)
			}
		}
	}
}

// TestMakeNamesTests: go test passes if its pattern matches no test, so a renamed test would leave the gate.
func TestMakeNamesTests(t *testing.T) {
	tests := strings.Join(slices.Collect(maps.Values(read(t, func(path string) bool { return strings.HasSuffix(path, "_test.go") }))), "")
	name := regexp.MustCompile(`\b(Test[A-Z]\w*)([$|)]?)`)
	for _, found := range name.FindAllStringSubmatch(makefiles(t), -1) {
		declared := "\nfunc " + found[1]
		if found[2] != "" { // else a prefix will do
			declared += "("
		}
		if !strings.Contains(tests, declared) {
			t.Errorf("a make target names %s, which does not exist", found[1])
		}
	}
}

// makefiles returns the text of the Makefile with what it includes.
func makefiles(t *testing.T) string {
	t.Helper()
	files := read(t, func(path string) bool { return path == "Makefile" || strings.HasSuffix(path, ".mk") })
	return files["Makefile"] + files["test/soak.mk"] + files["test/replay.mk"]
}

// TestArchitecture: the files that docs/contributing/architecture.md names exist, and have what it says is in them.
func TestArchitecture(t *testing.T) {
	named := regexp.MustCompile("`([a-z_/.]+\\.(?:go|c))`(?:: ((?:`[\\w.]+`(?:, )?)+))?").FindAllStringSubmatch(pages(t)["docs/contributing/architecture.md"], -1)
	files := 0
	for _, found := range named {
		room, _, _ := strings.Cut(found[1], "/")
		if _, err := os.Stat(filepath.Join("..", room)); err != nil {
			continue // in the folder of the file before it
		}
		files++
		text, err := os.ReadFile(filepath.Join("..", found[1]))
		if err != nil {
			t.Errorf("docs/contributing/architecture.md names a file that does not exist: %v", err)
			continue
		}
		for _, name := range regexp.MustCompile("(\\w+)`").FindAllStringSubmatch(found[2], -1) {
			if !regexp.MustCompile(`\b` + name[1] + `\b`).Match(text) {
				t.Errorf("docs/contributing/architecture.md says that %s has %s, which is not there", found[1], name[1])
			}
		}
	}
	if files < 50 {
		t.Errorf("docs/contributing/architecture.md names %d files", files)
	}
}

// TestEmbedding: docs/embedding.md has each option of a map.
func TestEmbedding(t *testing.T) {
	page := pages(t)["docs/embedding.md"]
	for _, field := range reflect.VisibleFields(reflect.TypeFor[mapgossip.MapOptions]()) {
		if !strings.Contains(page, "`"+field.Name+"`") {
			t.Errorf("docs/embedding.md lacks the option %s", field.Name)
		}
	}
}
