//go:build linux

package sys

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
)

// ErrUserNamespace explains EPERM in a user namespace.
var ErrUserNamespace = Refusal{Cause: "this process is in a user namespace, and bpf(2) counts only capabilities of the host's namespace", Forbidden: true,
	Remedy: "run it outside: not in a rootless or unprivileged container, and without --userns, PrivateUsers= or hostUsers: false"}

// InUserNamespace reports whether this process is outside the initial user namespace.
func InUserNamespace() bool {
	text, err := os.ReadFile("/proc/self/uid_map") // A kernel without user namespaces has no such file.
	return err == nil && !mapsAllUsers(string(text))
}

// mapsAllUsers reports whether the text of a uid_map is that of the initial user namespace.
func mapsAllUsers(text string) bool {
	return slices.Equal(strings.Fields(text), []string{"0", "0", "4294967295"})
}

// ExplainNoBPF explains why bpf(2) returns EPERM for every command.
func ExplainNoBPF() error {
	if InUserNamespace() {
		return fmt.Errorf("%w: %w", bpfmap.ErrPermission, ErrUserNamespace)
	}
	missing, err := MissingCapabilities()
	if err != nil || slices.Contains(missing, "CAP_BPF") {
		return fmt.Errorf("%w: run with CAP_BPF (kernel.unprivileged_bpf_disabled is set)", bpfmap.ErrPermission)
	}
	return fmt.Errorf("%w: this process has CAP_BPF, so a seccomp filter or a security module refuses bpf(2). "+
		"The default profiles of Podman before 5.2, CRI-O before 1.31, Docker before 23 and containerd before 1.6.9 do: "+
		"update it, or run with --security-opt seccomp=unconfined (Kubernetes: seccompProfile type Unconfined) or a profile that allows bpf", bpfmap.ErrPermission)
}

// MissingCapabilities returns which of CAP_BPF and CAP_PERFMON are not
// effective. CAP_SYS_ADMIN replaces both.
func MissingCapabilities() ([]string, error) {
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var sets [2]unix.CapUserData
	if err := unix.Capget(&header, &sets[0]); err != nil {
		return nil, fmt.Errorf("capget: %w", err)
	}
	effective := uint64(sets[1].Effective)<<32 | uint64(sets[0].Effective)
	return lackingCapabilities(effective), nil
}

func lackingCapabilities(effective uint64) []string {
	if effective>>unix.CAP_SYS_ADMIN&1 == 1 {
		return nil
	}
	var missing []string
	if effective>>unix.CAP_BPF&1 == 0 {
		missing = append(missing, "CAP_BPF")
	}
	if effective>>unix.CAP_PERFMON&1 == 0 {
		missing = append(missing, "CAP_PERFMON")
	}
	return missing
}
