package textfile

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/mapgossip/mapgossip/test/need"
)

func TestMakePrivate(t *testing.T) {
	for _, c := range []struct {
		name, content string
		before, want  os.FileMode
	}{
		{"a new file of a shell", "", 0o644, 0o600},
		{"a new file with a group", "", 0o640, 0o600},
		{"an old log that all can read", "line\n", 0o644, 0o600},
		{"an old log for a collector's group", "line\n", 0o640, 0o640},
	} {
		file, err := os.Create(filepath.Join(t.TempDir(), "log"))
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		if _, err := file.WriteString(c.content); err != nil {
			t.Fatal(err)
		}
		if err := file.Chmod(c.before); err != nil {
			t.Fatal(err)
		}
		if err := MakePrivate(file); err != nil {
			t.Fatal(err)
		}
		if stat, err := file.Stat(); err != nil || stat.Mode() != c.want {
			t.Errorf("%s: mode %v, error %v, want %v", c.name, stat.Mode(), err, c.want)
		}
	}
}

func TestProtectLogKeepsAChosenGroup(t *testing.T) {
	need.Root(t)
	own := os.Getegid()
	for _, c := range []struct {
		group        int
		before, want os.FileMode
	}{{own, 0o644, 0o600}, {own, 0o640, 0o600}, {own + 1, 0o644, 0o640}, {own + 1, 0o640, 0o640}, {own + 1, 0o604, 0o600}} {
		file, err := os.Create(filepath.Join(t.TempDir(), "log"))
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		if err := file.Chown(-1, c.group); err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(file.Chmod(c.before), ProtectLog(file)); err != nil {
			t.Fatal(err)
		}
		if stat, err := file.Stat(); err != nil || stat.Mode() != c.want {
			t.Errorf("group %d, mode %v: got %v, error %v, want %v", c.group, c.before, stat.Mode(), err, c.want)
		}
	}
}
