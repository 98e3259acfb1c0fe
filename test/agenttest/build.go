package agenttest

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/mapgossip/mapgossip/test/lab"
	"github.com/mapgossip/mapgossip/test/need"
)

// ProgramsVariable is the environment variable that names a folder of built programs. A guest needs
// that folder, because it has no compiler.
const ProgramsVariable = "MAPGOSSIP_PROGRAMS"

// Main is the TestMain of a package whose tests share the programs that they build. Without it,
// each call of Program or Release links a program anew.
func Main(m *testing.M) {
	folder, err := os.MkdirTemp("", "mapgossip-programs-")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(folder)
	built.folder = folder
	m.Run()
}

// built has the programs of this test process.
var built struct {
	sync.Mutex
	folder string
}

// Program returns the path of this source tree's mapgossip. Its folder can be put on a PATH.
func Program(t testing.TB) string {
	t.Helper()
	return Release(t, "")
}

// Release returns the path of a commit's mapgossip. The commit "" is this source tree.
func Release(t testing.TB, commit string) string {
	t.Helper()
	if folder := os.Getenv(ProgramsVariable); folder != "" {
		return programIn(folder, commit)
	}
	if commit != "" {
		need.Commit(t, commit)
	}
	built.Lock()
	defer built.Unlock()
	folder := built.folder
	if folder == "" {
		folder = t.TempDir()
	}
	program, err := Build(t.Context(), folder, commit)
	if err != nil {
		t.Fatal(err)
	}
	return program
}

func programIn(folder, commit string) string { return filepath.Join(folder, "mapgossip"+commit) }

// Build builds a commit's mapgossip into folder unless it is there, and returns its path. The commit
// "" is this source tree. The working directory must be in the module.
func Build(ctx context.Context, folder, commit string) (string, error) {
	program := programIn(folder, commit)
	if _, err := os.Stat(program); err == nil {
		return program, nil
	}
	source := "."
	if commit != "" {
		source = program + ".source"
		defer os.RemoveAll(source)
		if err := Checkout(ctx, source, commit); err != nil {
			return "", err
		}
	}
	return program, lab.BuildIn(ctx, source, program, "github.com/mapgossip/mapgossip/cmd/mapgossip")
}

// Checkout creates the folder dir with the source of a commit of this repository.
func Checkout(ctx context.Context, dir, commit string) error {
	root, err := exec.CommandContext(ctx, "git", "rev-parse", "--show-toplevel").Output()
	if err != nil {
		return fmt.Errorf("find the git repository: %w", err)
	}
	for _, args := range [][]string{
		{"clone", "-q", "--shared", "--no-checkout", strings.TrimSpace(string(root)), dir},
		{"-C", dir, "checkout", "-q", "--detach", commit},
	} {
		if out, err := exec.CommandContext(ctx, "git", args...).CombinedOutput(); err != nil {
			return fmt.Errorf("git %s: %w\n%s", strings.Join(args, " "), err, out)
		}
	}
	return nil
}

// SyscallTable returns the path of the source file of golang.org/x/sys that numbers this
// architecture's system calls. Tests need it to confine an agent as the systemd unit does.
func SyscallTable(ctx context.Context) (string, error) {
	const name = "zsysnum_linux_" + runtime.GOARCH + ".go"
	if folder := os.Getenv(ProgramsVariable); folder != "" {
		return filepath.Join(folder, name), nil
	}
	folder, err := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}", "golang.org/x/sys").Output()
	if err != nil {
		return "", fmt.Errorf("find the module golang.org/x/sys: %w", err)
	}
	return filepath.Join(strings.TrimSpace(string(folder)), "unix", name), nil
}
