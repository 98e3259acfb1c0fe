package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/poll"
)

// TestOnEvent: an agent runs the program, also another one after a reload.
func TestOnEvent(t *testing.T) {
	need.Long(t)
	t.Parallel()
	dir := need.BPFFS(t)
	pinMap(t, dir+"/flows", 8)
	pinMap(t, dir+"/flows2", 8)
	log := filepath.Join(t.TempDir(), "log")
	first := writeFile(t, "#!/bin/sh\necho first $@ >>"+log+"\n", 0o700)
	second := writeFile(t, "#!/bin/sh\necho second $@ >>"+log+"\necho I fail\nexit 3\n", 0o700)
	text := "capture: scan\nmaps: [{target: " + dir + "/flows}]\non-event: "
	file := writeFile(t, text+first, 0o600)
	wantLine := func(line string) {
		t.Helper()
		poll.Eventually(t, patience, line, func() error {
			got, err := os.ReadFile(log)
			if !slices.Contains(strings.Split(string(got), "\n"), line) {
				return fmt.Errorf("the programs wrote %q, %v", got, err)
			}
			return nil
		})
	}
	a := startAgent(t, "a", "--config", file)
	wantLine("first fit")
	b := startAgent(t, "b", "--capture", "scan", "--map", "flows="+dir+"/flows2", "--join", a.bind)
	wantLine("first joined b")
	a.reload(t, file, text+"/nonexistent", refused)
	a.WaitLog(t, `on-event \"/nonexistent\": no such file or directory`)
	a.reload(t, file, text+second, reloaded)
	b.Send(t, syscall.SIGKILL)
	wantLine("second lost b")
	a.WaitLog(t, `output="I fail\n"`)
}
