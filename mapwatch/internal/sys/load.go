//go:build linux

package sys

// What must hold before this process can create maps and load programs. Distributions backport BPF
// features to kernels with old version numbers, so only a probe may refuse a kernel.

import (
	"errors"
	"fmt"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/features"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
)

// From memlockEnd, Linux 5.11, maps and programs count as memory of the control group and no longer
// against RLIMIT_MEMLOCK.
const memlockEnd = 5<<16 | 11<<8

// PrepareLoad comes before each use of a map or program of our own. It returns an error only for an
// obstacle that the load itself would misreport. Errors: ErrPermission.
func PrepareLoad() error {
	_ = raiseMemlock() // if that fails and matters, the kernel has no memory for the program
	// cilium/ebpf v0.22 opens each mount of a BPF file system as a directory, to look for a token.
	// If one is a file, every creation fails until the process ends (findToken in
	// internal/sys/token.go).
	m, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Array, KeySize: 4, ValueSize: 4, MaxEntries: 1})
	if errors.Is(err, unix.ENOTDIR) {
		return fmt.Errorf("%w: no program can be loaded while a single pin is mounted; mount the pin's directory instead, such as /sys/fs/bpf, and start again (%w)", bpfmap.ErrPermission, err)
	}
	if err == nil {
		m.Close()
	}
	return nil
}

// PrepareKernelReads is PrepareLoad for programs that read the kernel's memory. Errors: ErrPermission.
func PrepareKernelReads() error {
	if err := PrepareLoad(); err != nil {
		return err
	}
	return helperProbe(probeHelper).checkLockdown()
}

// PrepareHooks returns an error if this host cannot run hooks, for a reason that loading them would not
// name. Errors: ErrPermission, ErrUnsupported.
func PrepareHooks() error {
	// This helper came with the end of the limit; libbpf probes the same way (probe_memcg_account).
	if err := raiseMemlock(); err != nil && features.HaveProgramHelper(ebpf.SocketFilter, asm.FnKtimeGetCoarseNs) != nil {
		return Refusal{Cause: "this kernel counts maps and programs against RLIMIT_MEMLOCK, which cannot be raised", Detail: err.Error(), Remedy: "run with CAP_SYS_RESOURCE", Forbidden: true}
	}
	if err := PrepareLoad(); err != nil {
		return err
	}
	return helperProbe(probeHelper).checkHooks()
}

// helperProbe returns nil if tracing programs may call a helper, ebpf.ErrNotSupported if they may
// not, and another error if this process may not find that out.
type helperProbe func(asm.BuiltinFunc) error

func probeHelper(helper asm.BuiltinFunc) error {
	return features.HaveProgramHelper(ebpf.RawTracepoint, helper)
}

func (probe helperProbe) lacks(helper asm.BuiltinFunc) bool {
	return errors.Is(probe(helper), ebpf.ErrNotSupported)
}

// checkLockdown recognises a lockdown, which withdraws both helpers that read. The library then
// replaces the first by the second, so only the probe of the second is conclusive. A kernel that
// lacks the third helper, too, is just too old.
func (probe helperProbe) checkLockdown() error {
	if probe(asm.FnProbeReadKernel) != nil && probe.lacks(asm.FnProbeRead) && !probe.lacks(asm.FnThisCpuPtr) {
		return Refusal{Cause: "the kernel is locked down for confidentiality and lets no BPF program read its memory", Remedy: "boot with lockdown=integrity or none", Forbidden: true}
	}
	return nil
}

// checkHooks returns an error if the kernel lacks a helper that hooks need.
func (probe helperProbe) checkHooks() error {
	if err := probe.checkLockdown(); err != nil {
		return err
	}
	if probe.lacks(asm.FnThisCpuPtr) {
		return Refusal{Cause: "this kernel does not let programs read its variables, so that our own writes cannot be told from those of others",
			Detail: "Linux 5.10 with CONFIG_BPF_EVENTS does", Remedy: "use a newer kernel"}
	}
	return nil
}

// LacksHelper reports whether the kernel denies a helper to tracing programs. It is false if this
// process may not find that out.
func LacksHelper(helper asm.BuiltinFunc) bool { return helperProbe(probeHelper).lacks(helper) }

// raiseMemlock removes RLIMIT_MEMLOCK of this process, if the kernel may count maps and programs
// against it.
func raiseMemlock() error {
	if version, err := features.LinuxVersionCode(); err == nil && version >= memlockEnd {
		return nil
	}
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_MEMLOCK, &limit); err != nil {
		return err
	}
	if limit.Cur == unix.RLIM_INFINITY {
		return nil
	}
	return unix.Setrlimit(unix.RLIMIT_MEMLOCK, &unix.Rlimit{Cur: unix.RLIM_INFINITY, Max: unix.RLIM_INFINITY})
}

// SetVariable sets the initial value of a global variable of a BPF object.
func SetVariable[T uint32 | uint64](spec *ebpf.CollectionSpec, name string, value T) error {
	variable, ok := spec.Variables[name]
	if !ok {
		return fmt.Errorf("set %s of the capture object: no such variable", name)
	}
	if err := variable.Set(value); err != nil {
		return fmt.Errorf("set %s of the capture object: %w", name, err)
	}
	return nil
}

// PacketBytes is the size of the packet that the kernel needs to run a program, also if the program
// ignores it: that of the shortest Ethernet frame.
const PacketBytes = 64
