package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

type mount struct {
	kind, at string
	options  string
	optional bool // some kernels do not have it
}

// ofHost are the file systems that each host has for itself.
var ofHost = []mount{
	{kind: "proc", at: "/proc"},
	{kind: "sysfs", at: "/sys"},
	{kind: "tmpfs", at: "/run", options: "mode=0755"},
	{kind: "tmpfs", at: "/tmp", options: "mode=1777"},
	{kind: "bpf", at: "/sys/fs/bpf", options: "mode=0700"},
	{kind: "cgroup2", at: "/sys/fs/cgroup", optional: true},
	{kind: "tracefs", at: "/sys/kernel/tracing", optional: true},
	{kind: "debugfs", at: "/sys/kernel/debug", optional: true},
	{kind: "securityfs", at: "/sys/kernel/security", optional: true},
}

func mountAll(root string, all []mount) error {
	for _, m := range all {
		at := filepath.Join(root, m.at)
		err := os.MkdirAll(at, 0o755)
		if err == nil {
			err = unix.Mount(m.kind, at, m.kind, unix.MS_NOSUID, m.options)
		}
		if err != nil && !m.optional {
			return fmt.Errorf("mount %s at %s: %w", m.kind, at, err)
		}
	}
	return nil
}

func mountGuest() error {
	err := mountAll("/", []mount{
		{kind: "devtmpfs", at: "/dev", options: "mode=0755"},
		{kind: "devpts", at: "/dev/pts", optional: true},
		{kind: "tmpfs", at: "/dev/shm", options: "mode=1777", optional: true},
	})
	if err != nil {
		return err
	}
	// Shell scripts use these links, which udev creates on a real machine.
	for name, target := range map[string]string{"fd": "/proc/self/fd", "stdin": "fd/0", "stdout": "fd/1", "stderr": "fd/2"} {
		if err := os.Symlink(target, "/dev/"+name); err != nil {
			return err
		}
	}
	return mountAll("/", ofHost)
}

// setRoot makes a new root for the host in its own mount namespace. It has the
// host's own file systems, and the rest of the machine's read-only.
func setRoot() error {
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("make mounts private: %w", err)
	}
	const root = "/tmp"
	if err := unix.Mount("lab", root, "tmpfs", unix.MS_NOSUID, "mode=0755"); err != nil {
		return fmt.Errorf("mount the root: %w", err)
	}
	own := map[string]bool{"/lab": true, "/dev": true}
	for _, m := range ofHost {
		own["/"+strings.Split(m.at, "/")[1]] = true
	}
	entries, err := os.ReadDir("/")
	if err != nil {
		return err
	}
	for _, e := range entries {
		if own["/"+e.Name()] {
			continue
		}
		if err := showReadOnly(root, e); err != nil {
			return err
		}
	}
	if err := bind("/dev", root+"/dev"); err != nil {
		return err
	}
	if err := os.Mkdir(root+"/lab", 0o755); err != nil {
		return err
	}
	// The machine's mounts below /tmp are visible only until the host's own
	// /tmp is mounted.
	if err := mountAll(root, ofHost); err != nil {
		return err
	}
	if err := os.Chdir(root); err != nil {
		return err
	}
	// pivot_root fails if the root is an initramfs. Moving the mount always
	// works.
	if err := unix.Mount(".", "/", "", unix.MS_MOVE, ""); err != nil {
		return fmt.Errorf("move the root: %w", err)
	}
	if err := unix.Chroot("."); err != nil {
		return fmt.Errorf("change root: %w", err)
	}
	return os.Chdir("/")
}

// showReadOnly makes one entry of the machine's root visible to the host.
func showReadOnly(root string, e os.DirEntry) error {
	from, to := "/"+e.Name(), filepath.Join(root, e.Name())
	switch {
	case e.Type() == os.ModeSymlink:
		target, err := os.Readlink(from)
		if err != nil {
			return err
		}
		return os.Symlink(target, to)
	case e.IsDir() || e.Type().IsRegular():
		if err := bind(from, to); err != nil {
			return err
		}
		attr := unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY}
		if err := unix.MountSetattr(unix.AT_FDCWD, to, unix.AT_RECURSIVE, &attr); err != nil {
			return fmt.Errorf("make %s read-only: %w (needs Linux 5.12)", from, err)
		}
	}
	return nil // leave out sockets and the like
}

func bind(from, to string) error {
	st, err := os.Stat(from)
	if err != nil {
		return err
	}
	if st.IsDir() {
		err = os.Mkdir(to, 0o755)
	} else {
		err = os.WriteFile(to, nil, 0o644)
	}
	if err != nil {
		return err
	}
	if err := unix.Mount(from, to, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		return fmt.Errorf("bind %s: %w", from, err)
	}
	return nil
}
