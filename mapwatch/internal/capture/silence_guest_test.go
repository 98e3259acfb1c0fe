//go:build guest

package capture_test

import (
	"os"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestSilentHooks switches hooks off and on again by the sysctl. A Watch must
// notice both, and one that starts in between must say what to do.
func TestSilentHooks(t *testing.T) {
	need.Guest(t)
	const sysctl = "/proc/sys/kernel/ftrace_enabled"
	set := func(value string) error { return os.WriteFile(sysctl, []byte(value), 0) }
	h := openTestHost(t)
	m, opened := newTestMap(t, h, 4, 4, 16)
	w := startTestWatch(t, h, mapwatch.Options{}, opened)
	wantCaptured := func(writes uint64) {
		t.Helper()
		before := w.Counts(0).Captured
		must(t, m.Put(key32(1), key32(2)))
		if n := w.Counts(0).Captured - before; n != writes {
			t.Fatalf("captured %d of 1 write, want %d", n, writes)
		}
	}
	wantStale := func(w *testWatch, why string) {
		t.Helper()
		if got := w.Stale(); why == "" && got != "" || !strings.Contains(got, why) {
			t.Errorf("stale, because %q, want %q", got, why)
		}
	}
	wantCaptured(1)
	wantStale(w, "")
	if err := set("0"); err != nil {
		t.Log("this kernel does not switch off hooks that are in use:", err)
		wantCaptured(1)
		return
	}
	t.Cleanup(func() { must(t, set("1")) })
	wantCaptured(0)
	const wayOut = "kernel.ftrace_enabled is 0; set it to 1"
	wantStale(w, wayOut)

	late := startTestWatch(t, h, mapwatch.Options{}, opened)
	if mode, reason := late.Capture(0); mode != mapwatch.ModeScan || !strings.Contains(reason.Text, wayOut) {
		t.Errorf("mode %s, because %q", mode, reason)
	}
	if late.Mode() != mapwatch.ModeScan || late.Reason().Text == "" {
		t.Errorf("mode %s, because %q", late.Mode(), late.Reason().Text)
	}
	wantStale(late, "")
	late.sync()

	must(t, set("1"))
	wantStale(late, "again")
	wantStale(w, "")
	wantCaptured(1)
}
