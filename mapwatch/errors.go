//go:build linux

package mapwatch

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"
	"github.com/cilium/ebpf/features"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/selinux"
)

// errNotSupp is ENOTSUPP, an internal error of the kernel that bpf(2) returns.
const errNotSupp = unix.Errno(524)

// explain turns the answer of bpf(2) to an operation on m into a sentence that
// wraps a sentinel. Hold m.mu.
func (m *hostMap) explain(verb string, err error) error {
	s := m.shape
	switch {
	case errors.Is(err, unix.EBADF):
		return errClosed(verb, s)
	case errors.Is(err, unix.E2BIG) && s.IsArray():
		return fmt.Errorf("%s map %s: %w: an array of max_entries = %d has no element of that index; load it with a greater max_entries", verb, s.Target, ErrFull, s.MaxEntries)
	case errors.Is(err, unix.E2BIG), errors.Is(err, unix.ENOSPC):
		return fmt.Errorf("%s map %s: %w: it holds max_entries = %d elements; delete some or load it with a greater max_entries", verb, s.Target, ErrFull, s.MaxEntries)
	case errors.Is(err, unix.EPERM):
		return m.explainPermission(verb)
	case errors.Is(err, errUnstable):
		return fmt.Errorf("%s map %s: %w: others change it faster than it can be read; try again", verb, s.Target, ErrBusy)
	case transient(err):
		return fmt.Errorf("%s map %s: %w: other writers hold the bucket (%w); try again", verb, s.Target, ErrBusy, err)
	case errors.Is(err, unix.ENOMEM):
		return fmt.Errorf("%s map %s: %w: the kernel has no memory for the element at the moment (%w); try again", verb, s.Target, ErrBusy, err)
	default:
		return fmt.Errorf("%s map %s: %w", verb, s.Target, err)
	}
}

func (m *hostMap) explainPermission(verb string) error {
	s := m.shape
	if m.readOnly {
		return fmt.Errorf("%s map %s: %w: %w", verb, s.Target, ErrFrozen, explainReadOnly(m.target.Path))
	}
	if info, err := m.m.Info(); err == nil && info.Frozen() {
		return fmt.Errorf("%s map %s: %w by BPF_MAP_FREEZE, which cannot be undone: load a new map", verb, s.Target, ErrFrozen)
	}
	return fmt.Errorf("%s map %s: %w", verb, s.Target, errNoBPF())
}

// explainReadOnly explains why a pin could only be opened for reading.
func explainReadOnly(pin string) error {
	if denial := selinux.FileDenial(unix.EACCES, pin, selinux.Read|selinux.Write); denial != nil {
		return denial
	}
	return errors.New("the file mode of the pin lets this process only read; change it with chmod or chown and restart the agent, or replicate with direction=send")
}

// errNoBPF explains why bpf(2) returns EPERM for every command.
func errNoBPF() error {
	missing, err := missingCapabilities()
	if err != nil || slices.Contains(missing, "CAP_BPF") {
		return fmt.Errorf("%w: run with CAP_BPF (kernel.unprivileged_bpf_disabled is set)", ErrPermission)
	}
	return fmt.Errorf("%w: this process has CAP_BPF, so a seccomp filter or a security module refuses bpf(2). "+
		"The default profiles of Podman before 5.2, CRI-O before 1.31, Docker before 23 and containerd before 1.6.9 do: "+
		"update it, or run with --security-opt seccomp=unconfined (Kubernetes: seccompProfile type Unconfined) or a profile that allows bpf", ErrPermission)
}

func errClosed(verb string, s Shape) error {
	return fmt.Errorf("%s map %s: %w: the handle was closed", verb, s.Target, ErrGone)
}

// transient reports whether err goes away when other writers of the same bucket
// are done. A nested access on the same CPU returns EBUSY up to Linux 6.14, and
// EDEADLK or ETIMEDOUT since then. A batch returns EINTR if a key was deleted
// before its value was read, three times in a row (generic_map_lookup_batch
// before 6.14).
func transient(err error) bool {
	return errors.Is(err, unix.EBUSY) || errors.Is(err, unix.EDEADLK) ||
		errors.Is(err, unix.ETIMEDOUT) || errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EINTR)
}

// After busyTries retries, some 2 ms in all, a transient error is reported. A
// bucket lock is held for microseconds.
const busyTries = 5

// pauseBusy waits before retry n, counted from 0.
func pauseBusy(n int) {
	time.Sleep(20 * time.Microsecond << (n * 3 / 2))
}

const btfPath = "/sys/kernel/btf/vmlinux"

// hasRecursionGuard reports whether the kernel skips a program that is already
// running on the CPU, and counts that (Linux 5.12, struct bpf_prog_stats in
// include/linux/filter.h).
func hasRecursionGuard(kernel *btf.Spec) bool {
	var stats *btf.Struct
	return kernel.TypeByName("bpf_prog_stats", &stats) == nil && hasMember(stats, "misses")
}

// kernelTypes reads the kernel's BTF. The error wraps ErrUnsupported if there
// is none.
func kernelTypes(types *btf.Cache) (*btf.Spec, error) {
	if _, err := os.Stat(btfPath); errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("read the kernel's type information: %s is not there: the kernel was built without CONFIG_DEBUG_INFO_BTF, or this container has no /sys; use capture mode scan or another kernel: %w", btfPath, ErrUnsupported)
	}
	kernel, err := types.Kernel()
	if err != nil {
		return nil, fmt.Errorf("read the kernel's type information from %s: %w: %w", btfPath, err, ErrUnsupported)
	}
	return kernel, nil
}

// arm64Trampolines, Linux 6.4, is the first whose functions can be hooked on
// arm64 (HAVE_DYNAMIC_FTRACE_WITH_DIRECT_CALLS in arch/arm64/Kconfig). It only
// explains a refusal, because vendors may give older kernels what they lack.
const arm64Trampolines = 6<<16 | 4<<8

// explainRefusal turns an error of bpf(2) into a sentence.
func explainRefusal(action string, err error) error {
	if denial := explainSELinux(err); denial != nil {
		return fmt.Errorf("%s: %w", action, denial)
	}
	version, _ := features.LinuxVersionCode() // it only refines the explanation
	return explainRefusalOn(runtime.GOARCH, version, action, err)
}

// explainRefusalOn is explainRefusal for a kernel of that architecture and
// version. For EPERM it leaves out the loader's text, which suspects
// RLIMIT_MEMLOCK: newer kernels ignore that limit, and checkHost has raised it
// on older ones.
func explainRefusalOn(arch string, version uint32, action string, err error) error {
	var verifier *ebpf.VerifierError
	oldARM := arch == "arm64" && version < arm64Trampolines // what its verifier says is no reason
	switch {
	case errors.Is(err, unix.EPERM) || errors.Is(err, unix.EACCES) && !errors.As(err, &verifier):
		missing, capErr := missingCapabilities()
		return explainEPERM(action, missing, capErr)
	case errors.As(err, &verifier) && !oldARM:
		return fmt.Errorf("%s: the kernel's verifier refused them, which is a fault of mapgossip on this kernel: %w; use capture mode scan and report it: %w", action, err, ErrUnsupported)
	case errors.Is(err, unix.EBUSY) || errors.Is(err, unix.E2BIG):
		return fmt.Errorf("%s: %w: other tools hold it, or have attached all the programs that it takes (38), or this kernel has no room for a hook there; use capture mode scan, or stop the other tools: %w", action, err, ErrUnsupported)
	case errors.Is(err, unix.ENOMEM):
		return fmt.Errorf("%s: %w: the kernel has no memory for the ring or the programs; choose a smaller ring or raise the memory limit of the control group: %w", action, err, ErrUnsupported)
	case oldARM:
		return fmt.Errorf("%s: this kernel has no trampolines for BPF programs, which arm64 has since Linux 6.4; use a newer kernel or capture mode scan: %w", action, ErrUnsupported)
	default:
		return fmt.Errorf("%s: %w: this kernel has no trampolines for BPF programs (CONFIG_BPF_JIT and CONFIG_DYNAMIC_FTRACE_WITH_DIRECT_CALLS give them); use capture mode scan: %w", action, err, ErrUnsupported)
	}
}

// explainEPERM explains an EPERM for a process that lacks these capabilities.
func explainEPERM(action string, missing []string, capErr error) error {
	switch {
	case capErr != nil:
		return fmt.Errorf("%s: the kernel answered EPERM; CAP_BPF and CAP_PERFMON are needed (reading our own: %w): %w", action, capErr, ErrPermission)
	case len(missing) > 0:
		return fmt.Errorf("%s: the kernel answered EPERM and this process lacks %s; grant what it lacks (or CAP_SYS_ADMIN), or use capture mode scan: %w", action, strings.Join(missing, " and "), ErrPermission)
	default:
		return fmt.Errorf("%s: the kernel answered EPERM although this process has CAP_BPF and CAP_PERFMON: this host's policy refuses trampolines (seccomp, an LSM, a user namespace or a hypervisor's policy); change the policy or use capture mode scan: %w", action, ErrPermission)
	}
}

// missingCapabilities returns which of CAP_BPF and CAP_PERFMON are not
// effective. CAP_SYS_ADMIN replaces both.
func missingCapabilities() ([]string, error) {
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
