// Package selinux tells a denial by SELinux from the other causes of EACCES.
//
// A confined process may read neither the audit log nor the policy, so the package decides by
// elimination: the process has an SELinux context, the host is not known to be permissive, and the
// file modes allow the access. A denied capability gives EPERM, as many other causes do, and is not
// recognised.
//
// HAZARD: an ACL, Landlock or a BPF security module can answer EACCES on a host with SELinux. The
// message then names SELinux, and the audit log that it points to has no denial.
package selinux

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// Access is a set of rights to a file, as in access(2).
type Access fs.FileMode

// These are the permission bits that make up an Access.
const (
	Search Access = 1 << iota
	Write
	Read
)

// errDenied is wrapped by every error that this package returns.
var errDenied = errors.New("SELinux denies that")

// Denial returns the cause and the remedy if SELinux caused err, and nil otherwise. err is the
// result of an operation that no file mode governs. The denial does not wrap err.
func Denial(err error) error {
	if !errors.Is(err, syscall.EACCES) {
		return nil
	}
	return readProcess(os.DirFS("/")).denial()
}

// FileDenial is Denial for an operation that needs that access to the file at path. If the file
// does not exist, the operation was to create it.
func FileDenial(err error, path string, access Access) error {
	if !errors.Is(err, syscall.EACCES) {
		return nil
	}
	return readProcess(os.DirFS("/")).fileDenial(path, access)
}

// PathDenial is FileDenial for the fs.PathError in err, which does not say what access was needed:
// the modes must allow both reading and writing. It returns nil if err has a denial already.
func PathDenial(err error) error {
	var failed *fs.PathError
	if !errors.As(err, &failed) || errors.Is(err, errDenied) {
		return nil
	}
	return FileDenial(failed.Err, failed.Path, Read|Write)
}

// process holds the credentials of this process that the kernel checks.
type process struct {
	domain       string // the SELinux domain; empty if SELinux denies the process nothing
	user         int
	groups       []int
	capabilities uint64 // the effective capability set
}

const (
	capDACOverride   = 1 << 1
	capDACReadSearch = 1 << 2

	// unmapped is the owner that a user namespace shows for files on which its capabilities do not
	// work.
	unmapped = 65534
)

var (
	// contextPattern matches an SELinux context. Other security modules use the same /proc file,
	// but their labels have spaces, or fewer or empty parts.
	contextPattern      = regexp.MustCompile(`^[\w.-]+:[\w.-]+:([\w.-]+)(?::[\w.,:-]+)?[\x00\n]*$`)
	capabilitiesPattern = regexp.MustCompile(`(?m)^CapEff:\s*([0-9a-f]+)$`)
)

// readProcess reads /proc and /sys below root. A file that cannot be read counts as empty:
// containers hide whether the host enforces its policy.
func readProcess(root fs.FS) process {
	read := func(name string) string {
		text, _ := fs.ReadFile(root, name)
		return string(text)
	}
	groups, _ := os.Getgroups()
	p := process{user: os.Geteuid(), groups: append(groups, os.Getegid())}
	if found := contextPattern.FindStringSubmatch(read("proc/self/attr/current")); found != nil && !strings.HasPrefix(read("sys/fs/selinux/enforce"), "0") {
		p.domain = found[1]
	}
	if found := capabilitiesPattern.FindStringSubmatch(read("proc/self/status")); found != nil {
		p.capabilities, _ = strconv.ParseUint(found[1], 16, 64)
	}
	return p
}

func (p process) denial() error {
	if p.domain == "" {
		return nil
	}
	return fmt.Errorf("%w to the domain %s ('ausearch -m avc' has the denial); allow it in the policy, or use another domain: "+
		"spc_t for a container, a script in /usr/libexec/keepalived for keepalived", errDenied, p.domain)
}

func (p process) fileDenial(path string, access Access) error {
	resolved, err := filepath.EvalSymlinks(path)
	if failed := (*fs.PathError)(nil); errors.As(err, &failed) {
		resolved = failed.Path // Use the path as far as its links could be resolved.
	}
	resolved, err = filepath.Abs(resolved)
	if err != nil || !p.modesAllow(resolved, access) {
		return nil
	}
	return p.denial()
}

// modesAllow reports whether no file mode along path forbids the access. A file that cannot be examined
// forbids nothing: either the mode of a directory above it is the cause, or no mode is.
func (p process) modesAllow(path string, access Access) bool {
	info, err := os.Stat(path)
	if err == nil && !p.modeAllows(info, access) {
		return false
	}
	parent := filepath.Dir(path)
	needs := Search
	if errors.Is(err, fs.ErrNotExist) {
		needs |= Write
	}
	return parent == path || p.modesAllow(parent, needs)
}

// modeAllows follows generic_permission in the kernel's fs/namei.c.
func (p process) modeAllows(info fs.FileInfo, access Access) bool {
	stat := info.Sys().(*syscall.Stat_t)
	granted := Access(info.Mode().Perm())
	switch {
	case int(stat.Uid) == p.user:
		granted >>= 6
	case slices.Contains(p.groups, int(stat.Gid)):
		granted >>= 3
	}
	capable := p.capabilities&capDACOverride != 0 || p.capabilities&capDACReadSearch != 0 && access&Write == 0
	return granted&access == access || capable && stat.Uid != unmapped
}
