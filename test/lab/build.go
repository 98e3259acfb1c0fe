package lab

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"

	"golang.org/x/sys/unix"
)

const (
	initPackage  = "github.com/mapgossip/mapgossip/test/cmd/labinit"
	initVariable = "MAPGOSSIP_LABINIT" // path of a labinit to use
)

// Build compiles a Go package of this module to a static program for hosts of
// this machine's architecture. arguments are those of go build, or of go test
// -c if the first one is "test". The working directory must be in the module.
func Build(ctx context.Context, to, pkg string, arguments ...string) error {
	return BuildFor(ctx, runtime.GOARCH, to, pkg, arguments...)
}

// BuildFor is Build for another architecture, as in HostConfig.Arch.
func BuildFor(ctx context.Context, arch, to, pkg string, arguments ...string) error {
	return build(ctx, ".", arch, to, pkg, arguments)
}

// BuildIn is Build for the module in the folder source. The path to must be absolute.
func BuildIn(ctx context.Context, source, to, pkg string) error {
	return build(ctx, source, runtime.GOARCH, to, pkg, nil)
}

func build(ctx context.Context, source, arch, to, pkg string, arguments []string) error {
	line := []string{"build"}
	if len(arguments) > 0 && arguments[0] == "test" {
		line, arguments = []string{"test", "-c"}, arguments[1:]
	}
	line = append(line, "-trimpath", "-ldflags=-s -w", "-o", to)
	cmd := exec.CommandContext(ctx, "go", append(append(line, arguments...), pkg)...)
	cmd.Dir = source
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOOS=linux", "GOARCH="+arch)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build %s: %w\n%s", pkg, err, out)
	}
	return nil
}

// findInits returns a labinit for each architecture of the hosts.
func findInits(ctx context.Context, hosts []HostConfig, folder string) (map[string]string, error) {
	inits := make(map[string]string)
	for _, h := range hosts {
		if inits[h.Arch] != "" {
			continue
		}
		path, err := findInit(ctx, h.Arch, folder)
		if err != nil {
			return nil, err
		}
		inits[h.Arch] = path
	}
	return inits, nil
}

// findInit puts a labinit into folder and returns its path. For this machine's
// architecture it returns the program that the environment names, if there is
// one. It links labinit each time, which is quick if nothing has changed.
func findInit(ctx context.Context, arch, folder string) (string, error) {
	name := "labinit"
	if arch != runtime.GOARCH {
		name += "-" + arch
	} else if path := os.Getenv(initVariable); path != "" {
		return path, nil
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", fmt.Errorf("find a place for labinit: %w; set XDG_CACHE_HOME", err)
	}
	cache = filepath.Join(cache, "mapgossip")
	if err := os.MkdirAll(cache, 0o755); err != nil {
		return "", err
	}
	lock, err := os.OpenFile(filepath.Join(cache, name+".lock"), os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return "", err
	}
	defer lock.Close()
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX); err != nil {
		return "", fmt.Errorf("lock %s: %w", lock.Name(), err)
	}
	last := filepath.Join(cache, name)
	if err := BuildFor(ctx, arch, last, initPackage); err != nil {
		return "", err
	}
	// Copy it, because another lab may build it again at the same time.
	b, err := os.ReadFile(last)
	if err != nil {
		return "", err
	}
	path := filepath.Join(folder, name)
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	return path, os.WriteFile(path, b, 0o755)
}
