package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/upgrade"
)

// guestSource is the guest's copy of the source tree.
const guestSource = "/lab/source"

// suite is what the tests of a package need in a guest. All of it is copied before the boot: while
// a guest waited for a shared folder, its clock would jump ahead.
type suite struct {
	agents  []string // commits; "" is this source tree
	tools   string   // programs of this machine
	folders []string // patterns
}

// commonTools are in the guest of each suite, because busybox's versions lack options.
const commonTools = "sh ip mount nsenter unshare"

// suiteOf returns the needs of the package in a folder of the module.
func suiteOf(folder string) (suite, error) {
	today := []string{""}
	switch folder {
	case "cmd/mapgossip":
		return suite{tools: "bash systemd-analyze"}, nil
	case "test/e2e/combinations", "test/e2e/everyday", "test/e2e/nat":
		return suite{agents: today}, nil
	case "test/upgrade":
		return suite{agents: append(today, upgrade.Previous())}, nil
	case "test/manual/readme":
		return suite{
			agents:  today,
			tools:   "bash bpftool clang curl env install jq make sleep socat ss sysctl tc xdp-filter",
			folders: []string{"/usr/lib/*/bpf", "/usr/include/asm-generic", "/usr/include/bpf", "/usr/include/linux", "/usr/include/*/asm"},
		}, nil
	}
	if strings.HasPrefix(folder+"/", "test/") {
		return suite{}, fmt.Errorf("the suite %s is not prepared for a guest: run it without HOOKS=1, or add its needs to test/cmd/labrun/suite.go", folder)
	}
	return suite{}, nil
}

// addSuite prepares the guest for the tests of the package in the working directory. It builds
// their agents into the folder scratch.
func (r *runs) addSuite(ctx context.Context, scratch string) error {
	out, err := exec.CommandContext(ctx, "go", "list", "-f", "{{.Module.Dir}}\n{{.Dir}}").Output()
	if err != nil {
		return fmt.Errorf("find the suite's package: %w; pass labrun -suite to go test -exec", err)
	}
	root, dir, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
	folder, err := filepath.Rel(root, dir)
	if err != nil {
		return err
	}
	s, err := suiteOf(folder)
	if err != nil {
		return err
	}
	for _, commit := range s.agents {
		program, err := agenttest.Build(ctx, scratch, commit)
		if err != nil {
			return err
		}
		r.files["/lab/"+filepath.Base(program)] = program
	}
	table, err := agenttest.SyscallTable(ctx)
	if err != nil {
		return err
	}
	r.files["/lab/"+filepath.Base(table)] = table

	r.host.ByInstructions = true
	// The emulator is slow to count the steps of string instructions, and to walk five page tables.
	r.host.Words = "init_on_alloc=0 clearcpuid=erms,fsrm,fsrs,rep_good no5lvl"
	r.dir, r.folders = path.Join(guestSource, folder), s.folders
	r.tools = append(r.tools, strings.Fields(commonTools+" "+s.tools)...)
	r.env = append(r.env, agenttest.HooksVariable+"=1", agenttest.ProgramsVariable+"=/lab")
	for _, name := range []string{"MAPGOSSIP_SEED", "MAPGOSSIP_EXHAUSTIVE"} {
		r.env = append(r.env, name+"="+os.Getenv(name))
	}
	// Parallel tests would share the instructions of one CPU, and run each other's hooks.
	r.argv = append(r.argv, "-test.parallel=1", "-test.v")
	return r.addSource(root)
}

// checkTested returns an error if the verbose output of a suite that has succeeded shows that it
// tested nothing.
func checkTested(output string) error {
	if !strings.Contains(output, "--- PASS: ") || strings.Contains(output, "testing: warning: no tests to run") {
		return errors.New("the guest skipped every test, or none matched: correct -run, or choose a kernel that the tests accept")
	}
	return nil
}

// addSource copies the source tree to the guest, without hidden folders and build results.
func (r *runs) addSource(root string) error {
	return fs.WalkDir(os.DirFS(root), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil || name == ".":
			return err
		case entry.IsDir() && (name[0] == '.' || slices.Contains([]string{"bin", "dist"}, name)):
			return fs.SkipDir
		case entry.Type().IsRegular():
			r.files[path.Join(guestSource, name)] = filepath.Join(root, name)
		}
		return nil
	})
}
