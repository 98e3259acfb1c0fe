package agent

import (
	"bytes"
	"encoding/base64"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/node/status"
)

func TestKeyringFileIsFollowed(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "keyring")
	first, second, third := bytes.Repeat([]byte{1}, 32), bytes.Repeat([]byte{2}, 32), bytes.Repeat([]byte{3}, 32)
	line := func(key []byte) string { return base64.StdEncoding.EncodeToString(key) + "\n" }
	// swap replaces the file as a kubelet does: by a new directory, and a new symbolic link to it.
	swap := func(t *testing.T, text string) {
		next, err := os.MkdirTemp(dir, "")
		for _, step := range []func() error{
			func() error { return os.WriteFile(next+"/keyring", []byte(text), 0o600) },
			func() error { return os.Symlink(next, dir+"/..new") },
			func() error { return os.Rename(dir+"/..new", dir+"/..data") },
		} {
			if err == nil {
				err = step()
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink("..data/keyring", path); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		var logged bytes.Buffer
		f, applied := &keyringFile{log: slog.New(slog.NewTextHandler(&logged, nil)), read: config.ReadPrivateKeyring}, make(chan keys, 10)
		board := finding.NewBoard(f.log)
		swap(t, line(first))
		f.note(path, keys{first})
		go f.watch(t.Context(), board, func(d time.Duration) time.Duration { return d }, func(k keys) error { applied <- k; return nil })
		time.Sleep(time.Second)
		want := func(what string, reads time.Duration, wanted keys) {
			t.Helper()
			time.Sleep(reads * keyringInterval)
			var got keys
			if len(applied) > 0 {
				got = <-applied
			}
			if !got.equal(wanted) || len(applied) > 0 {
				t.Fatalf("after %s, the agent has applied %x and %d more, want %x", what, got, len(applied), wanted)
			}
		}
		want("no change", 5, nil)
		swap(t, "# a comment\n"+line(first))
		want("a new comment", 5, nil)
		swap(t, line(second))
		want("a half-written file", 1, nil)
		swap(t, line(second)+line(first))
		want("the rest of the file", 5, keys{second, first})
		for _, text := range []string{"", line(third) + "no key\n"} {
			swap(t, text)
			want("an unusable file", 5, nil)
			if got := board.List(); len(got) != 1 || got[0].Code != status.CodeKeyringUnusable {
				t.Errorf("an unusable file has the findings %q", got.Lines())
			}
		}
		swap(t, line(third))
		if err := os.Chmod(path, 0o644); err != nil {
			t.Fatal(err)
		}
		want("a file that every user can read", 5, nil)
		swap(t, line(first))
		if err := f.write(keys{third}); err == nil {
			t.Error("the agent has overwritten an edit")
		}
		want("an edit that met a command", 5, keys{first})
		if err := f.write(keys{third}); err != nil {
			t.Fatal(err)
		}
		want("the agent's own write", 5, nil)
		swap(t, line(third)+line(first))
		if err := f.write(keys{third, first}); err != nil {
			t.Errorf("after another agent has saved the same keys: %v", err)
		}
		want("the same write of two agents", 5, nil)
		synctest.Wait()
		if got := board.List(); len(got) > 0 {
			t.Errorf("the restored file has the findings %q", got.Lines())
		}
		if n := strings.Count(logged.String(), "is unusable"); n != 1 {
			t.Errorf("%d warnings, want one:\n%s", n, &logged)
		}
	})
}
