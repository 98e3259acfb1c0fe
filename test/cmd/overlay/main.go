// Command overlay writes a build overlay with which a Go program can repeat a run exactly.
//
//	go run ./test/cmd/overlay DIR
//	go test -overlay DIR/overlay.json ./test/chaos
//
// The overlay holds edited copies of a few files of the installed Go: see edits.go. A program that is
// built with it has a runtime.Version that ends in " X:exact". The program is scheduled as usual unless
// MAPGOSSIP_EXACT is set. With that variable, GOMAXPROCS=1 and GOGC=off, the variable's text
// decides the order of goroutines, timers, select cases and map iteration in a synctest bubble.
//
// HAZARD: addresses still vary. A run does not repeat if it prints a pointer, or depends on the
// order of a map that has held more than eight pointers as keys.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"go/version"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// knownGo is the release whose runtime the edits were tested with.
const knownGo = "go1.26"

const remedy = "Install " + knownGo + " and pass GO=/path/to/bin/go to make, or adapt test/cmd/overlay and run make soak-limits."

func main() {
	command := flag.String("go", "go", "the go `command` that will build with the overlay")
	flag.Parse()
	if flag.NArg() != 1 {
		fmt.Fprintln(os.Stderr, "usage: overlay [-go COMMAND] DIR")
		os.Exit(2)
	}
	if err := run(*command, flag.Arg(0)); err != nil {
		fmt.Fprintln(os.Stderr, "overlay:", err)
		os.Exit(1)
	}
}

// toolchain is what go env says about the installed Go.
type toolchain struct{ GOROOT, GOVERSION, GOMODCACHE string }

func run(command, dir string) error {
	out, err := exec.Command(command, "env", "-json").Output()
	if err != nil {
		return fmt.Errorf("run %s env: %w", command, err)
	}
	var installed toolchain
	if err := json.Unmarshal(out, &installed); err != nil {
		return fmt.Errorf("parse %s env: %w", command, err)
	}
	files, err := installed.edit(edits())
	if err != nil {
		return fmt.Errorf("%w.\n%s", err, remedy)
	}
	if dir, err = filepath.Abs(dir); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	replace := make(map[string]string)
	for name, text := range files {
		edited := filepath.Join(dir, strings.ReplaceAll(name, "/", "-"))
		if err := writeAtomically(edited, []byte(text)); err != nil {
			return err
		}
		replace[installed.path(name)] = edited
	}
	index, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return err
	}
	return writeAtomically(filepath.Join(dir, "overlay.json"), index)
}

func (t toolchain) path(name string) string { return filepath.Join(t.GOROOT, "src", name) }

// edit returns the text of each edited or added file, by its path below GOROOT/src.
func (t toolchain) edit(edits []edit) (map[string]string, error) {
	if release, _, _ := strings.Cut(t.GOVERSION, " "); version.Lang(release) != knownGo {
		return nil, fmt.Errorf("exact replay edits the runtime of %s, but this Go is %s", knownGo, t.GOVERSION)
	}
	if t.GOMODCACHE != "" && strings.HasPrefix(t.GOROOT, t.GOMODCACHE+string(filepath.Separator)) {
		return nil, fmt.Errorf("%s is in the module cache, where Go allows no overlay", t.GOROOT)
	}
	files := map[string]string{"runtime/exact.go": runtimeFile, "syscall/exact.go": syscallFile, "context/exact.go": contextFile}
	for _, e := range edits {
		if files[e.file] == "" {
			text, err := os.ReadFile(t.path(e.file))
			if err != nil {
				return nil, err
			}
			files[e.file] = string(text)
		}
		text, err := e.apply(files[e.file])
		if err != nil {
			return nil, fmt.Errorf("edit %s of %s: %w", e.file, t.GOVERSION, err)
		}
		files[e.file] = text
	}
	return files, nil
}

// writeAtomically replaces a file that another build may be reading.
func writeAtomically(name string, text []byte) error {
	temporary := fmt.Sprint(name, ".", os.Getpid())
	if err := os.WriteFile(temporary, text, 0o644); err != nil {
		return err
	}
	return os.Rename(temporary, name)
}
