//go:build guest

package mapwatch_test

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

// setSysctl sets a sysctl until the end of the test.
func setSysctl(t *testing.T, name, value string) {
	t.Helper()
	need.Guest(t)
	path := "/proc/sys/" + strings.ReplaceAll(name, ".", "/")
	before, err := os.ReadFile(path)
	if err == nil {
		err = os.WriteFile(path, []byte(value), 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.WriteFile(path, before, 0); err != nil {
			t.Error(err)
		}
	})
}

// TestUsesOnAHardenedKernel wants the same facts from every kernel, with the capabilities of the unit.
func TestUsesOnAHardenedKernel(t *testing.T) {
	setSysctl(t, "kernel.kptr_restrict", "2")
	setSysctl(t, "kernel.unprivileged_bpf_disabled", "2")
	setSysctl(t, "net.core.bpf_jit_harden", "1")
	h := hostThatHasListed(t)
	checkPurposes(t, h, unix.CAP_BPF, unix.CAP_PERFMON)
}

// TestBlindedProgramHidesOnlyItsMaps: the kernel blinds the programs that it loads while
// bpf_jit_harden is 2, and so the iterator, too.
func TestBlindedProgramHidesOnlyItsMaps(t *testing.T) {
	need.Guest(t)
	earlier, earlierID := newVariables(t, 0)
	loadStamp(t, earlier)
	setSysctl(t, "net.core.bpf_jit_harden", "2")
	h := hostThatHasListed(t)
	blinded, blindedID := newVariables(t, 0)
	loadStamp(t, blinded)
	if _, err := h.Uses(t.Context(), []uint32{blindedID}); !errors.Is(err, mapwatch.ErrPermission) || !strings.Contains(err.Error(), "net.core.bpf_jit_harden") {
		t.Errorf("got %v, want ErrPermission that names the sysctl", err)
	}
	if !storesClock(t, h, earlierID, time.Nanosecond) {
		t.Error("the earlier program was not read")
	}
}
