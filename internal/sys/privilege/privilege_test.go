package privilege

import (
	"strings"
	"testing"
)

func TestRootIsToldWhatItLacks(t *testing.T) {
	const pod, host = "CapPrm:\t000000c000000000\nCapEff:\t000000c000000000\n", "CapEff:\t000001ffffffffff\n"
	for _, c := range []Capability{DACOverride, SysAdmin} {
		if got := as(c, 0, pod); !strings.HasPrefix(got, "with CAP_") || !strings.Contains(got, c.String()) {
			t.Errorf("root in a pod is told to run %s", got)
		}
		for _, got := range []string{as(c, 1000, pod), as(c, 0, host), as(c, 0, "")} {
			if got != "as root" {
				t.Errorf("a process that may lack nothing but root is told to run %s", got)
			}
		}
	}
}
