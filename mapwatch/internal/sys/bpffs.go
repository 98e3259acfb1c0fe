//go:build linux

package sys

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
	"github.com/mapgossip/mapgossip/internal/sys/selinux"
)

// OnBPFFS reports whether path is on a BPF file system.
func OnBPFFS(path string) bool {
	var fs unix.Statfs_t
	// If the file system cannot be read, assume a BPF file system.
	return unix.Statfs(path, &fs) != nil || uint32(fs.Type) == unix.BPF_FS_MAGIC
}

// MakePinDir creates a private directory on a BPF file system if it is missing, and checks that
// this process may write to it.
func MakePinDir(dir string) error {
	there := filepath.Clean(dir)
	for {
		_, err := os.Stat(there)
		if err == nil {
			break
		}
		if !errors.Is(err, fs.ErrNotExist) || there == filepath.Dir(there) {
			return ExplainPinError(err)
		}
		there = filepath.Dir(there)
	}
	if !OnBPFFS(there) {
		return fmt.Errorf("%s is not on a BPF file system; mount one there (mount -t bpf bpf %s) or choose a directory below /sys/fs/bpf", there, there)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return ExplainPinError(err)
	}
	if err := unix.Faccessat(unix.AT_FDCWD, dir, unix.R_OK|unix.W_OK|unix.X_OK, unix.AT_EACCESS); err != nil {
		return ExplainPinError(&fs.PathError{Op: "access", Path: dir, Err: err})
	}
	return nil
}

// ExplainPinError adds to an error of the file system what the user can do.
func ExplainPinError(err error) error {
	if denial := NotPermitted(selinux.PathDenial(err)); denial != nil {
		return fmt.Errorf("%w: %w", err, denial)
	}
	return explainPinsUnder(apparmorProfile(), err)
}

// explainPinsUnder is ExplainPinError for a process that is held to an AppArmor profile; "": to none.
func explainPinsUnder(profile string, err error) error {
	if errors.Is(err, fs.ErrPermission) && profile != "" {
		return fmt.Errorf("%w: %w; the AppArmor profile %s probably forbids new files below /sys, as those of containers do: "+
			"run without it (--security-opt apparmor=unconfined; Kubernetes: appArmorProfile type Unconfined) or with one that allows them, "+
			"or mount the BPF file system at another path, such as /run/bpf, and name maps by that path", bpfmap.ErrPermission, err, profile)
	}
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w: %w; change the directory's owner or mode, or run as its owner", bpfmap.ErrPermission, err)
	}
	if errors.Is(err, unix.EROFS) {
		return fmt.Errorf("%w: %w; where systemd or a container closes /sys, make the directory before the start and open it (ReadWritePaths=, a mount)", bpfmap.ErrPermission, err)
	}
	return err
}
