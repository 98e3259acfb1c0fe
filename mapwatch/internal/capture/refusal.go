//go:build linux

package capture

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"
	"github.com/cilium/ebpf/features"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch/bpfmap"
	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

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
		return nil, fmt.Errorf("read the kernel's type information: %s is not there: the kernel was built without CONFIG_DEBUG_INFO_BTF, or this container has no /sys; use capture mode scan or another kernel: %w", btfPath, bpfmap.ErrUnsupported)
	}
	kernel, err := types.Kernel()
	if err != nil {
		return nil, fmt.Errorf("read the kernel's type information from %s: %w: %w", btfPath, err, bpfmap.ErrUnsupported)
	}
	return kernel, nil
}

// arm64Trampolines, Linux 6.4, is the first kernel that supports hooks on arm64
// (HAVE_DYNAMIC_FTRACE_WITH_DIRECT_CALLS in arch/arm64/Kconfig). The version only selects an error
// message, because vendors backport the feature.
const arm64Trampolines = 6<<16 | 4<<8

// explainRefusal adds the likely cause and remedy to an error from loading or attaching hooks.
func explainRefusal(action string, err error) error {
	if denial := sys.ExplainSELinux(err); denial != nil {
		return fmt.Errorf("%s: %w", action, denial)
	}
	version, _ := features.LinuxVersionCode() // An unknown kernel version only makes the message less precise.
	return explainRefusalOn(runtime.GOARCH, version, action, err)
}

// explainRefusalOn is explainRefusal for a kernel of that architecture and
// version. For EPERM it leaves out the loader's text, which suspects
// RLIMIT_MEMLOCK: newer kernels ignore that limit, and sys.PrepareHooks has raised it
// on older ones.
func explainRefusalOn(arch string, version uint32, action string, err error) error {
	var verifier *ebpf.VerifierError
	oldARM := arch == "arm64" && version < arm64Trampolines // On these kernels, a verifier error hides that trampolines are missing.
	switch {
	case errors.Is(err, unix.EPERM) && sys.InUserNamespace():
		return fmt.Errorf("%s: %s: %w", action, sys.UserNamespaceAdvice, bpfmap.ErrPermission)
	case errors.Is(err, unix.EPERM) || errors.Is(err, unix.EACCES) && !errors.As(err, &verifier):
		missing, capErr := sys.MissingCapabilities()
		return explainEPERM(action, missing, capErr)
	case lacksSymbol(err) && !oldARM:
		return fmt.Errorf("%s: %w: this kernel has no symbol for a function that needs a hook, probably because clang's link-time optimization renamed it (CONFIG_LTO_CLANG); use capture mode scan or another kernel: %w", action, err, bpfmap.ErrUnsupported)
	case errors.As(err, &verifier) && !oldARM:
		return fmt.Errorf("%s: the kernel's verifier refused them, which is a fault of mapgossip on this kernel: %w; use capture mode scan and report it: %w", action, err, bpfmap.ErrUnsupported)
	case errors.Is(err, unix.EBUSY) || errors.Is(err, unix.E2BIG):
		return fmt.Errorf("%s: %w: other tools hold it, or have attached all the programs that it takes (38), or this kernel has no room for a hook there; use capture mode scan, or stop the other tools: %w", action, err, bpfmap.ErrUnsupported)
	case errors.Is(err, unix.ENOMEM):
		return fmt.Errorf("%s: %w: the kernel has no memory for the ring or the programs; choose a smaller ring or raise the memory limit of the control group: %w", action, err, bpfmap.ErrUnsupported)
	case oldARM:
		return fmt.Errorf("%s: this kernel has no trampolines for BPF programs, which arm64 has since Linux 6.4; use a newer kernel or capture mode scan: %w", action, bpfmap.ErrUnsupported)
	default:
		return fmt.Errorf("%s: %w: this kernel has no trampolines for BPF programs (CONFIG_BPF_JIT and CONFIG_DYNAMIC_FTRACE_WITH_DIRECT_CALLS give them); use capture mode scan: %w", action, err, bpfmap.ErrUnsupported)
	}
}

// lacksSymbol reports whether the kernel could not find the function to hook. ThinLTO appends
// ".llvm.HASH" to the symbols of some static functions, while BTF keeps the plain name.
// bpf_check_attach_target in kernel/bpf/verifier.c then returns ENOENT. The verifier has other
// causes of ENOENT, so its log decides if there is one.
func lacksSymbol(err error) bool {
	if verifier, is := errors.AsType[*ebpf.VerifierError](err); is {
		return slices.ContainsFunc(verifier.Log, func(line string) bool { return strings.HasPrefix(line, "The address of function ") })
	}
	return errors.Is(err, unix.ENOENT)
}

// explainEPERM explains an EPERM for a process that lacks these capabilities.
func explainEPERM(action string, missing []string, capErr error) error {
	switch {
	case capErr != nil:
		return fmt.Errorf("%s: the kernel answered EPERM; CAP_BPF and CAP_PERFMON are needed (reading our own: %w): %w", action, capErr, bpfmap.ErrPermission)
	case len(missing) > 0:
		return fmt.Errorf("%s: the kernel answered EPERM and this process lacks %s; grant what it lacks (or CAP_SYS_ADMIN), or use capture mode scan: %w", action, strings.Join(missing, " and "), bpfmap.ErrPermission)
	default:
		return fmt.Errorf("%s: the kernel answered EPERM although this process has CAP_BPF and CAP_PERFMON: this host's policy refuses trampolines (seccomp, an LSM, a user namespace or a hypervisor's policy); change the policy or use capture mode scan: %w", action, bpfmap.ErrPermission)
	}
}
