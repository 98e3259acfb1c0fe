//go:build guest

package capture_test

import (
	"bufio"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/features"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/internal/capture"
)

// endVictimMap is an environment variable with the map that the victim of
// TestProcessEndsBeforeHooks watches.
const endVictimMap = "MAPGOSSIP_TEST_END_MAP"

// TestEndVictim prints the IDs of its capture programs and waits to be killed.
func TestEndVictim(t *testing.T) {
	target := os.Getenv(endVictimMap)
	if target == "" {
		return // only for TestProcessEndsBeforeHooks
	}
	h := openTestHost(t)
	opened, err := h.Open(target)
	must(t, err)
	w := startTestWatch(t, h, mapwatch.Options{Mode: mapwatch.ModeFexit}, opened)
	line := "\nvictim:"
	for _, program := range internals(w.Watch).Collection().Programs {
		info, err := program.Info()
		must(t, err)
		id, _ := info.ID()
		line += fmt.Sprintf(" %d", id)
	}
	fmt.Println(line)
	select {}
}

// loaded returns the programs that are still in the kernel. It unloads a
// program after detaching it.
func loaded(t testing.TB, ids []ebpf.ProgramID) []ebpf.ProgramID {
	t.Helper()
	var left []ebpf.ProgramID
	for _, id := range ids {
		program, err := ebpf.NewProgramFromID(id)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		must(t, err)
		program.Close()
		left = append(left, id)
	}
	return left
}

// TestProcessEndsBeforeHooks: a killed process ends while its hooks are still
// attached, because it does not wait for the kernel to detach them. The kernel
// does that later.
func TestProcessEndsBeforeHooks(t *testing.T) {
	version, err := features.LinuxVersionCode()
	must(t, err)
	h := openTestHost(t)
	_, opened := newTestMap(t, h, 4, 4, 4)
	// The kernel may finish before this process looks, so wait for a victim whose hooks it finds.
	for first, before := time.Now(), false; !before && version >= capture.FileLinkSince; {
		if time.Since(first) > guestPatience {
			t.Fatalf("for %v, no victim ended before its hooks", guestPatience)
		}
		victim := exec.Command(os.Args[0], "-test.run=^TestEndVictim$", "-test.v")
		victim.Env = append(os.Environ(), endVictimMap+"="+opened.Shape().Target)
		victim.Stderr = os.Stderr
		out, err := victim.StdoutPipe()
		must(t, err)
		must(t, victim.Start())
		var ids []ebpf.ProgramID
		for lines := bufio.NewScanner(out); ids == nil && lines.Scan(); {
			if list, ok := strings.CutPrefix(lines.Text(), "victim: "); ok {
				for _, field := range strings.Fields(list) {
					var id ebpf.ProgramID
					_, err := fmt.Sscan(field, &id)
					must(t, err)
					ids = append(ids, id)
				}
			}
		}
		began := time.Now()
		must(t, victim.Process.Kill())
		_ = victim.Wait() // returns the signal
		if len(ids) == 0 {
			t.Fatal("the victim did not watch")
		}
		ended := time.Since(began)
		left := loaded(t, ids)
		before = len(left) > 0
		for len(loaded(t, ids)) > 0 {
			if time.Since(began) > guestPatience {
				t.Fatalf("programs %v are still loaded %v after the kill", loaded(t, ids), guestPatience)
			}
			time.Sleep(10 * time.Millisecond)
		}
		t.Logf("the process ended after %v with %d of %d hooks attached, the last one went after %v", ended, len(left), len(ids), time.Since(began))
	}
}

// TestWatchRemovesFileLinks: Watch removes the file of a link whose process was
// killed before it could delete it.
func TestWatchRemovesFileLinks(t *testing.T) {
	h := openTestHost(t)
	m, opened := newTestMap(t, h, 4, 4, 4)
	for _, dir := range capture.FileLinkDirs() {
		must(t, os.MkdirAll(dir, 0o700))
		must(t, m.Pin(filepath.Join(dir, capture.FileLinkPrefix+"LEFT"))) // a map serves as well as a link
	}
	startTestWatch(t, h, mapwatch.Options{Mode: mapwatch.ModeFexit}, opened)
	for _, dir := range capture.FileLinkDirs() {
		left, err := filepath.Glob(filepath.Join(dir, capture.FileLinkPrefix+"*"))
		must(t, err)
		if len(left) > 0 {
			t.Errorf("files %q are left", left)
		}
	}
}
