package deploy

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// scriptBelow returns a script of the package, with the host's directories moved below dir.
func scriptBelow(t *testing.T, dir, name string) string {
	t.Helper()
	var moves []string
	for _, top := range []string{"/etc/", "/run/", "/sys/", "/usr/", "/var/"} {
		moves = append(moves, top, dir+top)
	}
	return strings.NewReplacer(moves...).Replace(read(t, "deploy/release/"+name))
}

// TestRemove: a removal of the package takes the hooks out of the kernel, but not the notes on what
// counters have from other hosts. Without them, the next installation counts all of that again.
func TestRemove(t *testing.T) {
	const notes, capture, other = "tally_7_00000000deadbeef_0x8", "capture_0123", "mapgossip_link_ABC"
	for _, test := range []struct {
		argument, before string
		after            string
	}{
		{"remove", notes + " " + capture + " " + other, notes},
		{"0", notes + " " + capture, notes},
		{"purge", notes, notes},
		{"remove", "state_behind_01 state_tail_01", "state_behind_01"},
		{"upgrade", "state_behind_01 state_tail_01", "state_behind_01 state_tail_01"},
		{"remove", capture, ""},
		{"remove", "", ""},
		{"upgrade", capture + " " + notes, capture + " " + notes},
		{"1", capture + " " + notes, capture + " " + notes},
	} {
		dir := t.TempDir()
		pins := filepath.Join(dir, "sys/fs/bpf/mapgossip")
		for _, name := range strings.Fields(test.before) {
			if err := os.MkdirAll(filepath.Join(pins, name), 0o700); err != nil {
				t.Fatal(err)
			}
		}
		script := scriptBelow(t, dir, "postremove.sh")
		if out, err := exec.Command("/bin/sh", "-c", script, "postremove", test.argument).CombinedOutput(); err != nil || len(out) > 0 {
			t.Errorf("%s with %q: %v\n%s", test.argument, test.before, err, out)
		}
		var left []string
		entries, err := os.ReadDir(pins)
		for _, entry := range entries {
			left = append(left, entry.Name())
		}
		if !slices.Equal(left, strings.Fields(test.after)) {
			t.Errorf("%s with %q leaves %q, want %q", test.argument, test.before, left, test.after)
		}
		if test.after == "" && err == nil {
			t.Errorf("%s with %q leaves an empty directory", test.argument, test.before)
		}
	}
}

// TestDowngradeRemovesUnreadPins: when another version has replaced the package, the pinned hooks
// stay only if the agent of that version will read them.
func TestDowngradeRemovesUnreadPins(t *testing.T) {
	const older = "[Service]\n"
	for _, test := range []struct {
		name, unit, file, variables string
		stay                        bool
	}{
		{name: "this unit", unit: read(t, "deploy/systemd/mapgossip.service"), stay: true},
		{name: "older unit", unit: older, file: read(t, "deploy/agent.yaml")},
		{name: "older unit and a setting", unit: older, file: "capture-pins: /sys/fs/bpf/mapgossip\n", stay: true},
		{name: "older unit and a variable", unit: older, variables: "MAPGOSSIP_CAPTURE_PINS=/sys/fs/bpf/mapgossip\n", stay: true},
	} {
		for _, argument := range []string{"upgrade", "1"} {
			dir := t.TempDir()
			const pin = "sys/fs/bpf/mapgossip/capture_0123/link"
			put := writerBelow(t, dir)
			put(pin, "", 0o600)
			put("usr/lib/systemd/system/mapgossip.service", test.unit, 0o644)
			put("etc/mapgossip/agent.yaml", test.file, 0o600)
			if test.variables != "" {
				put("etc/mapgossip/mapgossip.env", test.variables, 0o600)
			}
			out, err := exec.Command("/bin/sh", "-c", scriptBelow(t, dir, "postremove.sh"), "postremove", argument).CombinedOutput()
			if err != nil || len(out) > 0 {
				t.Errorf("%s, %s: %v\n%s", test.name, argument, err, out)
			}
			if _, err := os.Stat(filepath.Join(dir, pin)); (err == nil) != test.stay {
				t.Errorf("%s, %s: the pins must stay: %t; got %v", test.name, argument, test.stay, err)
			}
		}
	}
}
