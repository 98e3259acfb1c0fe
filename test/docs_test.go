package test

import (
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip"
	"github.com/mapgossip/mapgossip/test/upgrade"
)

var update = flag.Bool("update", false, "write docs/reference.md")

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

// TestNamedPages: each page that today's files name exists. So does each page that a release
// names outside its Go comments, because its messages still send users there.
func TestNamedPages(t *testing.T) {
	texts := pages(t)
	named := regexp.MustCompile(`\bdocs/[a-z/-]+\.md`)
	check := func(version, path, text string) {
		for _, page := range named.FindAllString(text, -1) {
			if texts[page] == "" {
				t.Errorf("%s of %s names %s, which does not exist", path, version, page)
			}
		}
	}
	for path, text := range read(t, func(path string) bool { return !strings.HasPrefix(path, "bin/") && !strings.HasPrefix(path, "dist/") }) {
		check("today", path, text)
	}
	comment := regexp.MustCompile(`(?m)^\s*//.*| // .*`)
	for _, commit := range upgrade.Releases() {
		for path, text := range tree(t, commit) {
			if filepath.Ext(path) != ".md" && !strings.HasPrefix(path, "test/") {
				check(commit, path, comment.ReplaceAllString(text, ""))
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

// TestTroubleshooting: the program prints each message in the first column of the
// tables; … stands for what differs.
func TestTroubleshooting(t *testing.T) {
	var source strings.Builder
	for _, text := range read(t, func(path string) bool { return strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go") }) {
		source.WriteString(text)
	}
	said := regexp.MustCompile(`" \+\s+"`).ReplaceAllString(source.String(), "") // a text may go over several lines
	rows := regexp.MustCompile("(?m)^\\| `([^`]+)`").FindAllStringSubmatch(pages(t)["docs/troubleshooting.md"], -1)
	if len(rows) < 20 {
		t.Fatalf("docs/troubleshooting.md has %d messages", len(rows))
	}
	for _, row := range rows {
		for part := range strings.SplitSeq(row[1], "…") {
			if !strings.Contains(said, strings.TrimSpace(part)) {
				t.Errorf("docs/troubleshooting.md has the message %q, but no program prints %q", row[1], part)
			}
		}
	}
}

// TestReference: docs/reference.md is what the program, its golden files and the
// alert rules say.
func TestReference(t *testing.T) {
	const page = "../docs/reference.md"
	want := reference(t)
	if *update {
		if err := os.WriteFile(page, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	if string(got) != want {
		t.Errorf("docs/reference.md is out of date: run go test ./test -run TestReference -update")
	}
}

func reference(t *testing.T) string {
	t.Helper()
	var b strings.Builder
	b.WriteString("# Reference\n\n<!-- generated by go test ./test -run TestReference -update -->\n\n" +
		"[Commands and flags](#commands-and-flags) · [Configuration file](#configuration-file) · [HTTP](#http) · [Metrics](#metrics) · [Alerts](#alerts)\n\n" +
		"## Commands and flags\n")
	program := filepath.Join(t.TempDir(), "mapgossip")
	if out, err := exec.Command("go", "build", "-o", program, "../cmd/mapgossip").CombinedOutput(); err != nil {
		t.Fatalf("build mapgossip: %v\n%s", err, out)
	}
	help := func(args ...string) string {
		out, err := exec.Command(program, append(args, "--help")...).Output()
		if err != nil {
			t.Fatalf("mapgossip %q --help: %v", args, err)
		}
		fmt.Fprintf(&b, "\n### %s\n\n```text\n%s```\n", strings.Join(append([]string{"mapgossip"}, args...), " "), out)
		return string(out)
	}
	commands, _, _ := strings.Cut(help(), "\nExample")
	for _, found := range regexp.MustCompile(`(?m)^  ([a-z]+) +[a-z]`).FindAllStringSubmatch(commands, -1) {
		if found[1] != "help" && found[1] != "mapgossip" {
			help(found[1])
		}
	}

	const config = "deploy/agent.yaml"
	fmt.Fprintf(&b, "\n## Configuration file\n\nThe packages install [this file](../%s). [Configure your maps](maps.md) explains the options of a map.\n\n```yaml\n%s```\n",
		config, read(t, func(path string) bool { return path == config })[config])

	golden := func(name string) (string, string) { // wherever the package lives
		files := read(t, func(path string) bool { return strings.HasSuffix(path, "/testdata/"+name) })
		if len(files) != 1 {
			t.Fatalf("%d golden files are named %s, want one", len(files), name)
		}
		path := slices.Collect(maps.Keys(files))[0]
		return path, files[path]
	}
	_, index := golden("index.txt")
	names, _ := golden("names.txt")
	fmt.Fprintf(&b, "\n## HTTP\n\nThe agent answers at `--http`. Answers are JSON, unless the list says otherwise; [names.txt](../%s) has all names in them.\n\n```text\n%s```\n", names, index)

	b.WriteString("\n## Metrics\n\nCounters start at 0 with the agent. [The Grafana dashboard](../deploy/grafana/mapgossip.json) shows the most useful ones.\n\n| metric | type | meaning |\n| --- | --- | --- |\n")
	_, metrics := golden("metrics.txt")
	for _, found := range regexp.MustCompile(`(?m)^(mapgossip_\w+) (\w+) (\{.*\})\n\t(.*)$`).FindAllStringSubmatch(metrics, -1) {
		fmt.Fprintf(&b, "| `%s` | %s | %s |\n", found[1]+strings.TrimSuffix(found[3], "{}"), found[2], found[4])
	}

	b.WriteString("\n## Alerts\n\n[alerts.yml](../deploy/prometheus/alerts.yml) has these rules for Prometheus.\n")
	rules := read(t, func(path string) bool { return path == "deploy/prometheus/alerts.yml" })["deploy/prometheus/alerts.yml"]
	for _, rule := range strings.Split(rules, "- alert: ")[1:] {
		name, _, _ := strings.Cut(rule, "\n")
		field := func(name string) string {
			found := regexp.MustCompile(`(?m)^ +` + name + `: "?(.*?)"?$`).FindStringSubmatch(rule)
			if found == nil {
				t.Fatalf("an alert without %s:\n%s", name, rule)
			}
			return found[1]
		}
		fmt.Fprintf(&b, "\n### %s\n\n%s\n\nSeverity %s. Fires after %s of `%s`.\n", name, field("description"), field("severity"), field("for"), field("expr"))
	}
	return b.String()
}
