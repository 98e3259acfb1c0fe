package main

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/test/need"
)

func TestKeyringFaults(t *testing.T) {
	const short = "c2hvcnQ="
	for _, test := range []struct{ text, want string }{
		{"", "read keyring FILE: no key in it; copy the file of another member, or make the first one with 'mapgossip keygen > FILE'"},
		{"# none\n\n", "read keyring FILE: no key in it; copy the file of another member, or make the first one with 'mapgossip keygen > FILE'"},
		{"#\nsecret!\n" + short + "\n", "read keyring FILE, line 2: not base64; 'mapgossip keygen' makes a key\nread keyring FILE, line 3: the key has 5 bytes: want 16, 24 or 32"},
		{strings.Repeat("A", maxKeyringBytes+1), "read keyring FILE: more than 65536 bytes: is this the right file?"},
	} {
		path := writeFile(t, test.text, 0o600)
		keys, err := readKeyring(path)
		if want := strings.ReplaceAll(test.want, "FILE", path); err == nil || err.Error() != want {
			t.Errorf("%.20q: keys %d, error %v\nwant %s", test.text, len(keys), err, want)
		}
	}
	dir := t.TempDir()
	if _, err := readKeyring(dir); err == nil || err.Error() != "read keyring "+dir+": is a directory" {
		t.Errorf("keyring is a directory: %v", err)
	}
	key := strings.TrimSpace(invoke(t, nil, "keygen").stdout)
	for _, r := range []result{invoke(t, nil, "keys", "install", key), invoke(t, nil, "agent", "--map", "flows=/x", "--keyring", key)} {
		if r.code != 2 || strings.Contains(r.stderr, key) || !strings.Contains(r.stderr, "not the key") {
			t.Errorf("a key for a file: %+v", r)
		}
	}
}

func TestKeygenMakesAKeyring(t *testing.T) {
	first, second := invoke(t, nil, "keygen"), invoke(t, nil, "keygen")
	if first.code != 0 || first.stderr != "" || first.stdout == second.stdout {
		t.Fatalf("keygen: %+v, %+v", first, second)
	}
	keys, err := readKeyring(writeFile(t, first.stdout+second.stdout, 0o600))
	if err != nil || len(keys) != 2 || len(keys[0]) != generatedKeyBytes {
		t.Fatalf("keys %d, error %v", len(keys), err)
	}
	if base64.StdEncoding.EncodeToString(keys[0])+"\n" != first.stdout {
		t.Error("the first line is not the first key")
	}
}

func TestOpenKeyringIsToldOf(t *testing.T) {
	for mode, want := range map[os.FileMode]bool{0o600: false, 0o640: false, 0o644: true} {
		var logged bytes.Buffer
		path := writeFile(t, "", mode)
		warnOpenKeyring(slog.New(slog.NewTextHandler(&logged, nil)), path)
		if got := strings.Contains(logged.String(), fmt.Sprintf("file=%s mode=%s", path, mode)); got != want {
			t.Errorf("mode %s: logged %q, want a warning: %v", mode, &logged, want)
		}
	}
}

// testKey returns a key of 16 equal letters, and its base64.
func testKey(letter string) (line string, key []byte) {
	key = []byte(strings.Repeat(letter, 16))
	return base64.StdEncoding.EncodeToString(key), key
}

func TestKeyringText(t *testing.T) {
	a, keyA := testKey("a")
	b, keyB := testKey("b")
	c, keyC := testKey("c")
	for name, test := range map[string]struct {
		old  string
		keys [][]byte
		want string
	}{
		"bare":                       {a + "\n" + b, [][]byte{keyB}, b + "\n"},
		"new key first":              {"# keys of edge\n\n# of May\n" + a + "\n", [][]byte{keyB, keyA}, "# keys of edge\n\n" + b + "\n# of May\n" + a + "\n"},
		"comments follow their keys": {"# of May\n" + a + "\n# of June\n  " + b + "  \n", [][]byte{keyB, keyA}, "# of June\n" + b + "\n# of May\n" + a + "\n"},
		"and go with them":           {"# of May\n" + a + "\n\n# of June\n" + b + "\n", [][]byte{keyB, keyC}, "# of June\n" + b + "\n" + c + "\n"},
		"no key before":              {"# none\n\n", [][]byte{keyA}, a + "\n"},
	} {
		if got := string(keyringText([]byte(test.old), test.keys)); got != test.want {
			t.Errorf("%s:\n%s\nwant:\n%s", name, got, test.want)
		}
	}
}

// TestKeepKeyring: a new file with the old mode and owner replaces the old one. A process
// that has the old one open keeps it. Nothing else is left behind.
func TestKeepKeyring(t *testing.T) {
	a, keyA := testKey("a")
	_, keyB := testKey("b")
	path := writeFile(t, a+"\n", 0o640)
	if os.Geteuid() == 0 {
		if err := os.Chown(path, 12, 34); err != nil {
			t.Fatal(err)
		}
	}
	link := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink(path, link); err != nil {
		t.Fatal(err)
	}
	reader, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	var before, after unix.Stat_t
	if err := unix.Stat(path, &before); err != nil {
		t.Fatal(err)
	}
	if err := keepKeyring(link, [][]byte{keyB, keyA}); err != nil {
		t.Fatal(err)
	}
	if err := unix.Stat(path, &after); err != nil {
		t.Fatal(err)
	}
	if after.Mode != before.Mode || after.Uid != before.Uid || after.Gid != before.Gid || after.Ino == before.Ino {
		t.Errorf("mode %o, owner %d:%d, inode %d; want those of %o, %d:%d in another inode than %d",
			after.Mode, after.Uid, after.Gid, after.Ino, before.Mode, before.Uid, before.Gid, before.Ino)
	}
	if stat, err := os.Lstat(link); err != nil || stat.Mode().Type() != fs.ModeSymlink {
		t.Errorf("the link is %v, %v", stat, err)
	}
	keys, err := readKeyring(path)
	if err != nil || len(keys) != 2 || string(keys[0]) != string(keyB) || string(keys[1]) != string(keyA) {
		t.Errorf("%d keys, %v", len(keys), err)
	}
	held := make([]byte, 64)
	if n, _ := reader.Read(held); string(held[:n]) != a+"\n" {
		t.Errorf("who had the file open reads %d other bytes", n)
	}
	if names, err := os.ReadDir(filepath.Dir(path)); err != nil || len(names) != 1 {
		t.Errorf("left behind: %v, %v", names, err)
	}
}

func TestKeepKeyringFaults(t *testing.T) {
	a, key := testKey("a")
	if err := keepKeyring(filepath.Join(t.TempDir(), "none"), [][]byte{key}); err == nil || !strings.Contains(err.Error(), "put them there yourself") {
		t.Errorf("no file: %v", err)
	}
	need.Root(t)
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, ""); err != nil {
		need.Skip(t, "needs to mount a tmpfs: "+err.Error())
	}
	t.Cleanup(func() {
		if err := unix.Unmount(dir, 0); err != nil {
			t.Errorf("unmount %s: %v", dir, err)
		}
	})
	path := filepath.Join(dir, "keyring")
	if err := os.WriteFile(path, []byte(a+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount("", dir, "", unix.MS_REMOUNT|unix.MS_RDONLY, ""); err != nil {
		t.Fatal(err)
	}
	err := keepKeyring(path, [][]byte{key})
	if err == nil || !strings.Contains(err.Error(), "read-only file system") || !strings.Contains(err.Error(), "ReadWritePaths") || strings.Contains(err.Error(), a) {
		t.Errorf("read-only: %v", err)
	}
}
