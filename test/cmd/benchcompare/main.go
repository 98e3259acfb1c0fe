// Command benchcompare shows whether this source tree is slower than an earlier commit, by default
// the last release.
//
// It builds this tree's test/cmd/bench with the agent of each tree, so that both are measured by the
// same method. It runs the chosen rows of each in turns, and prints each ratio to its yardstick with
// the spread over the turns. Run the command as root, from the top of the source tree, on an
// otherwise idle machine.
package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/mapgossip/mapgossip/test/upgrade"
)

func main() {
	base := flag.String("base", upgrade.Previous(), "the `commit` to compare with")
	rows := flag.String("run", "^(agents|latency|firstfill|renew|churn)$", "measure the rows whose name matches this `regexp`")
	turns := flag.Int("turns", 3, "how often each tree runs")
	entries := flag.Uint64("entries", 1_000_000, "passed to the benchmark, which scales its maps and loads")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, *base, *turns, []string{"-run", *rows, "-entries", strconv.FormatUint(*entries, 10)})
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "benchcompare:", err)
		os.Exit(1)
	}
}

// run compares the trees. args are those of the benchmark.
func run(ctx context.Context, base string, turns int, args []string) error {
	if turns < 2 {
		return fmt.Errorf("-turns %d shows no spread: give at least 2", turns)
	}
	dir, err := os.MkdirTemp("", "mapgossip-compare-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	trees := [2]*tree{
		{name: fmt.Sprintf("%.8s", base), source: filepath.Join(dir, "source"), program: filepath.Join(dir, "base")},
		{name: "this tree", source: ".", program: filepath.Join(dir, "this")},
	}
	if err := extract(ctx, base, trees[0].source); err != nil {
		return err
	}
	if _, err := trees[1].build(ctx); err != nil {
		return err
	}
	if err := lendBenchmark(ctx, trees[0], trees[1]); err != nil {
		return err
	}
	var failures []error
	for turn := range turns {
		for i := range trees {
			t := trees[(turn+i)%len(trees)] // The order alternates, so that a drifting machine favours neither tree.
			fmt.Fprintf(os.Stderr, "turn %d of %d: %s\n", turn+1, turns, t.name)
			failures = append(failures, t.measure(ctx, args))
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
		}
	}
	return errors.Join(append(failures, writeComparison(os.Stdout, trees[0], trees[1]))...)
}

// tree is one of the two source trees, and what its benchmark has measured so far.
type tree struct {
	name, source, program string
	ratios                ratios
}

// benchFolder is the source of the benchmark in each tree.
const benchFolder = "test/cmd/bench"

// build builds the benchmark, and returns the compiler's messages.
func (t *tree) build(ctx context.Context) (messages []byte, err error) {
	c := command(ctx, t.source, "go", "build", "-buildvcs=false", "-o", t.program, "./"+benchFolder)
	c.Stderr = nil
	if messages, err = c.CombinedOutput(); err != nil {
		return messages, fmt.Errorf("build the benchmark with the agent of %s: %w\n%s", t.name, err, messages)
	}
	return messages, nil
}

// measure runs the benchmark once, and shows its table on stderr. It keeps the ratios of a run in
// which other rows fail.
func (t *tree) measure(ctx context.Context, args []string) error {
	var table bytes.Buffer
	c := command(ctx, t.source, t.program, args...)
	c.Stdout = &table
	err := c.Run()
	fmt.Fprintln(os.Stderr, &table)
	t.ratios.add(table.String())
	if err != nil {
		return fmt.Errorf("the benchmark of %s failed, see its table above: %w", t.name, err)
	}
	return nil
}

// extract writes the files of a commit into a new directory.
func extract(ctx context.Context, commit, dir string) error {
	archive := dir + ".tar"
	if err := command(ctx, ".", "git", "-c", "safe.directory=*", "archive", "--prefix", filepath.Base(dir)+"/", "-o", archive, commit).Run(); err != nil {
		return fmt.Errorf("read commit %s: %w; 'git fetch --unshallow' gets what a shallow clone lacks", commit, err)
	}
	return command(ctx, filepath.Dir(dir), "tar", "-xf", archive).Run()
}

func command(ctx context.Context, dir, name string, args ...string) *exec.Cmd {
	c := exec.CommandContext(ctx, name, args...)
	c.Dir, c.Stderr = dir, os.Stderr
	c.Cancel = func() error { return c.Process.Signal(syscall.SIGTERM) } // The benchmark then ends its agents.
	return c
}
