package lab

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/lab/kernels"
)

// TestDebugSlabs: a guest boots with slab debugging if its bpf_timers need that, and only then.
func TestDebugSlabs(t *testing.T) {
	for s, want := range map[system]bool{
		{"5.10", "amd64"}: false, {"6.1", "amd64"}: false, {"6.12", "amd64"}: false,
		{"6.18", "amd64"}: true, {"7.0", "amd64"}: true, {kernels.Newest, "amd64"}: true,
		{"6.18", "arm64"}: false, {kernels.Newest, "arm64"}: false,
	} {
		p := plan{HostConfig: HostConfig{Kernel: s.series, Arch: s.arch}, prefix: netip.MustParsePrefix("10.77.0.1/24")}
		line := guestCommand(p, guestImage{}, 0).String()
		if strings.Contains(line, " slub_debug=") != want {
			t.Errorf("Linux %s on %s: want slub_debug %t, got %s", s.series, s.arch, want, line)
		}
	}
}
