// Package privilege words the advice for an operation that the kernel has denied. In a container,
// root lacks most capabilities, so the advice to become root does not help there.
package privilege

import (
	"os"
	"strconv"
	"strings"
)

// Capability is one of Linux's capabilities.
type Capability uint8

// The values are those of linux/capability.h.
const (
	DACOverride Capability = 1
	SysAdmin    Capability = 21
	Perfmon     Capability = 38
)

func (c Capability) String() string {
	return map[Capability]string{DACOverride: "CAP_DAC_OVERRIDE", SysAdmin: "CAP_SYS_ADMIN", Perfmon: "CAP_PERFMON"}[c]
}

// As returns the phrase that tells the user how to obtain a capability: "as root", or the
// capability's name if this process is root and still lacks it.
func As(c Capability) string {
	status, _ := os.ReadFile("/proc/self/status") // Without the file, no capability is known to be missing.
	return as(c, os.Geteuid(), string(status))
}

func as(c Capability, user int, status string) string {
	_, rest, _ := strings.Cut(status, "CapEff:\t")
	digits, _, _ := strings.Cut(rest, "\n")
	if effective, err := strconv.ParseUint(digits, 16, 64); err == nil && user == 0 && effective>>c&1 == 0 {
		return "with " + c.String() + " (this process is root, but lacks it)"
	}
	return "as root"
}
