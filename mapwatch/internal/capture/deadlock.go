//go:build linux

package capture

// Some kernels deadlock if a container ends while a process in it has hooks. PID 1 of the container
// holds tasks_rcu_exit_srcu while it waits for the other processes (zap_pid_ns_processes in
// kernel/pid_namespace.c). A dying process detaches its hooks, which waits for that lock
// (synchronize_rcu_tasks). Only a reboot helps. Linux 6.9 and 6.6.107 have removed the lock.
//
// Neither pins nor a fileLink prevent that, because only descriptors hold the hooks while they are
// attached and tested.

import (
	"errors"
	"fmt"
	"os"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/btf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// exitLock says how a kernel uses tasks_rcu_exit_srcu.
type exitLock int

const (
	// lockAbsent means that the kernel has no such lock.
	lockAbsent exitLock = iota
	// lockHeldForChildren means that PID 1 holds the lock while it waits for its children, but not
	// while it waits for its own threads (Linux commit 28319d6dc5e2).
	lockHeldForChildren
	// lockHeldForAll means that PID 1 also holds the lock while it waits for its own threads.
	lockHeldForAll
)

// findExitLock reads the kernel's BTF instead of its version, because distributions backport the fixes.
// The lock counts as present unless the search proves that it is missing.
func findExitLock(kernel *btf.Spec) exitLock {
	var variable *btf.Var
	var function *btf.Func
	hasLock := !errors.Is(kernel.TypeByName("tasks_rcu_exit_srcu_srcu_data", &variable), btf.ErrNotFound)
	describesVariables := kernel.TypeByName(ksymProgActive, &variable) == nil
	if !describesVariables { // Such kernels are old, and have the lock if they have CONFIG_TASKS_RCU.
		hasLock = !errors.Is(kernel.TypeByName("synchronize_rcu_tasks", &function), btf.ErrNotFound)
	}
	releasesLock := kernel.TypeByName("exit_tasks_rcu_stop", &function) == nil
	switch {
	case !hasLock:
		return lockAbsent
	case releasesLock:
		return lockHeldForChildren
	default:
		return lockHeldForAll
	}
}

// exitFacts holds what decides whether the death of a process with hooks can deadlock the kernel.
type exitFacts struct {
	lock   exitLock
	depth  int  // depth is 0 in the host's PID namespace, 1 in a container, and more in a nested one.
	isPID1 bool // isPID1 is set if the process is the first of its PID namespace.
}

// deadlockRisk is the error for hooks that can deadlock the kernel. Its text names the remedies.
type deadlockRisk string

func (r deadlockRisk) Error() string { return string(r) }

// risk returns a deadlockRisk, or nil if the process may die with hooks.
func (f exitFacts) risk() error {
	exposed := f.lock != lockAbsent && f.depth > 0
	// PID 1 of a nested container is a descendant of the outer PID 1, which holds the lock.
	safeAsPID1 := f.lock == lockHeldForChildren && f.isPID1 && f.depth == 1
	if !exposed || safeAsPID1 {
		return nil
	}
	unless := "runs in the host's PID namespace"
	if f.lock == lockHeldForChildren {
		unless = "is PID 1 of a container that is not nested, or " + unless
	}
	return deadlockRisk("hooks can deadlock this kernel when the container ends, unless the agent " + unless)
}

// checkDeadlock returns a deadlockRisk if this process must not die with hooks, and another error
// if it cannot tell. It attaches nothing, because the container can end at any time.
func checkDeadlock(kernel *btf.Spec) error {
	facts := exitFacts{lock: findExitLock(kernel), isPID1: os.Getpid() == 1}
	if facts.lock == lockAbsent || inHostPIDNamespace() {
		return nil
	}
	depth, err := pidNamespaceDepth(kernel)
	if err != nil {
		return err
	}
	facts.depth = depth
	return facts.risk()
}

// unpinCanDeadlock reports whether removing pinned hooks has the same risk as attaching them. On
// kernels without a worker for a fileLink, the process that removes the last pin detaches the hook.
func unpinCanDeadlock(types *btf.Cache) bool {
	if hasFileLinks() || inHostPIDNamespace() {
		return false
	}
	kernel, err := kernelTypes(types)
	return err != nil || checkDeadlock(kernel) != nil
}

// hostPIDNamespace is the inode of the initial PID namespace (PROC_PID_INIT_INO in
// include/linux/proc_ns.h).
const hostPIDNamespace = 0xEFFFFFFC

// inHostPIDNamespace also returns false if /proc cannot tell.
func inHostPIDNamespace() bool {
	var namespace unix.Stat_t
	err := unix.Stat("/proc/self/ns/pid", &namespace)
	return err == nil && namespace.Ino == hostPIDNamespace
}

// pidNamespaceDepth returns current->thread_pid->level, which a program reads without being
// attached. NSpid in /proc/self/status is no substitute: a container's own /proc hides the outer
// namespaces. Errors: ErrPermission, ErrUnsupported.
func pidNamespaceDepth(kernel *btf.Spec) (int, error) {
	const action = "find out whether this container is nested"
	threadPID, foundPID := memberOffsetBytes(kernel, "task_struct", "thread_pid")
	level, foundLevel := memberOffsetBytes(kernel, "pid", "level")
	if !foundPID || !foundLevel {
		return 0, fmt.Errorf("%s: %w", action, sys.Refusal{Cause: "the kernel's BTF lacks task_struct.thread_pid or pid.level"})
	}
	const failedLabel, unknownDepth = "failed", -1
	// read replaces the pointer in R0 by the member at an offset.
	read := func(offsetBytes int32, size asm.Size) asm.Instructions {
		return asm.Instructions{
			asm.Mov.Reg(asm.R1, asm.RFP),
			asm.Add.Imm(asm.R1, -8),
			asm.Mov.Imm(asm.R2, int32(size.Sizeof())),
			asm.Mov.Reg(asm.R3, asm.R0),
			asm.Add.Imm(asm.R3, offsetBytes),
			asm.FnProbeReadKernel.Call(),
			asm.JNE.Imm(asm.R0, 0, failedLabel),
			asm.LoadMem(asm.R0, asm.RFP, -8, size),
		}
	}
	instructions := asm.Instructions{asm.FnGetCurrentTask.Call()}
	instructions = append(instructions, read(threadPID, asm.DWord)...)
	instructions = append(instructions, read(level, asm.Word)...)
	instructions = append(instructions, asm.Return())
	instructions = append(instructions, asm.Mov.Imm(asm.R0, unknownDepth).WithSymbol(failedLabel), asm.Return())
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Name: "pid_level", Type: ebpf.RawTracepoint, Instructions: instructions, License: "GPL"})
	if err != nil {
		return 0, explainRefusal(action, err)
	}
	defer program.Close()
	depth, err := program.Run(&ebpf.RunOptions{})
	if err != nil {
		return 0, explainRefusal(action, err)
	}
	if int32(depth) == unknownDepth {
		return 0, fmt.Errorf("%s: %w", action, sys.Refusal{Cause: "the kernel refused to read the PID namespace's level", Remedy: "run the agent in the host's PID namespace"})
	}
	return int(depth), nil
}

func memberOffsetBytes(kernel *btf.Spec, structName, member string) (offset int32, found bool) {
	var in *btf.Struct
	if kernel.TypeByName(structName, &in) != nil {
		return 0, false
	}
	bits, found := sys.OffsetOf(in, member)
	return int32(bits / 8), found
}
