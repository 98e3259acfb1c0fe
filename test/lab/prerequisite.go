package lab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/test/lab/kernels"
	"github.com/mapgossip/mapgossip/test/tools"
)

// Emulator returns the program that runs guests of that architecture, or "".
// Pass it to Install if the architecture is not this machine's.
func Emulator(arch string) string {
	e, _ := emulatorOf(arch)
	return e.program
}

// Install installs those of the programs that this machine lacks, and the emulator and xz
// unless the hosts are native. It first prints to w what it installs.
func Install(ctx context.Context, w io.Writer, programs ...string) error {
	if mode, _ := choose(Config{Mode: Mode(os.Getenv(modeVariable)), Progress: io.Discard}); mode != Native {
		programs = append([]string{Emulator(runtime.GOARCH), "xz"}, programs...)
	}
	release, _ := os.ReadFile("/etc/os-release")
	if os.Geteuid() == 0 && bytes.Contains(release, []byte("VERSION_CODENAME=bookworm\n")) {
		if err := installNewerEmulators(ctx, w, programs); err != nil && ctx.Err() == nil {
			fmt.Fprintf(w, "no newer QEMU, so kernels of guests will panic now and then: %v\n", err)
		}
	}
	return tools.Install(ctx, w, programs...)
}

// tooOld reports whether the program is QEMU 7, which Debian 12 has. Under that, kernels panic
// now and then: it can execute the old version of an instruction that the kernel has patched.
func tooOld(program string) bool {
	version, _ := exec.Command(findTool(program), "--version").Output()
	return bytes.HasPrefix(version, []byte("QEMU emulator version 7."))
}

// installNewerEmulators installs the emulators among programs from Debian 12's backports, if one is missing or too
// old. It also renews the other emulators of the machine, because all must have the same version.
func installNewerEmulators(ctx context.Context, w io.Writer, programs []string) error {
	var packages []string
	needed := false
	for _, e := range emulators() {
		wanted, old := slices.Contains(programs, e.program), tooOld(e.program)
		if old || wanted && findTool(e.program) == e.program {
			packages, needed = append(packages, e.debian), needed || wanted
		}
	}
	if !needed {
		return nil
	}
	folder, err := os.MkdirTemp("", "mapgossip-qemu-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(folder)
	fmt.Fprintf(w, "installing %s from bookworm-backports: under Debian 12's own version, kernels panic now and then\n", strings.Join(packages, " "))
	files, err := kernels.Download(ctx, "bookworm-backports", folder, append(packages, "qemu-system-common", "qemu-system-data", "seabios")...)
	if err != nil {
		return err
	}
	return aptInstall(ctx, files...)
}

// aptInstall runs "apt-get install" with these options and packages.
func aptInstall(ctx context.Context, arguments ...string) error {
	install := append([]string{"install", "-q", "-y", "--no-install-recommends"}, arguments...)
	if err := apt(ctx, install...); err == nil {
		return nil
	}
	// A new container may have old package lists, or none.
	if err := apt(ctx, "update", "-q"); err != nil {
		return err
	}
	return apt(ctx, install...)
}

// apt runs apt-get as soon as other programs have installed what they need, package
// tools included. The error contains its output.
func apt(ctx context.Context, arguments ...string) error {
	turn, err := os.OpenFile("/tmp/mapgossip.install", os.O_CREATE|os.O_RDONLY, 0o644)
	if err != nil {
		return err
	}
	defer turn.Close()
	if err := unix.Flock(int(turn.Fd()), unix.LOCK_EX); err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "apt-get", append([]string{"-o", "DPkg::Lock::Timeout=600"}, arguments...)...)
	cmd.Env = append(os.Environ(), "DEBIAN_FRONTEND=noninteractive")
	if out, err := cmd.CombinedOutput(); err != nil {
		if errors.Is(err, exec.ErrNotFound) {
			return fmt.Errorf("install what is missing: %w; install it by this machine's own means", err)
		}
		return fmt.Errorf("apt-get %s: %w\n%s", arguments[0], err, out)
	}
	return nil
}

// findTool also searches the directories of root's programs. If the program is
// not there, it returns name.
func findTool(name string) string {
	if path, err := exec.LookPath(name); err == nil {
		if abs, err := filepath.Abs(path); err == nil {
			return abs
		}
	}
	for _, folder := range []string{"/usr/sbin", "/sbin", "/usr/local/sbin"} {
		if path, err := exec.LookPath(filepath.Join(folder, name)); err == nil {
			return path
		}
	}
	return name
}
