//go:build linux

package capture

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// Orphans returns the paths of the pinned captures that no Watch reads, on all BPF file systems that
// this process can see. It skips the directories that it may not read.
//
// A set does not say who pinned it. An orphan may thus belong to another agent that is restarting
// and needs the records, so only the operator can decide to remove it.
func Orphans() (paths []string) {
	var seen []fs.FileInfo // A bind mount shows a set a second time.
	isSet := setPattern().MatchString
	mounts, _ := os.ReadFile("/proc/thread-self/mounts")
	for _, root := range bpfMounts(string(mounts)) {
		_ = filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
			switch {
			case err != nil || !entry.IsDir():
				return nil
			case !sys.OnBPFFS(path):
				return fs.SkipDir
			case !isSet(entry.Name()):
				return nil
			}
			info, err := entry.Info()
			if err == nil && !slices.ContainsFunc(seen, func(s fs.FileInfo) bool { return os.SameFile(s, info) }) && isOrphan(path) {
				seen = append(seen, info)
				paths = append(paths, path)
			}
			return fs.SkipDir
		})
	}
	return paths
}

// bpfMounts returns the mount points of BPF file systems from a table in the format of fstab(5).
func bpfMounts(table string) (points []string) {
	unescape := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)
	for line := range strings.Lines(table) {
		if fields := strings.Split(line, " "); len(fields) > 2 && fields[2] == "bpf" {
			points = append(points, unescape.Replace(fields[1]))
		}
	}
	return points
}

// isOrphan reports whether a set has hooks, and no Watch has locked its directory. isOrphan takes a
// shared lock for an instant, because /proc/locks hides the agents of other PID namespaces.
func isOrphan(set string) bool {
	if links, _ := fs.Glob(os.DirFS(set), linkFile("*")); len(links) == 0 {
		return false
	}
	dir, err := os.Open(filepath.Dir(set))
	if err != nil {
		return false
	}
	defer dir.Close()
	return hasNoWatch(dir)
}

// hasNoWatch reports whether an open pin directory is free of the exclusive lock that a Watch holds.
func hasNoWatch(dir *os.File) bool {
	return unix.Flock(int(dir.Fd()), unix.LOCK_SH|unix.LOCK_NB) == nil && unix.Flock(int(dir.Fd()), unix.LOCK_UN) == nil
}
