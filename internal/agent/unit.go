package agent

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"kernel.org/pub/linux/libs/security/libcap/cap"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// unit is the systemd service that the deb and rpm packages install.
const unit = "mapgossip.service"

// unitDirectory is the unit's RuntimeDirectory, which exists only while the unit runs.
const unitDirectory = "/run/mapgossip"

// unitDirectoryMode is the unit's RuntimeDirectoryMode.
const unitDirectoryMode = 0o750

// unitTimeout is how long systemd may take to describe the unit.
const unitTimeout = 3 * time.Second

// awaitsDirectory reports whether e is a unix socket directly in dir, and dir does not exist yet.
func awaitsDirectory(e api.Endpoint, dir string) bool {
	_, err := os.Lstat(dir)
	return e.Network == "unix" && filepath.Dir(e.Address) == dir && os.IsNotExist(err)
}

// createAwaitedDirectory creates dir if e awaits it. The packaged configuration has its socket in the
// unit's directory, which nothing else creates on a host without systemd.
func createAwaitedDirectory(e api.Endpoint, dir string) error {
	if !awaitsDirectory(e, dir) {
		return nil
	}
	if err := os.MkdirAll(dir, unitDirectoryMode); err != nil {
		return fmt.Errorf("listen on %s: %w: create the directory for this user, or give another path", e, err)
	}
	return nil
}

// removeUnusedPins removes the hooks that an earlier run has pinned in the unit's directory, if the
// configuration now turns pins off or names another directory. It blocks until the pins are gone.
// Failures are ignored: the directory may be unusable or belong to a running agent, and the first
// Watch warns of the hooks that nobody reads.
func removeUnusedPins(unitPins, configured string) {
	if unitPins == "" || isSameFile(unitPins, configured) {
		return
	}
	host, err := mapwatch.OpenHost()
	if err != nil {
		return
	}
	defer host.Close()
	// A Watch by scan removes captures and no other files, and only if no other agent reads them.
	w, err := host.Watch(nil, mapwatch.Options{Mode: mapwatch.ModeScan, Pins: unitPins})
	if err == nil {
		w.Close()
	}
}

func isSameFile(a, b string) bool {
	first, firstErr := os.Stat(a)
	second, secondErr := os.Stat(b)
	return firstErr == nil && secondErr == nil && os.SameFile(first, second)
}

// restrictToUnit drops the capabilities that the systemd unit does not grant, so that --check
// predicts what the service can do. It returns the names of the remaining capabilities, or "" if
// the unit is not installed. It searches for systemctl in path, which has the form of $PATH.
func restrictToUnit(ctx context.Context, path string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, unitTimeout)
	defer cancel()
	for _, dir := range filepath.SplitList(path) {
		text, err := exec.CommandContext(ctx, filepath.Join(dir, "systemctl"), "show", "--property=LoadState,CapabilityBoundingSet", unit).Output()
		if err != nil {
			continue
		}
		granted := ""
		loaded := false
		for line := range strings.Lines(string(text)) {
			line = strings.TrimSpace(line)
			loaded = loaded || line == "LoadState=loaded"
			if set, is := strings.CutPrefix(line, "CapabilityBoundingSet="); is {
				granted = set
			}
		}
		if !loaded {
			return "", nil
		}
		var kept []cap.Value
		var names []string
		for _, name := range strings.Fields(granted) {
			if v, err := cap.FromName(name); err == nil && hasCapability(v) {
				kept = append(kept, v)
				names = append(names, strings.ToUpper(name))
			}
		}
		if err := keepOnly(kept); err != nil {
			return "", fmt.Errorf("take the capabilities of %s: %w", unit, err)
		}
		if len(names) == 0 {
			return "none", nil
		}
		return strings.Join(names, " "), nil
	}
	return "", nil
}
