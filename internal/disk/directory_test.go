package disk

import (
	"errors"
	"io/fs"
	"os"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/state"
)

func TestCheckOfMissingDirectory(t *testing.T) {
	parent := t.TempDir()
	if err := Check(parent + "/a/b"); err != nil {
		t.Error(err)
	}
	if files, _ := os.ReadDir(parent); len(files) > 0 {
		t.Errorf("Check has created %v", files)
	}
}

func TestCheckParentThatCannotBeWritten(t *testing.T) {
	parent := t.TempDir()
	if err := os.Chmod(parent, 0o500); err != nil {
		t.Fatal(err)
	}
	// Root may write anywhere, so this thread opens files as nobody. Any other user stays itself.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	_ = unix.Setfsuid(65534)
	defer unix.Setfsuid(os.Geteuid())
	if err := checkParent(parent + "/a/b"); !errors.Is(err, fs.ErrPermission) {
		t.Errorf("error %v", err)
	}
}

func TestDiscardSparesDirectoryInUse(t *testing.T) {
	path := t.TempDir()
	unlock, err := state.OS(path).Lock()
	if err != nil {
		t.Fatal(err)
	}
	if err := Discard(path); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(path); err != nil {
		t.Fatalf("the directory of another agent: %v", err)
	}
	if err := errors.Join(unlock(), Discard(path)); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the discarded directory: %v", err)
	}
}
