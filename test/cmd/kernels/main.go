//go:build linux

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/mapgossip/mapgossip/test/lab"
	"github.com/mapgossip/mapgossip/test/ways"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "kernels:", err)
		stop()
		os.Exit(1)
	}
}

const (
	module = "github.com/mapgossip/mapgossip"
	root   = "." // of the module
)

// together is how many guests run at a time. Each one keeps a core busy, and
// sometimes two.
const together = 2

// The kernels in the tables, and the kinds of preemption to try.
const (
	allKernels = "5.10 6.1 6.12 6.18 newest 6.12-arm64 newest-arm64"
	allPreempt = "none full"
)

// The sample for a release. In the suite table, two agents with hooks replicate each change of a map.
const (
	sampleSuites  = suiteTable + " " + suiteGate + " " + suiteReader
	samplePreempt = "full"
	sampleTypes   = "hash"
)

// withChanges follows the commit if the checkout differs from it.
const withChanges = " with changes"

// testedCommit names the checkout. The files that this command writes do not count as changes.
func testedCommit(ctx context.Context) (string, error) {
	head, err := exec.CommandContext(ctx, "git", "rev-parse", "--short=8", "HEAD").Output()
	if err != nil {
		return "", fmt.Errorf("ask git for the commit: %w; run this command in a clone", err)
	}
	changes, err := exec.CommandContext(ctx, "git", "status", "--porcelain", "--", ":!"+ways.Folder, ":!"+ways.Page, ":!"+ways.MatrixFile).Output()
	if err != nil {
		return "", fmt.Errorf("ask git for the changes: %w", err)
	}
	commit := strings.TrimSpace(string(head))
	if len(changes) > 0 {
		commit += withChanges
	}
	return commit, nil
}

// hasPassed reports whether a kernel has passed the sample on a commit, and says so.
func hasPassed(kernel, commit string) bool {
	report, err := ways.ReadReport(root, kernel)
	passed := err == nil && report.Sampled == commit && !strings.HasSuffix(commit, withChanges)
	if passed {
		fmt.Fprintf(os.Stderr, "%s: passed earlier on %s\n", kernel, commit)
	}
	return passed
}

func run(ctx context.Context) error {
	began := time.Now()
	kernels := flag.String("kernels", allKernels, "`series` of kernels, divided by spaces, with -arm64 for those of another architecture than this machine's")
	preempt := flag.String("preempt", allPreempt, "`kinds` of preemption to try on each, divided by spaces")
	check := flag.Bool("check", false, "compare with what was found before, and write nothing")
	suites := flag.String("suites", strings.Join(soakSuites, " "), "`names` of suites, divided by spaces; "+suiteGate+" is a sample of the last three")
	types := flag.String("types", "", "names of map `types` to try, divided by spaces; results of others stay (default: all)")
	sample := flag.Bool("sample", false, "run the sample for a release, and note the commit; it skips the kernels that have passed on this commit")
	flag.Parse()
	commit, err := testedCommit(ctx)
	if err != nil {
		return err
	}
	all := strings.Fields(*kernels)
	if *sample {
		*suites, *preempt, *types = sampleSuites, samplePreempt, sampleTypes
		all = slices.DeleteFunc(all, func(name string) bool { return hasPassed(name, commit) })
	}
	b, err := newBench(strings.Fields(*suites), strings.Fields(*preempt), strings.Fields(*types))
	if err != nil {
		return err
	}
	tools := programs
	for _, k := range all {
		_, arch := kernelOf(k)
		tools = append(tools, lab.Emulator(arch))
	}
	if err := lab.Install(ctx, os.Stderr, tools...); err != nil {
		return err
	}
	folder, err := os.MkdirTemp("", "mapgossip-kernels-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(folder)
	if err := b.build(ctx, folder, all); err != nil {
		return err
	}
	faults := make([]error, len(all))
	var group sync.WaitGroup
	for i, s := range all {
		group.Go(func() {
			report, err := b.kernel(ctx, s)
			before, missing := ways.ReadReport(root, s)
			report.Measured, report.Sampled = commit, before.Sampled
			if b.table && len(b.types) > 0 && missing == nil {
				report = report.Update(before, b.types)
			}
			err = errors.Join(err, record(ctx, report, *check || *sample))
			if err == nil && *sample {
				before.Sampled = commit
				err = before.Write(root)
			}
			if err != nil {
				faults[i] = fmt.Errorf("kernel %s: %w", s, err)
			}
		})
	}
	group.Wait()
	if b.table && !*check {
		faults = append(faults, ways.WriteTables(root))
	} else if outdated, err := ways.Outdated(root); err != nil || len(outdated) > 0 {
		faults = append(faults, err, fmt.Errorf("tables that are not those of %s: %q; run make test-kernels", ways.Folder, outdated))
	}
	fmt.Fprintf(os.Stderr, "done in %.0f s\n", time.Since(began).Seconds())
	return errors.Join(faults...)
}

// record writes the report of a kernel, or with check compares it with the committed one.
func record(ctx context.Context, report ways.Report, check bool) error {
	switch {
	case len(report.Cells) == 0:
		return nil
	case ctx.Err() != nil:
		// The report can lack cells, which writing it would remove from the tables.
		return fmt.Errorf("its report stays as it was: %w", ctx.Err())
	case check:
		return compare(report)
	default:
		return report.Write(root)
	}
}

// compare returns an error that lists how a report differs from the committed
// one.
func compare(report ways.Report) error {
	was, err := ways.ReadReport(root, report.Series)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("there is no report of it in %s: run make test-kernels", ways.Folder)
	}
	if err != nil {
		return err
	}
	if differences := ways.Compare(was.Only(report.Preempt).Cells, report.Cells); len(differences) > 0 {
		return fmt.Errorf("%d cells differ from %s (Linux %s there, %s here); if that is right, run make test-kernels:\n  %s",
			len(differences), filepath.Join(ways.Folder, report.Series+".json"), was.Release, report.Release, strings.Join(differences, "\n  "))
	}
	return nil
}
