//go:build linux

package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/test/lab"
	"github.com/mapgossip/mapgossip/test/ways"
)

// programs are copied from this machine to the guests of its architecture.
var programs = []string{"busybox"}

// sources are the folders whose files mapwatch's tests read. They run in the first one, as by go test.
var sources = []string{"mapwatch", "internal/bpf/code/testdata", "test/cmd/gateway"}

const (
	// After waysLimit, command ways is stopped because something hangs. It
	// gives up a little earlier by itself, and says what it was doing.
	waysLimit = 100 * time.Minute
)

// bench runs programs in guests.
type bench struct {
	preempt []string
	table   bool
	runs    []testRun
	// The CPUs of a guest run at the same time, so that races are real. QEMU then crashes a kernel now and
	// then (lab.HostConfig.Parallel), so in the gate they take turns. A guest then uses one core, so two share the runs.
	parallel bool
	slots    chan struct{}                // holds a token for each guest that runs
	types    []string                     // empty: all
	files    map[string]map[string]string // by architecture, as lab.Config.Files
}

func newBench(suites, preempt, types []string) (*bench, error) {
	b := &bench{
		preempt: preempt, types: types, slots: make(chan struct{}, together),
		table: slices.Contains(suites, suiteTable), parallel: !slices.Contains(suites, suiteGate),
	}
	for _, suite := range suites {
		runs, err := testRuns(suite)
		if err != nil {
			return nil, err
		}
		b.runs = append(b.runs, runs...)
	}
	return b, nil
}

// kernelOf returns the series and the architecture of a kernel by its name on
// the command line: "6.12", or "6.12-arm64".
func kernelOf(name string) (series, arch string) {
	series, arch, _ = strings.Cut(name, "-")
	return series, cmp.Or(arch, runtime.GOARCH)
}

// build builds the programs for the guests of each architecture.
func (b *bench) build(ctx context.Context, folder string, kernels []string) error {
	b.files = make(map[string]map[string]string)
	wanted := map[string][]string{}
	if b.table {
		wanted["ways"] = []string{"/test/cmd/ways"}
	}
	for _, r := range b.runs {
		wanted[r.binary()] = []string{"/" + r.pkg, "test", "-tags", "guest"}
	}
	for _, k := range kernels {
		_, arch := kernelOf(k)
		if b.files[arch] != nil {
			continue
		}
		b.files[arch] = make(map[string]string)
		for name, build := range wanted {
			binary := filepath.Join(folder, name+"-"+arch)
			if err := lab.BuildFor(ctx, arch, binary, module+build[0], build[1:]...); err != nil {
				return err
			}
			b.files[arch]["/lab/"+name] = binary
		}
		if len(b.runs) == 0 {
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
	results := make([]struct {
		release string
		cells   []ways.Cell
		err     error
	}, len(b.preempt))
	var group sync.WaitGroup
	for i, p := range b.preempt {
		r := &results[i]
		group.Go(func() { r.release, r.cells, r.err = b.guests(ctx, name, p) })
	}
	group.Wait()
	tried := false
	for i, r := range results {
		if errors.Is(r.err, lab.ErrPreempt) {
			fmt.Fprintf(os.Stderr, "%s: %v\n", name, r.err)
			continue
		}
		tried = true
		if r.err != nil {
			faults = append(faults, fmt.Errorf("preempt=%s: %w", b.preempt[i], r.err))
		}
		if len(r.cells) > 0 {
			release, preempt, cells = r.release, append(preempt, b.preempt[i]), append(cells, r.cells)
		}
	}
	if !tried { // this kernel has no choice of preemption
		r, found, err := b.guests(ctx, name, "")
		release, cells = r, [][]ways.Cell{found}
		faults = append(faults, err)
	}
	return ways.NewReport(name, release, preempt, cells), errors.Join(faults...)
}

// guests runs the programs on one kernel with one kind of preemption.
func (b *bench) guests(ctx context.Context, name, preempt string) (release string, cells []ways.Cell, err error) {
	runs := make(chan testRun, len(b.runs))
	for _, r := range b.runs {
		runs <- r
	}
	close(runs)
	var second sync.WaitGroup
	var secondErr error
	if !b.parallel {
		second.Go(func() { _, _, secondErr = b.guest(ctx, name, preempt, false, runs) })
	}
	release, cells, err = b.guest(ctx, name, preempt, b.table, runs)
	second.Wait()
	return release, cells, errors.Join(err, secondErr)
}

// guest boots a guest, measures the table if asked to, and takes runs until none is left.
func (b *bench) guest(ctx context.Context, name, preempt string, table bool, runs <-chan testRun) (release string, cells []ways.Cell, err error) {
	b.slots <- struct{}{}
	defer func() { <-b.slots }()
	series, arch := kernelOf(name)
	config := lab.Config{
		Hosts: []lab.HostConfig{{Name: "guest", Kernel: series, Arch: arch, Preempt: lab.Preempt(preempt), Parallel: b.parallel}}, Mode: lab.Guests,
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
	if table {
		cells, err = b.measure(ctx, h, preempt)
	}
	for r := range runs {
		err = errors.Join(err, r.in(ctx, h))
	}
	return h.Kernel(), cells, err
}

// measure runs command ways. It can return both cells and an error.
func (b *bench) measure(ctx context.Context, h *lab.Host, preempt string) ([]ways.Cell, error) {
	began := time.Now()
	limited, cancel := context.WithTimeout(ctx, waysLimit)
	defer cancel()
	var out, talk bytes.Buffer
	c := h.Command(limited, "ways", "-types", strings.Join(b.types, ";"))
	c.Stdout, c.Stderr = &out, &talk
	failed := c.Run()
	cells, err := ways.ReadCells(&out)
	if failed = errors.Join(failed, err); failed != nil {
		failed = fmt.Errorf("%w\n%s", failed, &talk)
	}
	for _, c := range ways.Unknowns(cells) {
		failed = errors.Join(failed, fmt.Errorf("%s, %s: %s", c.Type, c.Way, c.Reason))
	}
	fmt.Fprintf(os.Stderr, "%s preempt=%s: %d cells in %.0f s\n", h.Kernel(), preempt, len(cells), time.Since(began).Seconds())
	return cells, failed
}

// in runs the tests in a guest. It prints the time of each test as that ends, and all output after a failure.
func (r testRun) in(ctx context.Context, h *lab.Host) error {
	began := time.Now()
	line := []string{r.binary(), "-test.v", "-test.timeout=1h", "-test.run=" + r.run, "-test.skip=" + r.skip}
	if strings.HasPrefix(h.Kernel(), "5.10.") {
		// Programs and maps count against a limit that the tests do not raise.
		line = append([]string{"sh", "-c", `ulimit -l unlimited; exec "$0" "$@"`}, line...)
	}
	c := h.Command(ctx, line...)
	c.Dir, c.Env = "/lab/"+sources[0], []string{"MAPGOSSIP_NO_SKIP=1", "MAPGOSSIP_SEED=" + os.Getenv("MAPGOSSIP_SEED")}
	read, write := io.Pipe()
	c.Stdout, c.Stderr = write, write
	go func() { write.CloseWithError(c.Run()) }()
	var out strings.Builder
	var err error
	for lines := bufio.NewReader(read); err == nil; {
		var line string
		line, err = lines.ReadString('\n')
		out.WriteString(line)
		if strings.HasPrefix(line, "--- ") || strings.Contains(line, "guest_test.go:") {
			fmt.Fprint(os.Stderr, line)
		}
	}
	if err == io.EOF {
		err = r.verify(out.String())
	}
	if err != nil {
		return fmt.Errorf("tests of %s: %w\n%s", r.pkg, err, &out)
	}
	fmt.Fprintf(os.Stderr, "%s: %d tests and subtests of %s passed in %.0f s\n", h.Kernel(), strings.Count(out.String(), "--- PASS"), r.pkg, time.Since(began).Seconds())
	return nil
}
