package lab

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/need"
)

// TestWriteArchive: the program cpio unpacks each file, with its mode and after its directories.
func TestWriteArchive(t *testing.T) {
	need.Programs(t, "cpio")
	local := filepath.Join(t.TempDir(), "program")
	if err := os.WriteFile(local, []byte("\x7fELF"), 0o751); err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	err := writeArchive(&b, []file{
		{path: "/init", local: local},
		{path: "/etc/hosts"},
		{path: "/lab/deep/er", content: []byte("text")},
		{path: "/lab/deep/er", content: []byte("second: does not count")},
		{path: "/bin/sh", link: "/bin/busybox"},
	})
	if err != nil {
		t.Fatal(err)
	}
	type entry struct {
		name string
		mode fs.FileMode
		body string
	}
	want := []entry{
		{"init", 0o751, "\x7fELF"},
		{"etc", fs.ModeDir | 0o755, ""},
		{"etc/hosts", 0o644, ""},
		{"lab", fs.ModeDir | 0o755, ""},
		{"lab/deep", fs.ModeDir | 0o755, ""},
		{"lab/deep/er", 0o644, "text"},
		{"bin", fs.ModeDir | 0o755, ""},
		{"bin/sh", fs.ModeSymlink | 0o777, "/bin/busybox"},
	}
	unpack := exec.Command("cpio", "--extract", "--verbose", "--quiet", "--format=newc")
	unpack.Dir, unpack.Stdin = t.TempDir(), &b
	names, err := unpack.CombinedOutput()
	if err != nil {
		t.Fatalf("cpio: %v\n%s", err, names)
	}
	var got []entry
	for name := range strings.FieldsSeq(string(names)) {
		at := filepath.Join(unpack.Dir, name)
		info, err := os.Lstat(at)
		if err != nil {
			t.Fatalf("%v; cpio says:\n%s", err, names)
		}
		body, err := bodyOf(at, info.Mode())
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, entry{name, info.Mode(), body})
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// bodyOf returns the content of a file, the target of a link, or nothing for a directory.
func bodyOf(path string, mode fs.FileMode) (string, error) {
	switch mode.Type() {
	case fs.ModeDir:
		return "", nil
	case fs.ModeSymlink:
		return os.Readlink(path)
	}
	content, err := os.ReadFile(path)
	return string(content), err
}

func TestWriteArchiveMissingFile(t *testing.T) {
	if err := writeArchive(io.Discard, []file{{path: "/x", local: "/no/such/file"}}); !errors.Is(err, os.ErrNotExist) {
		t.Fatalf("got %v", err)
	}
}
