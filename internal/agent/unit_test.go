package agent

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/test/need"
)

// --check accepts a missing directory for a socket only if the start of the agent creates that directory.
func TestAwaitsDirectory(t *testing.T) {
	service, err := os.ReadFile("../../deploy/systemd/" + unit)
	must(t, err)
	if line := "\nRuntimeDirectory=" + strings.TrimPrefix(unitDirectory, "/run/") + "\n"; !strings.Contains(string(service), line) {
		t.Errorf("the unit has no line %q", line)
	}
	dir := filepath.Join(t.TempDir(), "run")
	awaits := func(rest string) bool {
		return awaitsDirectory(api.Endpoint{Network: "unix", Address: dir + rest}, dir)
	}
	for rest, want := range map[string]bool{"/s": true, "/below/s": false, "-typo/s": false} {
		if awaits(rest) != want {
			t.Errorf("DIR%s: want %v", rest, want)
		}
	}
	must(t, os.Mkdir(dir, 0o700))
	if awaits("/s") {
		t.Error("a socket in an existing directory is not tried")
	}
}

func TestCreateAwaitedDirectory(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "run")
	must(t, createAwaitedDirectory(api.Endpoint{Network: "unix", Address: dir + "-typo/s"}, dir))
	if _, err := os.Stat(dir); !os.IsNotExist(err) {
		t.Errorf("the directory was created for a socket elsewhere: %v", err)
	}
	socket := api.Endpoint{Network: "unix", Address: dir + "/s"}
	must(t, createAwaitedDirectory(socket, dir))
	listener, err := listen("http", socket)
	must(t, err)
	listener.Close()
}

// The unit's pinned hooks stay only for an agent that will read them. The notes of counters always stay.
func TestRemoveUnusedPins(t *testing.T) {
	dir := need.BPFFS(t)
	hooks := filepath.Join(dir, "capture_"+strings.Repeat("0", 32))
	notes := filepath.Join(dir, "tally_1_0000000000000001_0x8")
	link := filepath.Join(t.TempDir(), "link")
	must(t, os.Symlink(dir, link))
	must(t, os.Mkdir(notes, 0o700))
	for _, test := range []struct {
		name, unitPins, configured string
		stay                       bool
	}{
		{"no unit", "", "", true},
		{"default", dir, dir, true},
		{"another path of the directory", dir, link, true},
		{"pins off", dir, "", false},
		{"another directory", dir, filepath.Join(dir, "other"), false},
	} {
		must(t, os.MkdirAll(hooks, 0o700))
		removeUnusedPins(test.unitPins, test.configured)
		if _, err := os.Stat(hooks); (err == nil) != test.stay {
			t.Errorf("%s: the hooks must stay: %t; got %v", test.name, test.stay, err)
		}
		if _, err := os.Stat(notes); err != nil {
			t.Errorf("%s: %v", test.name, err)
		}
	}
}
