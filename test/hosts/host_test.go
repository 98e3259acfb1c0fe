package hosts

import (
	"strings"
	"testing"
	"time"
)

// TestHostIdentity guards the suites, most of which would also pass on hosts that were all alike.
func TestHostIdentity(t *testing.T) {
	h := NewLAN(t).Add("a")
	h.Uptime = 400 * time.Hour
	read := func(path string) string {
		out, err := h.command("cat", path).CombinedOutput()
		if err != nil {
			t.Fatalf("read %s: %v\n%s", path, err, out)
		}
		return strings.Join(strings.Fields(string(out)), " ")
	}
	if got := read("/proc/sys/kernel/hostname"); got != "a" {
		t.Errorf("the host's name is %q, want a", got)
	}
	if got := read("/proc/self/timens_offsets"); !strings.HasPrefix(got, "monotonic 1440000 0") {
		t.Errorf("the clocks have the offsets %q, want 400 hours", got)
	}
	const bootID = "/proc/sys/kernel/random/boot_id"
	first := read(bootID)
	restarted := read(bootID)
	h.NewBootID()
	if rebooted := read(bootID); restarted != first || rebooted == first {
		t.Errorf("the boot ID is %s, then %s, and %s after a reboot", first, restarted, rebooted)
	}
}
