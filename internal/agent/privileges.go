package agent

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
	"kernel.org/pub/linux/libs/security/libcap/cap"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

// memlockUntil, Linux 5.11, is the first kernel that does not charge maps and programs to RLIMIT_MEMLOCK. On
// older kernels the agent keeps the capability to raise that limit, even if a backport makes it unnecessary.
const memlockUntil = 5<<8 | 11

// typeReaderSince, Linux 5.13, is the first kernel on which CAP_PERFMON is enough to read the types of a map.
const typeReaderSince = 5<<8 | 13

// requirements are the facts that decide which capabilities the agent keeps. They hold for the agent's
// whole life, because the agent opens and captures a map again whenever a loader replaces the map.
type requirements struct {
	kernel         int      // kernel is the Linux version, as major<<8 | minor.
	noKernelReads  bool     // noKernelReads means that BPF programs cannot read the kernel's memory.
	symbols        bool     // symbols means that the hooks need addresses from /proc/kallsyms.
	byID           bool     // byID means that a map is opened by ID, as id:, name: and inner maps are.
	netAdmin       bool     // netAdmin means that a dev: target needs CAP_NET_ADMIN on this kernel.
	inaccessible   []string // inaccessible lists the files that this user cannot open without capabilities.
	foreignKeyring string   // foreignKeyring is the keyring's path if rewriting the file needs chown(2).
}

// requirementsOf derives the requirements from the options, and from the permissions of the files that the
// options name. A missing file is judged by its nearest existing directory.
func requirementsOf(o config.Options) (requirements, error) {
	version, err := kernelVersion()
	if err != nil {
		return requirements{}, err
	}
	d := requirements{kernel: version, noKernelReads: !mapwatch.ProgramsCanReadKernel()}
	d.symbols = o.Config.Capture != mapwatch.ModeScan && mapwatch.HooksNeedAddresses()
	var files []string
	var targets []string
	for _, m := range o.Config.Maps {
		m, _ = option.WithProfile(m) // Config.Validate has already reported an invalid profile.
		parsed := option.Parse(m)
		if option.IsDirectoryPattern(parsed) {
			files = append(files, m.Target)
		} else {
			targets = append(targets, m.Target)
		}
		if m.Into != "" {
			targets = append(targets, m.Into)
		}
		for _, a := range parsed.Allocators {
			targets = append(targets, a.Target)
		}
		for _, f := range parsed.FieldList {
			if f.In != "" {
				targets = append(targets, f.In)
			}
		}
	}
	for _, text := range targets {
		target, err := mapwatch.ParseTarget(text)
		if err != nil {
			return requirements{}, err
		}
		if target.Device != "" {
			d.netAdmin = mapwatch.DeviceNeedsNetAdmin()
		}
		if outer, inner := target.Outer(); inner { // PATH/* needs map IDs if PATH is a map of maps, but not if PATH is a directory.
			if stat, err := os.Stat(outer.Path); err != nil || !stat.IsDir() {
				d.byID, target = true, outer
			}
		}
		if target.Path == "" {
			d.byID = true
		} else {
			files = append(files, target.Path)
		}
	}
	for _, dir := range []string{o.Config.StateDir, o.Config.CapturePins} {
		if dir != "" {
			files = append(files, dir)
		}
	}
	if o.KeyringFile != "" {
		if foreign, err := foreignOwner(o.KeyringFile); err != nil {
			return requirements{}, err
		} else if foreign {
			d.foreignKeyring = o.KeyringFile
		}
		files = append(files, o.KeyringFile, filepath.Dir(o.KeyringFile))
	}
	for _, e := range []api.Endpoint{o.HTTP, o.Metrics} {
		if e.Network == "unix" {
			files = append(files, filepath.Dir(e.Address)) // Removing the socket needs write access to its directory.
		}
	}
	d.inaccessible, err = inaccessibleFiles(files)
	return d, err
}

func kernelVersion() (int, error) {
	var name unix.Utsname
	if err := unix.Uname(&name); err != nil {
		return 0, fmt.Errorf("read the kernel's version: %w", err)
	}
	var major, minor int
	release := unix.ByteSliceToString(name.Release[:])
	if _, err := fmt.Sscanf(release, "%d.%d", &major, &minor); err != nil {
		return 0, fmt.Errorf("read the kernel's version %q: %w", release, err)
	}
	return major<<8 | min(minor, 0xff), nil
}

// foreignOwner reports whether a file belongs to another user, or to a group that this process is not in.
func foreignOwner(path string) (bool, error) {
	var stat unix.Stat_t
	if err := unix.Stat(path, &stat); err != nil {
		return false, fmt.Errorf("look at %s: %w", path, err)
	}
	groups, err := os.Getgroups()
	if err != nil {
		return false, fmt.Errorf("read the groups of this process: %w", err)
	}
	gid := int(stat.Gid)
	return int(stat.Uid) != os.Geteuid() || gid != os.Getegid() && !slices.Contains(groups, gid), nil
}

// inaccessibleFiles returns the paths that this user cannot read and write without capabilities. It asks
// the kernel, so that ACLs and security modules count. Before Linux 5.8, which added faccessat2(2), it
// returns every path.
//
// The calling thread disables its capabilities only temporarily: the Go runtime would abort the later drop
// in all threads if one thread had fewer capabilities than the others.
func inaccessibleFiles(paths []string) (inaccessible []string, err error) {
	runtime.LockOSThread()
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var before [2]unix.CapUserData
	if err := unix.Capget(&header, &before[0]); err != nil {
		runtime.UnlockOSThread()
		return nil, fmt.Errorf("read the capabilities of this thread: %w", err)
	}
	without := before
	without[0].Effective, without[1].Effective = 0, 0
	if err := unix.Capset(&header, &without[0]); err != nil {
		runtime.UnlockOSThread()
		return nil, fmt.Errorf("try files without capabilities: %w", err)
	}
	for _, path := range paths {
		at := path
		for faccess(at, unix.F_OK) == unix.ENOENT && at != filepath.Dir(at) {
			at = filepath.Dir(at)
		}
		mode := uint32(unix.R_OK | unix.W_OK)
		if stat, e := os.Stat(at); e == nil && stat.IsDir() {
			mode |= unix.X_OK
		}
		// No capability makes a read-only file system writable.
		if e := faccess(at, mode); e != 0 && e != unix.EROFS && e != unix.ENOENT {
			inaccessible = append(inaccessible, path)
		}
	}
	if err := unix.Capset(&header, &before[0]); err != nil {
		// The thread stays locked, so that no other goroutine runs without capabilities.
		return nil, fmt.Errorf("take the capabilities of this thread back: %w", err)
	}
	runtime.UnlockOSThread()
	return inaccessible, nil
}

// faccess checks access to a file with the effective capabilities. For root, access(2) would use the
// permitted set instead.
func faccess(path string, mode uint32) unix.Errno {
	name, err := unix.BytePtrFromString(path)
	if err != nil {
		return unix.EINVAL
	}
	dir := unix.AT_FDCWD
	_, _, errno := unix.Syscall6(unix.SYS_FACCESSAT2, uintptr(dir), uintptr(unsafe.Pointer(name)), uintptr(mode), unix.AT_EACCESS, 0, 0)
	return errno
}

// kept returns the capabilities that the agent keeps: those that d requires and that the process holds, according to the
// function "has".
func (d requirements) kept(has func(cap.Value) bool) []cap.Value {
	var kept []cap.Value
	keep := func(wanted bool, v cap.Value) {
		if wanted && has(v) && !slices.Contains(kept, v) {
			kept = append(kept, v)
		}
	}
	narrow := has(cap.BPF) && has(cap.PERFMON)
	// Only its types tell whether a later kernel map has the layout of the one that it replaces.
	typesNeedAdmin := d.kernel < typeReaderSince || d.noKernelReads
	keep(true, cap.BPF)
	keep(true, cap.PERFMON)
	keep(d.byID || typesNeedAdmin || !narrow, cap.SYS_ADMIN)
	keep(d.kernel < memlockUntil, cap.SYS_RESOURCE)
	keep(d.netAdmin, cap.NET_ADMIN)
	keep(d.symbols, cap.SYSLOG)
	keep(len(d.inaccessible) > 0, cap.DAC_OVERRIDE)
	keep(len(d.inaccessible) > 0 && !has(cap.DAC_OVERRIDE), cap.DAC_READ_SEARCH)
	keep(d.foreignKeyring != "", cap.CHOWN)
	return kept
}

// dropPrivileges permanently drops, in all threads, every capability that d does not require, and returns
// the dropped capabilities. Call it after node.New and after binding the listeners, because both may need
// more.
func dropPrivileges(d requirements, log *slog.Logger, board *finding.Board) (dropped []cap.Value, err error) {
	kept := d.kept(hasCapability)
	for v := range cap.MaxBits() {
		if hasCapability(v) && !slices.Contains(kept, v) {
			dropped = append(dropped, v)
		}
	}
	override := slices.Contains(kept, cap.DAC_OVERRIDE) || slices.Contains(kept, cap.DAC_READ_SEARCH)
	if err := keepOnly(kept); err != nil {
		return nil, fmt.Errorf("drop capabilities: %w", err)
	}
	names := make([]string, 0, len(kept))
	for _, v := range kept {
		names = append(names, strings.ToUpper(v.String()))
	}
	slices.Sort(names)
	log.Info("capabilities dropped", "kept", strings.Join(names, " "))
	if override {
		f := status.Finding{Code: status.CodeFileModes, Evidence: "file modes are overridden for " + strings.Join(d.inaccessible, ", "),
			Remedy: "give these files to the agent's user and restart the agent, so that CAP_DAC_OVERRIDE can be dropped"}
		board.Set(f, "files", strings.Join(d.inaccessible, " "), "uid", os.Geteuid())
	}
	return dropped, nil
}

// hasCapability reports whether a capability is in the permitted set of this process.
func hasCapability(v cap.Value) bool {
	held, err := cap.GetProc().GetFlag(cap.Permitted, v)
	return err == nil && held // An error means that this kernel does not know the capability.
}

// keepOnly drops all capabilities of the process except those in kept.
//
// The bounding set stays as it is: with no_new_privs, an executed program has at most the
// capabilities of this process (security/commoncap.c, cap_bprm_creds_from_file). Emptying
// the set takes a system call for each of its 41 capabilities in all threads, and the Go
// runtime stops everything else during each. With 16 busy processes on one CPU that took
// 10 s.
func keepOnly(kept []cap.Value) error {
	if _, err := cap.Prctlw(unix.PR_SET_NO_NEW_PRIVS, 1); err != nil {
		return fmt.Errorf("forbid new privileges: %w", err)
	}
	if err := cap.ResetAmbient(); err != nil {
		return fmt.Errorf("ambient set: %w", err)
	}
	left := cap.NewSet()
	for _, flag := range []cap.Flag{cap.Permitted, cap.Effective} {
		if err := left.SetFlag(flag, true, kept...); err != nil {
			return err
		}
	}
	return left.SetProc()
}

// dropPrivileges drops the unneeded capabilities once the state directory has been opened. Every thread
// takes part in the drop, so a thread that waits for a stalled disk would block the whole process. If the
// directory is not open yet, dropPrivileges returns nil and finishes in the background.
func (r *reloader) dropPrivileges(ctx context.Context, stateOpened <-chan struct{}) error {
	drop := func() error {
		r.mu.Lock()
		defer r.mu.Unlock()
		d, err := requirementsOf(r.options)
		if err != nil {
			return fmt.Errorf("find out which capabilities to keep: %w", err)
		}
		r.dropped, err = dropPrivileges(d, r.log, r.board)
		return err
	}
	select {
	case <-stateOpened:
		return drop()
	default:
	}
	kept := status.Finding{Code: status.CodeCapabilitiesKept, Evidence: "the agent keeps its capabilities until the disk of the state directory answers"}
	r.board.Set(kept)
	go func() {
		select {
		case <-ctx.Done():
		case <-stateOpened:
			if err := drop(); err != nil {
				failed := status.Finding{Code: status.CodeCapabilitiesNotDropped, Evidence: "the agent still has all capabilities", Remedy: "restart it"}
				r.board.Set(failed, "error", err)
			}
			r.board.Clear(status.CodeCapabilitiesKept, "")
		}
	}()
	return nil
}
