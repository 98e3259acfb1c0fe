//go:build guest

package capture_test

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/internal/capture"
	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
	"github.com/mapgossip/mapgossip/test/caps"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestKptrRestrict: if the sysctl hides addresses from everyone, root is not told to get CAP_SYSLOG.
func TestKptrRestrict(t *testing.T) {
	need.Guest(t)
	const sysctl = "/proc/sys/kernel/kptr_restrict"
	before, err := os.ReadFile(sysctl)
	must(t, err)
	t.Cleanup(func() { must(t, os.WriteFile(sysctl, before, 0)) })
	for value, want := range map[string]string{"1": "CAP_SYSLOG", "2": "kernel.kptr_restrict"} {
		must(t, os.WriteFile(sysctl, []byte(value), 0))
		must(t, caps.With(t, func() error {
			_, forHooks := capture.FindKsyms(capture.KernelWith(t, nil, nil), sys.KallsymsPath)
			_, fromCopy := capture.FindKsyms(capture.KernelWith(t, nil, nil), os.DevNull, sys.KallsymsPath) // as under the systemd unit
			for _, err := range []error{forHooks, fromCopy} {
				if !errors.Is(err, mapwatch.ErrPermission) || !strings.Contains(err.Error(), want) {
					t.Errorf("kptr_restrict=%s: %v; want %q", value, err, want)
				}
			}
			return nil
		}))
	}
}
