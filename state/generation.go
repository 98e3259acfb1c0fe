package state

import (
	"errors"
	"slices"
	"strconv"
	"strings"
)

const (
	snapshotSuffix  = ".snapshot"
	journalSuffix   = ".journal"
	temporarySuffix = ".tmp"
	badSuffix       = ".bad"
	unreadSuffix    = ".unread"
)

func snapshotName(generation uint64) string {
	return strconv.FormatUint(generation, 10) + snapshotSuffix
}
func journalName(generation uint64) string {
	return strconv.FormatUint(generation, 10) + journalSuffix
}

// generation returns the number in a file name that ends with suffix. ok is
// false for other names.
func generation(name, suffix string) (n uint64, ok bool) {
	digits, ok := strings.CutSuffix(name, suffix)
	if !ok {
		return 0, false
	}
	n, err := strconv.ParseUint(digits, 10, 63)
	return n, err == nil && n > 0 && digits == strconv.FormatUint(n, 10)
}

// generations returns the numbers in the names that end with suffix, in
// ascending order.
func generations(names []string, suffix string) []uint64 {
	var all []uint64
	for _, name := range names {
		if n, ok := generation(name, suffix); ok {
			all = append(all, n)
		}
	}
	slices.Sort(all)
	return all
}

// removeRange removes the generations from first to limit-1, the oldest first. If it is
// interrupted, the remaining files are either a complete state or recognisably
// none.
func removeRange(dir FS, first, limit uint64) error {
	names, err := dir.List()
	if err != nil {
		return err
	}
	var errs []error
	snapshots, journals := generations(names, snapshotSuffix), generations(names, journalSuffix)
	all := append(slices.Clone(snapshots), journals...)
	slices.Sort(all)
	for _, n := range slices.Compact(all) {
		if n < first || n >= limit {
			continue
		}
		if slices.Contains(snapshots, n) {
			errs = append(errs, removed(dir.Remove(snapshotName(n))))
		}
		if slices.Contains(journals, n) {
			errs = append(errs, removed(dir.Remove(journalName(n))))
		}
	}
	return errors.Join(append(errs, dir.SyncDir())...)
}

// setAside appends suffix to the names of all files of the state. It replaces or
// removes the older files with that suffix.
func setAside(dir FS, suffix string) error {
	names, err := dir.List()
	if err != nil {
		return err
	}
	var errs []error
	fresh := map[string]bool{}
	for _, name := range names {
		_, journal := generation(name, journalSuffix)
		_, snapshot := generation(name, snapshotSuffix)
		if journal || snapshot {
			fresh[name+suffix] = true
			errs = append(errs, dir.Rename(name, name+suffix))
		}
	}
	for _, name := range names {
		if strings.HasSuffix(name, suffix) && !fresh[name] {
			errs = append(errs, dir.Remove(name))
		}
	}
	return errors.Join(append(errs, dir.SyncDir())...)
}
