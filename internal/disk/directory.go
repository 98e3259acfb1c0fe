package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/state"
	"github.com/mapgossip/mapgossip/state/fakefs"
)

// Check returns an error if the directory cannot be created or locked, or if its disk stalls. It
// does not create the directory.
func Check(path string) error {
	return attempt(new(sync.WaitGroup), state.OS(path), func(files state.FS) result {
		if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
			return result{err: checkParent(path)}
		}
		unlock, err := files.Lock()
		if err == nil {
			err = unlock()
		}
		return result{err: err}
	}).err
}

// checkParent returns an error if this process may not create the missing directory.
func checkParent(path string) error {
	parent := filepath.Dir(path)
	err := unix.Faccessat(unix.AT_FDCWD, parent, unix.W_OK|unix.X_OK, unix.AT_EACCESS)
	switch {
	case errors.Is(err, fs.ErrNotExist) && parent != path:
		return checkParent(parent)
	case err != nil:
		return fmt.Errorf("make state directory in %s: %w", parent, err)
	}
	return nil
}

// Owner returns the member whose state the directory has. Both names are empty if there is no such
// member, or if the disk stalls.
func Owner(path string) (cluster, member string) {
	owner := attempt(new(sync.WaitGroup), state.OS(path), func(files state.FS) result {
		return result{owner: state.Owner(files)}
	}).owner
	return owner.Cluster, owner.Node
}

// Discard removes a state directory, unless another agent has begun to use it.
func Discard(path string) error {
	unlock, err := state.OS(path).Lock()
	if errors.Is(err, state.ErrLocked) {
		return nil
	}
	if err == nil {
		err = errors.Join(os.RemoveAll(path), unlock())
	}
	if err != nil {
		return fmt.Errorf("discard the state: %w; remove %s, or the next agent there restores its entries", err, path)
	}
	return nil
}

// Tolerates reports whether a member can start even though Check has returned the given error for
// its directory.
func Tolerates(fault error, path, cluster, member string) bool {
	if errors.Is(fault, state.ErrLocked) {
		return false
	}
	c := Config{Path: path, Identity: state.Identity{Node: member, Cluster: cluster}, Log: slog.New(slog.DiscardHandler)}
	read := attempt(new(sync.WaitGroup), state.OS(path), c.read)
	return !errors.Is(read.err, state.ErrLaterVersion) && (!read.foreign || errors.Is(fault, errStalled))
}

// InMemory returns an empty directory that is on no disk, for a dry run.
func InMemory() state.FS { return fakefs.New().Mount() }
