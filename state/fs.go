package state

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// ErrLocked: another agent uses the state directory.
var ErrLocked = errors.New("another agent uses it")

// FS is one directory of files, without subdirectories. For a missing file,
// errors wrap fs.ErrNotExist. All methods are safe for concurrent use. OS
// returns the real one; package fakefs has one in memory that fails on command.
type FS interface {
	// Lock makes the directory if it is missing, and locks it for this process.
	// It does not wait: if another process has the lock, the error wraps
	// ErrLocked. The lock ends with unlock or with the process.
	Lock() (unlock func() error, err error)
	// Create makes an empty file for writing. It replaces an existing file.
	Create(name string) (File, error)
	// Append opens a file for writing at its end.
	Append(name string) (File, error)
	// ReadFile returns the content of a file. The caller owns it.
	ReadFile(name string) ([]byte, error)
	// Rename renames a file. It replaces an existing one.
	Rename(from, to string) error
	Remove(name string) error
	// List returns all names, in any order.
	List() ([]string, error)
	// SyncDir makes all earlier creates, renames and removes survive a power
	// cut.
	SyncDir() error
}

// File is open for writing at its end. Written bytes survive the end of the
// process; Sync makes them survive a power cut. Sync may run while another
// goroutine writes or closes.
type File interface {
	io.WriteCloser
	Sync() error
}

// OS returns the directory dir of this host. Lock makes the directory with mode
// 0700 and locks the file "lock" in it with flock(2); before that nothing
// happens. Files get mode 0600.
func OS(dir string) FS { return osFS(dir) }

type osFS string

func (d osFS) path(name string) string { return filepath.Join(string(d), name) }

func (d osFS) Lock() (func() error, error) {
	if err := os.MkdirAll(string(d), 0o700); err != nil {
		return nil, fmt.Errorf("make state directory: %w", err)
	}
	f, err := os.OpenFile(d.path("lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		// Another agent may hold the lock of a directory that has become unwritable.
		if f, unreadable := os.Open(d.path("lock")); unreadable == nil {
			defer f.Close()
			if _, err := d.flock(f); errors.Is(err, ErrLocked) {
				return nil, err
			}
		}
		return nil, fmt.Errorf("lock state directory: %w", err)
	}
	return d.flock(f)
}

// flock locks f, or closes it.
func (d osFS) flock(f *os.File) (unlock func() error, err error) {
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		f.Close()
		if errors.Is(err, unix.EWOULDBLOCK) {
			err = fmt.Errorf("%w; end it, or give each agent a directory of its own", ErrLocked)
		}
		return nil, fmt.Errorf("lock state directory %s: %w", string(d), err)
	}
	return f.Close, nil
}

func (d osFS) Create(name string) (File, error) { return d.open(name, os.O_CREATE|os.O_TRUNC) }
func (d osFS) Append(name string) (File, error) { return d.open(name, 0) }

func (d osFS) open(name string, flags int) (File, error) {
	f, err := os.OpenFile(d.path(name), os.O_WRONLY|os.O_APPEND|flags, 0o600)
	if err != nil {
		return nil, err // f would be a File that is not nil
	}
	return f, nil
}

func (d osFS) ReadFile(name string) ([]byte, error) { return os.ReadFile(d.path(name)) }
func (d osFS) Rename(from, to string) error         { return os.Rename(d.path(from), d.path(to)) }
func (d osFS) Remove(name string) error             { return os.Remove(d.path(name)) }

func (d osFS) List() ([]string, error) {
	entries, err := os.ReadDir(string(d))
	if err != nil {
		return nil, err
	}
	var names []string
	for _, e := range entries {
		if e.Type().IsRegular() {
			names = append(names, e.Name())
		}
	}
	return names, nil
}

// Free returns how many bytes the disk can still take. The method is optional for an FS.
func (d osFS) Free() (int64, error) {
	var stat unix.Statfs_t
	err := unix.Statfs(string(d), &stat)
	return int64(stat.Bavail) * int64(stat.Bsize), err
}

func (d osFS) SyncDir() error {
	f, err := os.Open(string(d))
	if err != nil {
		return err
	}
	defer f.Close()
	return f.Sync()
}

// removed returns err, or nil if the file did not exist.
func removed(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
