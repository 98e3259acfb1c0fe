//go:build linux

package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/test/lab"
	"github.com/mapgossip/mapgossip/test/ways"
)

// programs are copied from this machine to the guests of its architecture.
var programs = []string{"busybox"}

// sources are the folders whose files mapwatch's tests read. They run in the first one, as by go test.
var sources = []string{"mapwatch", "test/cmd/gateway"}

const (
	// After waysLimit, command ways is stopped because something hangs. It
	// gives up a little earlier by itself, and says what it was doing.
	waysLimit = 100 * time.Minute
)

// bench runs programs in guests.
type bench struct {
	preempt []string
	folder  string
	tests   bool
	types   []string                     // empty: all
	files   map[string]map[string]string // by architecture, as lab.Config.Files
}

// kernelOf returns the series and the architecture of a kernel by its name on
// the command line: "6.12", or "6.12-arm64".
func kernelOf(name string) (series, arch string) {
	series, arch, _ = strings.Cut(name, "-")
	return series, cmp.Or(arch, runtime.GOARCH)
}

// build builds the programs for the guests of each architecture.
func (b *bench) build(ctx context.Context, kernels []string) error {
	b.files = make(map[string]map[string]string)
	wanted := map[string][]string{"ways": {"/test/cmd/ways"}}
	if b.tests {
		wanted["mapwatch.test"] = []string{"/mapwatch", "test", "-tags", "guest"}
		wanted["node.test"] = []string{"/node", "test", "-tags", "guest"}
	}
	for _, k := range kernels {
		_, arch := kernelOf(k)
		if b.files[arch] != nil {
			continue
		}
		b.files[arch] = make(map[string]string)
		for name, build := range wanted {
			binary := filepath.Join(b.folder, name+"-"+arch)
			if err := lab.BuildFor(ctx, arch, binary, module+build[0], build[1:]...); err != nil {
				return err
			}
			b.files[arch]["/lab/"+name] = binary
		}
		if !b.tests {
			continue
		}
		for _, folder := range sources {
			if err := addFolder(b.files[arch], folder); err != nil {
				return err
			}
		}
	}
	return nil
}

// addFolder adds the files in a folder of the module, with its path below /lab.
func addFolder(files map[string]string, folder string) error {
	return filepath.WalkDir(folder, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			files["/lab/"+filepath.ToSlash(path)] = path
		}
		return err
	})
}

// kernel measures one kernel with each kind of preemption that it has. It can
// return both a report with cells and an error.
func (b *bench) kernel(ctx context.Context, name string) (ways.Report, error) {
	var (
		release string
		preempt []string
		cells   [][]ways.Cell
		faults  []error
	)
	for _, p := range b.preempt {
		r, found, err := b.guest(ctx, name, p)
		if errors.Is(err, lab.ErrPreempt) {
			fmt.Fprintf(os.Stderr, "%s: %v\n", name, err)
			continue
		}
		if err != nil {
			faults = append(faults, fmt.Errorf("preempt=%s: %w", p, err))
		}
		if len(found) > 0 {
			release, preempt, cells = r, append(preempt, p), append(cells, found)
		}
	}
	if len(preempt) == 0 && len(faults) == 0 { // this kernel has no choice of preemption
		r, found, err := b.guest(ctx, name, "")
		release, cells = r, [][]ways.Cell{found}
		faults = append(faults, err)
	}
	return ways.NewReport(name, release, preempt, cells), errors.Join(faults...)
}

// guest boots a guest and runs the programs in it.
func (b *bench) guest(ctx context.Context, name, preempt string) (release string, cells []ways.Cell, err error) {
	series, arch := kernelOf(name)
	config := lab.Config{
		Hosts: []lab.HostConfig{{Name: "guest", Kernel: series, Arch: arch, Preempt: lab.Preempt(preempt), Parallel: true}}, Mode: lab.Guests,
		Files: b.files[arch], Progress: os.Stderr,
	}
	if arch == runtime.GOARCH {
		config.Programs = programs
	}
	l, err := lab.New(ctx, config)
	if err != nil {
		return "", nil, err
	}
	defer func() { err = errors.Join(err, l.Close()) }()
	h := l.Hosts()[0]
	release = h.Kernel()

	began := time.Now()
	limited, cancel := context.WithTimeout(ctx, waysLimit)
	defer cancel()
	var out, talk bytes.Buffer
	c := h.Command(limited, "ways", "-types", strings.Join(b.types, ";"))
	c.Stdout, c.Stderr = &out, &talk
	failed := c.Run()
	cells, err = ways.ReadCells(&out)
	if failed = errors.Join(failed, err); failed != nil {
		failed = fmt.Errorf("%w\n%s", failed, &talk)
	}
	for _, c := range ways.Unknowns(cells) {
		failed = errors.Join(failed, fmt.Errorf("%s, %s: %s", c.Type, c.Way, c.Reason))
	}
	fmt.Fprintf(os.Stderr, "%s preempt=%s: %d cells in %.0f s\n", release, preempt, len(cells), time.Since(began).Seconds())
	if b.tests {
		failed = errors.Join(failed,
			test(ctx, h, 50, "mapwatch.test", "-test.skip=WithoutBatches$"), // which no hook is in
			test(ctx, h, 10, "node.test", "-test.run=^TestKernel"))
	}
	return release, cells, failed
}

// test runs a test binary, in which at least so many tests must pass:
// mapwatch's own tests, or the Node's tests of races, losses and echoes, whose
// counts it prints.
func test(ctx context.Context, h *lab.Host, least int, binary string, arguments ...string) error {
	began := time.Now()
	line := append([]string{binary, "-test.v", "-test.timeout=2h"}, arguments...)
	if strings.HasPrefix(h.Kernel(), "5.10.") {
		// Programs and maps count against a limit that the tests do not raise.
		line = append([]string{"sh", "-c", `ulimit -l unlimited; exec "$0" "$@"`}, line...)
	}
	c := h.Command(ctx, line...)
	c.Dir, c.Env = "/lab/"+sources[0], []string{"MAPGOSSIP_NO_SKIP=1"}
	out, err := c.CombinedOutput()
	passed := strings.Count(string(out), "--- PASS")
	if err != nil || strings.Contains(string(out), "--- SKIP") || passed < least {
		return fmt.Errorf("%s: %d tests passed: %w\n%s", binary, passed, err, out)
	}
	fmt.Fprintf(os.Stderr, "%s %s: %d tests passed in %.0f s\n", h.Kernel(), binary, passed, time.Since(began).Seconds())
	for _, line := range strings.Split(string(out), "\n") {
		if strings.Contains(line, "guest_test.go:") {
			fmt.Fprintln(os.Stderr, strings.TrimRight(line, "\r"))
		}
	}
	return nil
}
