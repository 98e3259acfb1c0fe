package agent

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/api"
)

// --check accepts a missing directory for a socket only if the systemd unit will create that directory.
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
