// Command benchcompare shows whether this source tree is slower than an earlier commit, by default
// the last release.
//
// It builds test/cmd/bench of both trees, runs the chosen rows of each in turns, and prints each
// ratio to its yardstick with the spread over the turns. Each tree is measured by its own
// benchmark, so a row is comparable only while its method stays. If the earlier commit lacks a
// chosen row, it is measured by this tree's benchmark instead. Run the command as root, from the top
// of the source tree, on an otherwise idle machine.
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
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/mapgossip/mapgossip/test/upgrade"
)

func main() {
	base := flag.String("base", upgrade.Previous(), "the `commit` to compare with")
	rows := flag.String("run", "^(agents|latency|firstfill|renew|churn)$", "measure the rows whose name matches this `regexp`")
	turns := flag.Int("turns", 3, "how often each tree runs")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, *base, *rows, *turns)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "benchcompare:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, base, rows string, turns int) error {
	if turns < 2 {
		return fmt.Errorf("-turns %d shows no spread: give at least 2", turns)
	}
	chosen, err := regexp.Compile(rows)
	if err != nil {
		return fmt.Errorf("flag -run: %w", err)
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
	for _, t := range trees {
		if err := t.build(ctx); err != nil {
			return err
		}
	}
	if err := lendBenchmark(ctx, trees[0], trees[1], chosen); err != nil {
		return err
	}
	var failures []error
	for turn := range turns {
		for i := range trees {
			t := trees[(turn+i)%len(trees)] // The order alternates, so that a drifting machine favours neither tree.
			fmt.Fprintf(os.Stderr, "turn %d of %d: %s\n", turn+1, turns, t.name)
			failures = append(failures, t.measure(ctx, rows))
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

func (t *tree) build(ctx context.Context) error {
	if err := command(ctx, t.source, "go", "build", "-buildvcs=false", "-o", t.program, "./"+benchFolder).Run(); err != nil {
		return fmt.Errorf("build the benchmark of %s: %w", t.name, err)
	}
	return nil
}

// rows returns the names of the benchmark's rows.
func (t *tree) rows(ctx context.Context) ([]string, error) {
	names, err := command(ctx, t.source, t.program, "-list").Output()
	if err != nil {
		return nil, fmt.Errorf("list the rows of %s: %w", t.name, err)
	}
	return strings.Fields(string(names)), nil
}

// lendBenchmark builds base again with the benchmark of this tree, if its own lacks a chosen row.
func lendBenchmark(ctx context.Context, base, this *tree, chosen *regexp.Regexp) error {
	old, err := base.rows(ctx)
	if err != nil {
		return err
	}
	rows, err := this.rows(ctx)
	if err != nil {
		return err
	}
	missing := slices.DeleteFunc(rows, func(row string) bool { return !chosen.MatchString(row) || slices.Contains(old, row) })
	if len(missing) == 0 {
		return nil
	}
	fmt.Fprintf(os.Stderr, "%s lacks the rows %v, and is measured by this tree's benchmark\n", base.name, missing)
	folder := filepath.Join(base.source, benchFolder)
	if err := os.RemoveAll(folder); err != nil {
		return err
	}
	if err := os.CopyFS(folder, os.DirFS(filepath.Join(this.source, benchFolder))); err != nil {
		return fmt.Errorf("copy the benchmark: %w", err)
	}
	if err := base.build(ctx); err != nil {
		return fmt.Errorf("%w; choose a later commit, or leave out the rows %v", err, missing)
	}
	return nil
}

// measure runs the benchmark once, and shows its table on stderr. It keeps the ratios of a run in
// which other rows fail.
func (t *tree) measure(ctx context.Context, rows string) error {
	var table bytes.Buffer
	c := command(ctx, t.source, t.program, "-run", rows)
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
