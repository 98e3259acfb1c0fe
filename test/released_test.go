package test

import (
	"archive/tar"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/upgrade"
)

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

// promises are what programs and scripts rely on. Each function returns a line for each name in
// the files of a commit. Today's files must have every line of a released commit, so that a
// golden file that is written anew hides nothing.
var promises = []struct {
	what  string
	lines func(t testing.TB, files map[string]string) []string
}{
	{"Go API", func(t testing.TB, files map[string]string) []string { return newChecker(t, files).api() }},
	{"packages", packages},
	{"JSON names", jsonNames},
	{"JSON types", jsonTypes},
	{"metrics", func(_ testing.TB, files map[string]string) []string {
		return regexp.MustCompile(`(?m)^mapgossip_.*`).FindAllString(golden(files, "metrics.txt"), -1)
	}},
	{"paths", func(_ testing.TB, files map[string]string) []string {
		index := asV1(golden(files, "index.txt"))
		return append(regexp.MustCompile(`(?m)^(POST )?/\S+`).FindAllString(index, -1), regexp.MustCompile(`\?\w+=`).FindAllString(index, -1)...)
	}},
	{"commands and flags", commandLine},
	{"columns of tables", columns},
	{"messages between members", func(_ testing.TB, files map[string]string) (lines []string) {
		for name, text := range files {
			if strings.HasSuffix(name, ".hex") {
				lines = append(lines, "the bytes of "+path.Base(name)+"\n"+text)
			}
		}
		return lines
	}},
	{"entries as bytes", func(_ testing.TB, files map[string]string) []string {
		return strings.Split(golden(files, "wire.txt"), "\n")
	}},
	{"state directory", func(_ testing.TB, files map[string]string) []string {
		return strings.Split(golden(files, "format.txt"), "\n")
	}},
	{"keys of the state", stateKeys},
}

// notForPrograms matches the files of packages that other modules cannot import, or have no use for.
var notForPrograms = regexp.MustCompile(`^(test|cmd|deploy|examples)/|(^|/)(internal|testdata)/`)

// packages returns what a program can import, also if it is not offered.
func packages(_ testing.TB, files map[string]string) (lines []string) {
	for file, text := range files {
		if strings.HasSuffix(file, ".go") && !strings.HasSuffix(file, "_test.go") && !strings.Contains(text, "\npackage main\n") && !notForPrograms.MatchString(file) {
			lines = append(lines, "package "+path.Dir(file))
		}
	}
	return lines
}

// golden returns the golden file of that name, or all of them, wherever their packages are.
func golden(files map[string]string, name string) (all string) {
	for file, text := range files {
		if strings.HasSuffix(file, "testdata/"+name) {
			all += text
		}
	}
	return all
}

// asV1 returns a text with the paths of today. The first release had only /debug/, and each path
// answers there, too: TestHTTPAnswers in api compares both.
func asV1(text string) string {
	return regexp.MustCompile(`(?m)^(POST )?/debug/([a-oq-z])`).ReplaceAllString(text, "$1/v1/$2")
}

// jsonNames returns the names in the answer to each path.
func jsonNames(_ testing.TB, files map[string]string) (lines []string) {
	answer := ""
	for line := range strings.Lines(asV1(golden(files, "names.txt"))) {
		if line = strings.TrimSuffix(line, "\n"); strings.HasPrefix(line, " ") {
			lines = append(lines, answer+": "+strings.TrimSpace(line))
		} else {
			answer = line
		}
	}
	return lines
}

// jsonTypes returns the type of each value in the golden answers.
func jsonTypes(t testing.TB, files map[string]string) []string {
	lines := make(map[string]bool)
	for name, text := range files {
		if !strings.Contains(name, "testdata/") || !strings.HasSuffix(name, "json") || !(strings.HasPrefix(name, "api/") || strings.HasPrefix(name, "cmd/")) {
			continue
		}
		for d := json.NewDecoder(strings.NewReader(text)); ; {
			var value any
			if err := d.Decode(&value); errors.Is(err, io.EOF) {
				break
			} else if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			addTypes(lines, path.Base(name)+" ", value)
		}
	}
	return slices.Collect(maps.Keys(lines))
}

func addTypes(lines map[string]bool, at string, value any) {
	switch value := value.(type) {
	case nil: // any type can be missing
	case map[string]any:
		for name, inner := range value {
			addTypes(lines, at+"."+name, inner)
		}
	case []any:
		for _, inner := range value {
			addTypes(lines, at+"[]", inner)
		}
	default:
		lines[fmt.Sprintf("%s is a %T", at, value)] = true
	}
}

// commandLine returns commands, flags, environment variables, options of --map, their defaults,
// keys of the configuration file, and exit codes. Tests of cmd/mapgossip compare the help and the example of
// the file with the program.
func commandLine(_ testing.TB, files map[string]string) (lines []string) {
	for _, key := range regexp.MustCompile(`(?m)^#?( *)(?:- )?([a-z-]+): `).FindAllStringSubmatch(files["deploy/agent.yaml"], -1) {
		lines = append(lines, "agent.yaml: "+map[bool]string{true: "key of a map ", false: "key "}[key[1] != ""]+key[2])
	}
	for file, text := range files {
		if path.Dir(file) == "node/profile" && path.Ext(file) == ".yaml" {
			lines = append(lines, "profile "+path.Base(file))
		}
		name, found := strings.CutPrefix(file, "cmd/mapgossip/help/")
		if !found {
			continue
		}
		name = strings.TrimSuffix(name, ".txt")
		if name == "options" { // Releases have the options of a map in the page of the agent, indented below --map.
			name, text = "agent", strings.ReplaceAll(text, "\n  ", "\n        ")
		}
		add := func(what, pattern string) {
			for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
				lines = append(lines, name+": "+what+" "+strings.Join(match[1:], ""))
			}
		}
		lines = append(lines, "command "+name)
		add("flag", `(?m)^  (?:-\w, )?(--[a-z-]+ ?)[A-Z]?`)
		add("flag", `(?m)^  (-\w), `)
		add("variable", `(MAPGOSSIP_[A-Z_]+)`)
		add("exit code", `(?m)^  (\d  [^,;.:\n]+)`)
		of := "" // what the text is about
		for _, match := range regexp.MustCompile(`(?m)^  (?:-\w, )?(--[a-z-]+)|^ {8}([a-z]+=)|\(default:?\s+([^\s,)]+)`).FindAllStringSubmatch(text, -1) {
			of = cmp.Or(match[1], match[2], of)
			if value := strings.TrimSuffix(match[3], ":"); value != "" && (strings.ContainsAny(value, "0123456789") || !strings.Contains(match[0], ":")) {
				lines = append(lines, name+": default of "+of+" "+value)
			}
		}
		switch name {
		case "agent":
			add("key of a map", `(?m)^        ([a-z]+)  +\S`)
			for _, option := range regexp.MustCompile(`(?m)^ +([a-z]+)=([A-Za-z|]+)  +\S`).FindAllStringSubmatch(text, -1) {
				for value := range strings.SplitSeq(option[2], "|") {
					lines = append(lines, name+": option "+option[1]+"="+value)
				}
			}
		case "keys", "mapgossip":
			add("command", `(?m)^  ([a-z]+)  +\S`)
		}
	}
	return lines
}

// columns returns the columns of each table. Scripts find them by their heads; new ones can come
// in between.
func columns(_ testing.TB, files map[string]string) (lines []string) {
	for file, text := range files {
		if !strings.HasPrefix(file, "cmd/mapgossip/testdata/") || strings.Contains(file, "/config/") {
			continue
		}
		for _, heads := range regexp.MustCompile(`(?m)^[A-Z]{2}[A-Z ]*  [A-Z ]+$`).FindAllString(text, -1) {
			for _, head := range regexp.MustCompile(` {2,}`).Split(heads, -1) {
				lines = append(lines, path.Base(file)+": "+head)
			}
		}
	}
	return lines
}

// onPurpose are the lines of released versions that are no longer there, each with the reason. A
// wrong result can be corrected; CHANGELOG.md then says what a script has to know.
var onPurpose = map[string]string{
	"method api.Node.Rehearse(context.Context, string) ([]node.Rehearsal, error)": "7e80a18 added it, which broke each implementation; it is optional",

	// 7e80a18 changed these signatures of 9fb8e93. Both forms are released, and a method can have only one.
	"method (*crdt.Store).Prefetch([][]byte)":                                     "it returns slots, which a call can ignore",
	"method (schema.Interfaces).Indexes() map[string]int":                         "it also returns the second names",
	"method (schema.Interfaces).Update(map[string]int) (schema.Interfaces, bool)": "it also takes the second names",

	"field status.Status.Stateless bool":                "every agent has a state directory",
	"promoted field api.Status.Stateless bool":          "likewise",
	"promoted field metrics.Observation.Stateless bool": "likewise",
	"/v1/status: stateless":                             "likewise; the name was there only if true",

	"agent: exit code 1  failed while running": "an address or a directory in use ended with 2, after which systemd never tried again",
	"status: exit code 0  answered":            "it was 0 when hosts had different maps",
	"status: exit code 1  no agent answered":   "it is 1 if members are not in sync, too",
	"diff: exit code 0  answered":              "it is 0 as before, unless --exit-code asks for 1",
	"diff: exit code 1  no agent answered":     "it is 1 if keys differ, too, where --exit-code asks for it",
}

// names are the lines of today's files.
type names struct {
	lines   map[string]bool
	aliases map[string]string // an earlier name of a Go type stands for that type
}

func newNames(lines []string) names {
	n := names{make(map[string]bool), make(map[string]string)}
	for _, line := range lines {
		n.lines[line] = true
		if alias := regexp.MustCompile(`^type (\S+) = (\S+)$`).FindStringSubmatch(line); alias != nil {
			n.aliases[alias[1]] = alias[2]
			n.lines["type "+alias[2]+" = "+alias[2]] = true // what have makes of a released alias whose type has moved
		}
	}
	return n
}

var goName = regexp.MustCompile(`\w+\.\w+`)

func (n names) have(line string) bool {
	return n.lines[line] || n.lines[goName.ReplaceAllStringFunc(line, func(name string) string { return cmp.Or(n.aliases[name], name) })]
}

// TestReleased: what a released version offered is still there, except for what onPurpose
// lists. To write a golden file anew does not help.
func TestReleased(t *testing.T) {
	today := read(t, func(string) bool { return true })
	var all []string
	for _, promise := range promises {
		all = append(all, promise.lines(t, today)...)
	}
	names := newNames(all)
	unused := maps.Clone(onPurpose)
	for _, commit := range upgrade.Releases() {
		files := tree(t, commit)
		t.Run(commit, func(t *testing.T) {
			for _, promise := range promises {
				lines := promise.lines(t, files)
				if len(lines) == 0 {
					t.Errorf("found no %s at this commit", promise.what)
				}
				slices.Sort(lines)
				for _, line := range slices.Compact(lines) {
					if names.have(line) {
						continue
					}
					if onPurpose[line] == "" || strings.HasPrefix(line, "package ") { // a package can always stay
						t.Errorf("%s: no longer there: %s", promise.what, line)
					}
					delete(unused, line)
				}
			}
			if t.Failed() {
				t.Log("Programs and scripts of that release use these names: bring them back, beside new ones if need be.")
			}
		})
	}
	for line := range unused {
		t.Errorf("onPurpose lists %q, which is there, or never was", line)
	}
}

// TestReleasedPrograms compiles, in a module of their own, the Go programs that a released version
// shows in its examples and pages, and runs the examples. Today's are among them. What versions have in
// common is compiled once.
func TestReleasedPrograms(t *testing.T) {
	today := read(t, func(string) bool { return true })
	root, err := filepath.Abs("..")
	if err != nil {
		t.Fatal(err)
	}
	seen := make(map[string]bool)
	for _, commit := range append(upgrade.Releases(), "today") {
		t.Run(commit, func(t *testing.T) {
			files := today
			if commit != "today" {
				files = tree(t, commit)
			}
			programs := map[string]string{
				"go.mod": regexp.MustCompile(`(?m)^module .*`).ReplaceAllLiteralString(today["go.mod"], "module program") +
					"\nrequire " + module + " v0.0.0\nreplace " + module + " => " + root + "\n",
				"go.sum": today["go.sum"],
			}
			found := 0
			add := func(path, text string) {
				if found++; !seen[text] {
					seen[text], programs[path] = true, text
				}
			}
			for path, text := range files {
				if filepath.Base(path) == "example_test.go" {
					add("of/"+path, text)
				} else if filepath.Ext(path) == ".md" {
					for i, block := range regexp.MustCompile("(?ms)^```go\n(.*?)^```$").FindAllStringSubmatch(text, -1) {
						add(fmt.Sprintf("of/%s/%d/main.go", path, i), program(block[1]))
					}
				}
			}
			if found == 0 {
				t.Fatal("found no program")
			}
			if len(programs) == 2 { // go.mod and go.sum
				return
			}
			dir := t.TempDir()
			for path, text := range programs {
				path = filepath.Join(dir, path)
				if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
					t.Fatal(err)
				}
			}
			for _, args := range [][]string{{"vet", "./..."}, {"test", "./..."}} {
				command := exec.Command("go", args...)
				command.Dir = dir
				if out, err := command.CombinedOutput(); err != nil {
					t.Errorf("go %s: %v\n%s", args[0], err, out)
				}
			}
		})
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
