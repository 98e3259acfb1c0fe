package agent

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	_ "github.com/mapgossip/mapgossip/test/raceproc"
)

func adviceOn(f *configFile) []string {
	board := finding.NewBoard(slog.New(slog.DiscardHandler))
	f.check(board)
	return board.List().Lines()
}

func TestConfigAdvice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // Virtual time stands still during a read, so a slow disk cannot fail the test.
		path := filepath.Join(t.TempDir(), "agent.yaml")
		write := func(target string) config.Options {
			if err := os.WriteFile(path, []byte("maps: [{target: "+target+"}]\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			o, err := config.Load([]string{"--config", path}, nil, config.Places{})
			if err != nil {
				t.Fatal(err)
			}
			return o
		}
		f := newConfigFile(write("/a"))
		for i, step := range []struct {
			do   func()
			want string
		}{
			{func() {}, ""},
			{func() { write("/b") }, "has changed since the agent loaded it: run"},
			{func() { f.noteRefusal() }, "the last reload failed"},
			{func() { write("/a") }, ""},
			{func() { f.noteReload(write("/b").FileSum, []string{"bind", "zone"}) }, "(bind, zone): restart"},
			{func() { f.noteReload(write("/c").FileSum, nil) }, ""},
			{func() { _ = os.Remove(path) }, "is gone"},
			{func() { _ = unix.Mkfifo(path, 0o600) }, ""},
		} {
			step.do()
			if got := strings.Join(adviceOn(f), ""); !strings.Contains(got, step.want) || (got == "") != (step.want == "") {
				t.Errorf("step %d: got %q, want %q", i, got, step.want)
			}
		}
	})
}

// A lease on the file blocks each open, as a stalled disk does. The advice must not wait for the disk.
func TestConfigAdviceDuringStall(t *testing.T) {
	file, err := os.Create(filepath.Join(t.TempDir(), "agent.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if _, err := unix.FcntlInt(file.Fd(), unix.F_SETLEASE, unix.F_WRLCK); err != nil {
		t.Fatal(err)
	}
	f := newConfigFile(config.Options{File: file.Name()}) // The file differs from the zero sum.
	for range 3 {
		if advice := adviceOn(f); advice != nil {
			t.Fatalf("the advice has waited for the disk: %q", advice)
		}
	}
	if _, err := unix.FcntlInt(file.Fd(), unix.F_SETLEASE, unix.F_UNLCK); err != nil {
		t.Fatal(err)
	}
	for adviceOn(f) == nil {
		time.Sleep(10 * time.Millisecond)
	}
}
