//go:build guest

package node

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestKernelSilentHooks switches the hooks of a running agent off and on again by sysctl. On a kernel that refuses the switch,
// hooks cannot fall silent.
func TestKernelSilentHooks(t *testing.T) {
	need.Guest(t)
	const sysctl = "/proc/sys/kernel/ftrace_enabled"
	p := newKernelPair(t, kernelMaps()[0], mapwatch.ModeFexit)
	must(t, p.here.Call(t.Context(), func() { p.here.capture.mode, p.here.capture.scanEvery = mapwatch.ModeAuto, 0 }))
	if err := os.WriteFile(sysctl, []byte("0"), 0); err != nil {
		t.Log(err)
		return
	}
	t.Cleanup(func() { must(t, os.WriteFile(sysctl, []byte("1"), 0)) })
	began := time.Now()
	until := func(what string, is func(MapStatus) bool) {
		t.Helper()
		for s := p.status(p.here); !is(s); s = p.status(p.here) {
			if time.Since(began) > kernelPatience {
				t.Fatalf("after %v not %s: capture by %s, because %q", kernelPatience, what, s.Capture, s.CaptureReason)
			}
			time.Sleep(feature.SettleTick)
		}
		t.Logf("%s after %v", what, time.Since(began))
	}
	write := func(key uint32) {
		t.Helper()
		_, err := p.write(p.of.key(key), written{key, writerCall, 1}.value())
		must(t, err)
	}
	write(1)
	until("noticed", func(s MapStatus) bool {
		return s.Capture == "scan" && strings.Contains(s.CaptureReason, "kernel.ftrace_enabled is 0; set it to 1")
	})
	p.equal()
	write(2)
	for began = time.Now(); p.far.Len() < 2; time.Sleep(feature.SettleTick) {
		if time.Since(began) > kernelPatience {
			t.Fatal("no scan finds changes")
		}
	}
	began = time.Now()
	must(t, os.WriteFile(sysctl, []byte("1"), 0))
	write(3)
	until("captured again", func(s MapStatus) bool { return s.Capture == "fexit" })
	write(4)
	if n := len(p.equal()); n != 4 {
		t.Errorf("%d elements, want 4", n)
	}
}
