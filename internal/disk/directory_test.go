package disk

import (
	"errors"
	"io/fs"
	"os"
	"testing"

	"github.com/mapgossip/mapgossip/node/state"
)

func TestCheckOfMissingDirectory(t *testing.T) {
	parent := t.TempDir()
	if err := Check(parent + "/a/b"); err != nil {
		t.Error(err)
	}
	if files, _ := os.ReadDir(parent); len(files) > 0 {
		t.Errorf("Check has created %v", files)
	}
	// Not even root may write the directory of a process.
	if err := Check("/proc/self/a/b"); !errors.Is(err, fs.ErrPermission) {
		t.Errorf("below a directory that cannot be written: %v", err)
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
