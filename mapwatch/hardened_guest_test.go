//go:build guest

package mapwatch

import (
	"errors"
	"os"
	"strings"
	"testing"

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
		must(t, withCapabilities(t, func() error {
			_, forCode := readCodeFacts()
			_, forHooks := findKsyms(kernelWith(t, nil, nil), kallsymsPath)
			_, fromCopy := findKsyms(kernelWith(t, nil, nil), os.DevNull, kallsymsPath) // as under the systemd unit
			for _, err := range []error{forCode, forHooks, fromCopy} {
				if !errors.Is(err, ErrPermission) || !strings.Contains(err.Error(), want) {
					t.Errorf("kptr_restrict=%s: %v; want %q", value, err, want)
				}
			}
			return nil
		}))
	}
}
