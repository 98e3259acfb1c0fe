//go:build guest

package mapwatch

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/caps"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestKptrRestrictHidesCode: if the sysctl hides addresses from everyone, root is not told to get
// CAP_SYSLOG.
func TestKptrRestrictHidesCode(t *testing.T) {
	need.Guest(t)
	const sysctl = "/proc/sys/kernel/kptr_restrict"
	before, err := os.ReadFile(sysctl)
	must(t, err)
	t.Cleanup(func() { must(t, os.WriteFile(sysctl, before, 0)) })
	for value, want := range map[string]string{"1": "CAP_SYSLOG", "2": "kernel.kptr_restrict"} {
		must(t, os.WriteFile(sysctl, []byte(value), 0))
		must(t, caps.With(t, func() error {
			if _, err := readCodeFacts(); !errors.Is(err, ErrPermission) || !strings.Contains(err.Error(), want) {
				t.Errorf("kptr_restrict=%s: %v; want %q", value, err, want)
			}
			return nil
		}))
	}
}
