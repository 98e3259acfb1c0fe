//go:build linux

package capture

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/btf"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// The capture programs read these per-CPU variables of the kernel to tell who makes a write.
const (
	ksymProgActive   = "bpf_prog_active"
	ksymPreemptCount = "__preempt_count"
	ksymPcpuHot      = "pcpu_hot"
)

// These values tell the programs where the kernel keeps its preempt count (enum preempt_source in
// bpf/capture_writer.h).
const (
	preemptVariable uint32 = 1
	preemptPcpuHot  uint32 = 2
	preemptTask     uint32 = 3
	preemptAddress  uint32 = 4
)

// pseudoBTFID is BPF_PSEUDO_BTF_ID: the constant of a double-word load is the
// BTF ID of a kernel variable (include/uapi/linux/bpf.h, Linux 5.10).
const pseudoBTFID asm.Register = 3

// kallsymsCopy is an excerpt of /proc/kallsyms for an agent without CAP_SYSLOG.
// deploy/systemd/mapgossip.service writes the file.
const kallsymsCopy = "/run/mapgossip/kallsyms"

// ksymPerCPUOffset names the kernel array that holds the offset of each CPU's per-CPU variables.
const ksymPerCPUOffset = "__per_cpu_offset"

// ksyms locates the kernel's per-CPU variables: by BTF ID, or by address if the kernel's BTF describes no
// variables. A variable that this kernel does not have gets the ID 0.
type ksyms struct {
	ids           map[string]btf.TypeID
	addresses     map[string]uint64
	preemptSource uint32
}

// findKsyms locates the per-CPU variables in the kernel's BTF, or else in the first usable kallsyms file.
// It returns ErrUnsupported if the variables that it finds cannot distinguish the agent's writes from
// writes in an interrupt.
func findKsyms(kernel *btf.Spec, kallsyms ...string) (ksyms, error) {
	found := ksyms{ids: make(map[string]btf.TypeID)}
	for _, name := range []string{ksymProgActive, ksymPreemptCount, ksymPcpuHot} {
		var variable *btf.Var
		err := kernel.TypeByName(name, &variable)
		if errors.Is(err, btf.ErrNotFound) {
			found.ids[name] = 0
			continue
		}
		if err != nil {
			return ksyms{}, fmt.Errorf("find variable %s in the kernel's BTF: %w: %w", name, err, bpfmap.ErrUnsupported)
		}
		id, err := kernel.TypeID(variable)
		if err != nil {
			return ksyms{}, fmt.Errorf("find variable %s in the kernel's BTF: %w: %w", name, err, bpfmap.ErrUnsupported)
		}
		found.ids[name] = id
	}
	if found.ids[ksymProgActive] == 0 {
		var refused error // The first file's error is reported, unless a later file has a permission error.
		for _, path := range kallsyms {
			addresses, err := readKallsyms(path, ksymProgActive, ksymPreemptCount, ksymPerCPUOffset)
			if err == nil {
				found.addresses, refused = addresses, nil
				break
			}
			if refused == nil || errors.Is(err, bpfmap.ErrPermission) {
				refused = err
			}
		}
		if refused != nil {
			return ksyms{}, fmt.Errorf("find variable %s in the kernel's BTF: it is not there, and without it our own writes cannot be told from those of other programs: %w", ksymProgActive, refused)
		}
	}
	switch {
	case found.ids[ksymPreemptCount] == 0 && found.addresses[ksymPreemptCount] != 0:
		found.preemptSource = preemptAddress
	case found.ids[ksymPreemptCount] != 0:
		found.preemptSource = preemptVariable
	case found.ids[ksymPcpuHot] != 0:
		found.preemptSource = preemptPcpuHot
	case hasTaskPreemptCount(kernel):
		found.preemptSource = preemptTask
	default:
		return ksyms{}, fmt.Errorf("find variable %s or %s, or thread_info.preempt_count, in the kernel's BTF: %w", ksymPreemptCount, ksymPcpuHot,
			sys.Refusal{Cause: "none is there, and without the preempt count a write in an interrupt could be taken for ours and get lost"})
	}
	return found, nil
}

// readKallsyms reads the addresses of variables from a file like
// /proc/kallsyms. All but __preempt_count must be there. Errors: ErrPermission,
// ErrUnsupported.
func readKallsyms(path string, names ...string) (map[string]uint64, error) {
	unreadable := func(err error) error { return sys.Refusal{Cause: fmt.Sprintf("find it in %s: %v", path, err)} }
	file, err := os.Open(path)
	if err != nil {
		return nil, unreadable(err)
	}
	defer file.Close()
	found := make(map[string]uint64)
	lines := bufio.NewScanner(file)
	for lines.Scan() {
		fields := strings.Fields(lines.Text()) // A line has an address, a type, a name and an optional module.
		if len(fields) != 3 || !slices.Contains(names, fields[2]) {
			continue
		}
		if found[fields[2]], err = strconv.ParseUint(fields[0], 16, 64); err != nil {
			return nil, unreadable(err)
		}
	}
	if err := lines.Err(); err != nil {
		return nil, unreadable(err)
	}
	for _, name := range names {
		address, there := found[name]
		switch {
		case !there && name != ksymPreemptCount:
			return nil, sys.Refusal{Cause: fmt.Sprintf("%s is not in %s", name, path), Detail: "CONFIG_KALLSYMS_ALL"}
		case there && address == 0:
			return nil, fmt.Errorf("find it in %s: %w", path, sys.Refusal{Cause: "addresses are hidden from this process", Remedy: sys.KallsymsRemedy(), Forbidden: true})
		}
	}
	return found, nil
}

// NeedsAddresses reports whether a Watch with hooks reads /proc/kallsyms, which takes CAP_SYSLOG. That is so if
// the kernel's BTF has no variables, as in most builds of Linux 5.10 and 5.11.
func NeedsAddresses() bool {
	kernel, err := sys.BTFCache().Kernel()
	var variable *btf.Var
	return err == nil && kernel.TypeByName(ksymProgActive, &variable) != nil
}

// hasTaskPreemptCount reports whether the preempt count of this kernel lies in
// task_struct.thread_info (arm64, riscv).
func hasTaskPreemptCount(kernel *btf.Spec) bool {
	var task, thread *btf.Struct
	return kernel.TypeByName("task_struct", &task) == nil && hasMember(task, "thread_info") &&
		kernel.TypeByName("thread_info", &thread) == nil && hasMember(thread, "preempt_count")
}

// hasMember reports whether a struct or union has a member of that name, also inside anonymous members.
func hasMember(in btf.Type, name string) bool {
	_, found := sys.OffsetOf(in, name)
	return found
}

// resolve rewrites a program's references to per-CPU variables as BTF IDs, which bpf_this_cpu_ptr requires.
// cilium/ebpf v0.22 would insert untyped addresses from kallsyms. A reference to a missing variable becomes
// 0; the verifier accepts that, because the setting preempt_source makes the code unreachable.
func (k ksyms) resolve(program asm.Instructions) {
	for i := range program {
		old := &program[i]
		id, ours := k.ids[old.Reference()]
		if !ours || !old.OpCode.IsDWordLoad() {
			continue
		}
		// The instruction is built anew, because the original carries relocation metadata that only cilium/ebpf can
		// remove.
		typed := asm.Instruction{OpCode: old.OpCode, Dst: old.Dst}
		if id != 0 {
			typed.Src = pseudoBTFID
			typed.Constant = int64(id)
		}
		typed = typed.WithSymbol(old.Symbol()).WithSource(old.Source())
		if fn := btf.FuncMetadata(old); fn != nil {
			typed = btf.WithFuncMetadata(typed, fn)
		}
		program[i] = typed
	}
}
