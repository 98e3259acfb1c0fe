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
	"github.com/mapgossip/mapgossip/internal/config"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Before memlockUntil, Linux 5.11, maps and programs may count against RLIMIT_MEMLOCK. On a kernel with
// backports, the agent then keeps a capability that it does not use.
const memlockUntil = 5<<8 | 11

// demands is what a running agent needs of the kernel. It needs it for good, because it
// opens and captures a map again when a program replaces it.
type demands struct {
	kernel  int      // major<<8 | minor
	records bool     // capture may use hooks, or maps have fields: programs read their types and write them in place
	symbols bool     // hooks look addresses up in /proc/kallsyms
	byID    bool     // a target is id: or name:, or an outer map
	closed  []string // files that this user cannot open without capabilities
	foreign string   // the keyring, if it has another owner or group
}

// demandsOf examines the files that o names. For a file that does not exist it examines
// the nearest directory that does.
func demandsOf(o config.Options) (demands, error) {
	version, err := kernelVersion()
	if err != nil {
		return demands{}, err
	}
	d := demands{kernel: version, records: o.Config.Capture != mapwatch.ModeScan}
	d.symbols = o.Config.Capture != mapwatch.ModeScan && mapwatch.HooksNeedAddresses()
	var files []string
	var targets []string
	for _, m := range o.Config.Maps {
		if targets = append(targets, m.Target); m.Into != "" {
			targets = append(targets, m.Into)
		}
		m, _ = option.WithProfile(m) // Validate reports the error
		fields := option.Parse(m).FieldList
		d.records = d.records || len(fields) > 0 || m.Profile != ""
		for _, f := range fields {
			if f.In != "" {
				targets = append(targets, f.In)
			}
		}
	}
	for _, text := range targets {
		target, err := mapwatch.ParseTarget(text)
		if err != nil {
			return demands{}, err
		}
		if outer, inner := target.Outer(); inner { // the maps in it are opened by ID; in a directory they are not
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
		if strange, err := foreignOwner(o.KeyringFile); err != nil {
			return demands{}, err
		} else if strange {
			d.foreign = o.KeyringFile
		}
		files = append(files, o.KeyringFile, filepath.Dir(o.KeyringFile))
	}
	for _, e := range []api.Endpoint{o.HTTP, o.Metrics} {
		if e.Network == "unix" {
			files = append(files, filepath.Dir(e.Address)) // Listen and Close remove the socket
		}
	}
	d.closed, err = closedFiles(files)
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

// foreignOwner reports whether a file that replaces this one would need another owner or
// group than this process gives it.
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

// closedFiles returns those paths that this user cannot read and write without a
// capability. It asks the kernel, in a thread that has its capabilities disabled for that
// time, so that access lists and security modules count too. A kernel before 5.8 cannot
// be asked; then every path is returned.
//
// The thread does not drop its capabilities: when the process drops some later, the
// runtime ends it if one thread has fewer than the others.
func closedFiles(paths []string) (closed []string, err error) {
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
			closed = append(closed, path)
		}
	}
	if err := unix.Capset(&header, &before[0]); err != nil {
		return nil, fmt.Errorf("take the capabilities of this thread back: %w", err) // the thread stays locked: nothing else may use it
	}
	runtime.UnlockOSThread()
	return closed, nil
}

// faccess checks a file with the effective capabilities. access(2) would use everything
// that root could have.
func faccess(path string, mode uint32) unix.Errno {
	name, err := unix.BytePtrFromString(path)
	if err != nil {
		return unix.EINVAL
	}
	dir := unix.AT_FDCWD
	_, _, errno := unix.Syscall6(unix.SYS_FACCESSAT2, uintptr(dir), uintptr(unsafe.Pointer(name)), uintptr(mode), unix.AT_EACCESS, 0, 0)
	return errno
}

// kept returns the capabilities to keep, of those that the process has.
func (d demands) kept(has func(cap.Value) bool) []cap.Value {
	var kept []cap.Value
	keep := func(wanted bool, v cap.Value) {
		if wanted && has(v) && !slices.Contains(kept, v) {
			kept = append(kept, v)
		}
	}
	narrow := has(cap.BPF) && (has(cap.PERFMON) || !d.records)
	keep(true, cap.BPF)
	keep(d.records, cap.PERFMON)
	keep(d.byID || !narrow, cap.SYS_ADMIN)
	keep(d.kernel < memlockUntil, cap.SYS_RESOURCE)
	keep(d.symbols, cap.SYSLOG)
	keep(len(d.closed) > 0, cap.DAC_OVERRIDE)
	keep(len(d.closed) > 0 && !has(cap.DAC_OVERRIDE), cap.DAC_READ_SEARCH)
	keep(d.foreign != "", cap.CHOWN)
	return kept
}

// dropPrivileges drops every capability that the agent does not need, in all threads and
// for good. A program that the agent executes does not get them back.
//
// Call it after node.New and after Listen: they need more. Afterwards a Node needs only
// what demands says. It returns the capabilities that are gone.
func dropPrivileges(d demands, log *slog.Logger) (dropped []cap.Value, err error) {
	kept := d.kept(holds)
	for v := range cap.MaxBits() {
		if holds(v) && !slices.Contains(kept, v) {
			dropped = append(dropped, v)
		}
	}
	override := slices.Contains(kept, cap.DAC_OVERRIDE) || slices.Contains(kept, cap.DAC_READ_SEARCH)
	if err := unset(kept); err != nil {
		return nil, fmt.Errorf("drop capabilities: %w", err)
	}
	names := make([]string, 0, len(kept))
	for _, v := range kept {
		names = append(names, strings.ToUpper(v.String()))
	}
	slices.Sort(names)
	log.Info("capabilities dropped", "kept", strings.Join(names, " "))
	if override {
		log.Warn("file modes are overridden: give these files to this user, so that CAP_DAC_OVERRIDE can be dropped",
			"files", strings.Join(d.closed, " "), "uid", os.Geteuid())
	}
	return dropped, nil
}

// holds reports whether this process has a capability.
func holds(v cap.Value) bool {
	held, err := cap.GetProc().GetFlag(cap.Permitted, v)
	return err == nil && held // an error means that this kernel has no such capability
}

// unset leaves the process only the kept capabilities.
//
// The bounding set stays as it is: with no_new_privs, an executed program has at most the
// capabilities of this process (security/commoncap.c, cap_bprm_creds_from_file). Emptying
// the set takes a system call for each of its 41 capabilities in all threads, and the Go
// runtime stops everything else during each. With 16 busy processes on one CPU that took
// 10 s.
func unset(kept []cap.Value) error {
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

// dropPrivileges drops the capabilities that the options in force do not need, once the state
// directory has answered. Each thread must take part, so a thread that waits for a stalled disk would
// stop the whole process. In that case dropPrivileges returns nil at once, and drops them later.
func (r *reloader) dropPrivileges(ctx context.Context, stateOpened <-chan struct{}) error {
	drop := func() error {
		r.mu.Lock()
		defer r.mu.Unlock()
		d, err := demandsOf(r.options)
		if err != nil {
			return fmt.Errorf("find out which capabilities to keep: %w", err)
		}
		r.dropped, err = dropPrivileges(d, r.log)
		return err
	}
	select {
	case <-stateOpened:
		return drop()
	default:
	}
	r.log.Warn("the agent keeps its capabilities until the disk of the state directory answers")
	go func() {
		select {
		case <-ctx.Done():
		case <-stateOpened:
			if err := drop(); err != nil {
				r.log.Error("the agent still has all capabilities: restart it", "error", err)
			}
		}
	}()
	return nil
}
