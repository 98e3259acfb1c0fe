//go:build linux

package sys

import (
	"os"
	"strings"

	"github.com/cilium/ebpf/btf"
)

// OffsetOf returns how many bits a member is behind the beginning. It also searches anonymous
// structs and unions.
func OffsetOf(in btf.Type, name string) (bits int, found bool) {
	var members []btf.Member
	switch t := btf.UnderlyingType(in).(type) {
	case *btf.Struct:
		members = t.Members
	case *btf.Union:
		members = t.Members
	}
	for _, m := range members {
		if m.Name == name {
			return int(m.Offset), true
		}
		if m.Name == "" {
			if bits, found := OffsetOf(m.Type, name); found {
				return int(m.Offset) + bits, true
			}
		}
	}
	return 0, false
}

// KallsymsPath lists the addresses of the kernel's variables for processes with
// CAP_SYSLOG.
const KallsymsPath = "/proc/kallsyms"

// KallsymsRemedy returns the remedy for addresses that KallsymsPath shows as zeros
// (kallsyms_show_value in the kernel).
func KallsymsRemedy() string {
	if level, _ := os.ReadFile("/proc/sys/kernel/kptr_restrict"); strings.TrimSpace(string(level)) == "2" {
		return "set the sysctl kernel.kptr_restrict to 1, because 2 hides them from root, too"
	}
	return "run with CAP_SYSLOG"
}
