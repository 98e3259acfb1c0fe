//go:build linux

package capture

import (
	"cmp"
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

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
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
		return nil, fmt.Errorf("read the kernel's type information: %s is not there: %w", btfPath,
			sys.Refusal{Cause: "the kernel was built without CONFIG_DEBUG_INFO_BTF, or this container has no /sys", Remedy: "use another kernel"})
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
	var why sys.Refusal
	oldARM := arch == "arm64" && version < arm64Trampolines // On these kernels, a verifier error hides that trampolines are missing.
	switch {
	case errors.Is(err, unix.EPERM) && sys.InUserNamespace():
		return fmt.Errorf("%s: %w", action, sys.ErrUserNamespace)
	case errors.Is(err, unix.EPERM) || errors.Is(err, unix.EACCES) && !errors.As(err, &verifier):
		missing, capErr := sys.MissingCapabilities()
		return explainEPERM(action, missing, capErr)
	case lacksSymbol(err) && !oldARM:
		why = sys.Refusal{Cause: "this kernel has no symbol for a function that needs a hook, probably because clang's link-time optimization renamed it", Detail: "CONFIG_LTO_CLANG", Remedy: "use another kernel"}
	case errors.As(err, &verifier) && !oldARM:
		why = sys.Refusal{Cause: "the kernel's verifier refused the capture programs, which is a fault of mapgossip on this kernel", Remedy: "report it"}
	case errors.Is(err, unix.EBUSY) || errors.Is(err, unix.E2BIG):
		why = sys.Refusal{Cause: "other tools hold it, or have attached all 38 programs that it takes, or this kernel has no room for a hook there", Remedy: "stop the other tools"}
	case errors.Is(err, unix.ENOMEM):
		why = sys.Refusal{Cause: "the kernel has no memory for the ring or the programs", Remedy: "choose a smaller ring or raise the memory limit of the control group"}
	case oldARM:
		return fmt.Errorf("%s: %w", action, sys.Refusal{Cause: "this kernel has no trampolines for BPF programs, which arm64 has since Linux 6.4", Remedy: "use a newer kernel"})
	default:
		why = sys.Refusal{Cause: "this kernel has no trampolines for BPF programs", Detail: "CONFIG_BPF_JIT and CONFIG_DYNAMIC_FTRACE_WITH_DIRECT_CALLS give them"}
	}
	return fmt.Errorf("%s: %w: %w", action, err, why)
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
		return fmt.Errorf("%s: %w", action, sys.Refusal{Cause: "the kernel answered EPERM and this process lacks " + strings.Join(missing, " and "),
			Detail: "CAP_SYS_ADMIN will do, too", Remedy: "grant what it lacks", Forbidden: true})
	default:
		return fmt.Errorf("%s: the kernel answered EPERM although this process has CAP_BPF and CAP_PERFMON: %w", action, sys.Refusal{Cause: "this host's policy refuses trampolines",
			Detail: "seccomp, an LSM, a user namespace or a hypervisor's policy", Remedy: "change the policy", Forbidden: true})
	}
}

// reasonOf returns the Reason for an error of some hooks, such as "fexit of hash maps".
func reasonOf(hooks string, err error) bpfmap.Reason {
	refusal, _ := errors.AsType[sys.Refusal](err)
	return bpfmap.Reason{Text: fmt.Sprintf("capture by %s: %v", hooks, err), Cause: refusal.Cause, Remedy: refusal.Remedy}
}

// withLimits adds further limits of the capture to a Reason. Its short form names only the first limit.
func withLimits(r bpfmap.Reason, limits ...string) bpfmap.Reason {
	for _, limit := range limits {
		if r.Text != "" {
			r.Cause = cmp.Or(r.Cause, r.Text)
			r.Text += "; "
		}
		r.Text += limit
	}
	return r
}
