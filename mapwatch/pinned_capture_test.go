//go:build linux

package mapwatch_test

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
	_ "github.com/mapgossip/mapgossip/test/raceproc"
)

// watchPinned watches no maps, in a mode that every machine offers.
func watchPinned(t *testing.T, mode mapwatch.Mode, dir string) (mapwatch.Watch, error) {
	t.Helper()
	w, err := openHost(t).Watch(nil, mapwatch.Options{Mode: mode, Pins: dir})
	if err == nil {
		t.Cleanup(func() {
			if err := w.Close(); err != nil {
				t.Error(err)
			}
		})
	}
	return w, err
}

// TestPinsRefuseDirectory: in every mode, an error about the directory comes
// before anything is hooked.
func TestPinsRefuseDirectory(t *testing.T) {
	need.Root(t)
	bpffs := need.BPFFS(t)
	plain := t.TempDir()
	file := filepath.Join(plain, "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	open := filepath.Join(bpffs, "open")
	if err := errors.Join(os.Mkdir(open, 0o700), os.Chmod(open, 0o777)); err != nil {
		t.Fatal(err)
	}
	busy := filepath.Join(bpffs, "busy")
	if err := os.Mkdir(busy, 0o700); err != nil {
		t.Fatal(err)
	}
	reader, err := os.Open(busy)
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	if err := unix.Flock(int(reader.Fd()), unix.LOCK_EX); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		dir  string
		want error // may be nil
		says string
	}{
		{plain, nil, "mount -t bpf"},
		{filepath.Join(plain, "no", "such"), nil, plain + " is not on a BPF file system"},
		{file, nil, "mount -t bpf"},
		{filepath.Join(file, "below"), nil, "not a directory"},
		{open, mapwatch.ErrPermission, "chmod go-w"},
		{busy, mapwatch.ErrInUse, "a directory of its own"},
	} {
		for _, mode := range []mapwatch.Mode{mapwatch.ModeAuto, mapwatch.ModeScan, mapwatch.ModeFexit} {
			_, err := watchPinned(t, mode, test.dir)
			if err == nil || test.want != nil && !errors.Is(err, test.want) || !strings.Contains(err.Error(), test.says) || !strings.Contains(err.Error(), test.dir) {
				t.Errorf("%s, mode %s: error is %v, want %q", test.dir, mode, err, test.says)
			}
		}
	}
	if _, err := os.Stat(filepath.Join(plain, "no")); err == nil {
		t.Error("a directory was made outside of a BPF file system")
	}
}

func TestPinsMakeDirectory(t *testing.T) {
	need.Root(t)
	bpffs := need.BPFFS(t)
	dir := filepath.Join(bpffs, "a", "b")
	for range 2 {
		w, err := watchPinned(t, mapwatch.ModeScan, dir)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(w.Reason().Text, "pin") {
			t.Errorf("reason is %q", w.Reason().Text)
		}
	}
	for _, dir := range []string{dir, filepath.Dir(dir)} {
		info, err := os.Stat(dir)
		if err != nil {
			t.Fatal(err)
		}
		if info.Mode().Perm() != 0o700 {
			t.Errorf("mode of %s is %v", dir, info.Mode())
		}
	}
}

// TestPinsLeaveOthersAlone: only sets are removed, and only if their names
// match exactly.
func TestPinsLeaveOthersAlone(t *testing.T) {
	need.Root(t)
	dir := filepath.Join(need.BPFFS(t), "pins")
	set := "capture_0123456789abcdef0123456789abcdef"
	others := []string{"capture_0123", set + "0", "x" + set, "maps", "tally_1_0000000000000001_0x8", "capture_FF23456789abcdef0123456789abcdef"}
	for _, name := range append(others, set, "capture_unfinished") {
		if err := os.MkdirAll(filepath.Join(dir, name), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := watchPinned(t, mapwatch.ModeScan, dir); err != nil {
		t.Fatal(err)
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	if len(entries) != len(others) {
		t.Errorf("left are %v, want %q", entries, others)
	}
}

// TestPinsUnwritable: a process that cannot override file modes gets an error
// that says so.
func TestPinsUnwritable(t *testing.T) {
	need.Root(t)
	bpffs := need.BPFFS(t)
	dir := filepath.Join(bpffs, "pins")
	for _, mode := range []os.FileMode{0, 0o500, 0o300} {
		if err := errors.Join(os.MkdirAll(dir, 0o700), os.Chmod(dir, mode)); err != nil {
			t.Fatal(err)
		}
		withCapabilities(t, []int{unix.CAP_BPF}, func() {
			if _, err := watchPinned(t, mapwatch.ModeScan, dir); !errors.Is(err, mapwatch.ErrPermission) || !strings.Contains(err.Error(), "run as its owner") {
				t.Errorf("mode %o: error is %v, want one that wraps ErrPermission", mode, err)
			}
		})
	}
}

// lockDir takes an flock on a directory until the test ends, or the caller closes the result.
func lockDir(t *testing.T, dir string, how int) *os.File {
	t.Helper()
	lock, err := os.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { lock.Close() })
	if err := unix.Flock(int(lock.Fd()), how); err != nil {
		t.Fatal(err)
	}
	return lock
}

// TestPinsNameOrphans checks that a Host names once, and does not remove, the captures in other
// directories that no agent reads.
func TestPinsNameOrphans(t *testing.T) {
	need.Root(t)
	const set = "/capture_0123456789abcdef0123456789abcdef"
	for name, test := range map[string]struct {
		pins  string
		trial bool
		want  int
	}{
		"pins removed": {want: 1},
		"pins changed": {pins: "new", want: 1},
		"trial":        {trial: true},
	} {
		t.Run(name, func(t *testing.T) {
			// Only this thread sees the mount, so that the agents of other tests do not name its sets.
			runtime.LockOSThread()
			if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
				need.Skip(t, "needs a mount namespace: "+err.Error())
			}
			if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
				t.Fatal(err)
			}
			bpffs := need.BPFFS(t)
			named := map[string]int{"/old/deep" + set: test.want, "/killed/capture_unfinished": test.want, "/running" + set: 0, "/other/capture_0123": 0}
			for path := range named {
				if err := os.MkdirAll(bpffs+path+"/link_hash_update_fexit", 0o700); err != nil {
					t.Fatal(err)
				}
			}
			lockDir(t, bpffs+"/running", unix.LOCK_EX)

			var log strings.Builder
			host, options := openHost(t), mapwatch.Options{Mode: mapwatch.ModeScan}
			host.Log, host.Trial = slog.New(slog.NewTextHandler(&log, nil)), test.trial
			if test.pins != "" {
				options.Pins = filepath.Join(bpffs, test.pins)
			}
			for range 2 {
				w, err := host.Watch(nil, options)
				if err != nil {
					t.Fatal(err)
				}
				w.Close()
			}
			for path, want := range named {
				if got := strings.Count(log.String(), bpffs+path); got != want {
					t.Errorf("%s is named %d times, want %d:\n%s", path, got, want, &log)
				}
				if _, err := os.Stat(bpffs + path); err != nil {
					t.Error(err)
				}
			}
		})
	}
}

// TestPinsWaitForSearch checks that another agent's search for orphans does not fail a start.
func TestPinsWaitForSearch(t *testing.T) {
	need.Root(t)
	dir := need.BPFFS(t)
	synctest.Test(t, func(t *testing.T) {
		search := lockDir(t, dir, unix.LOCK_SH)
		if _, err := watchPinned(t, mapwatch.ModeScan, dir); !errors.Is(err, mapwatch.ErrInUse) {
			t.Errorf("while the lock stays, the error is %v", err)
		}
		fd := int(search.Fd())
		time.AfterFunc(100*time.Millisecond, func() { _ = unix.Flock(fd, unix.LOCK_UN) })
		if _, err := watchPinned(t, mapwatch.ModeScan, dir); err != nil {
			t.Error(err)
		}
	})
}
