package lab

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"
	"github.com/cilium/ebpf/rlimit"
	"golang.org/x/sys/unix"
)

// NativeTrampolines returns nil if fentry and fexit programs work on this
// machine. It loads and attaches one of each, which takes some 50 ms: some
// policies and kernels refuse only then.
func NativeTrampolines() error {
	if err := rlimit.RemoveMemlock(); err != nil { // before Linux 5.11
		return fmt.Errorf("trampolines on this machine: %w", err)
	}
	for _, kind := range []ebpf.AttachType{ebpf.AttachTraceFEntry, ebpf.AttachTraceFExit} {
		err := tryTrampoline(kind)
		if errors.Is(err, unix.EPERM) { // the library's text blames RLIMIT_MEMLOCK
			err = fmt.Errorf("load program: %w (not root, or a policy of this machine)", unix.EPERM)
		}
		if err != nil {
			return fmt.Errorf("trampolines on this machine: %s: %w", kind, err)
		}
	}
	return nil
}

func tryTrampoline(kind ebpf.AttachType) error {
	p, err := ebpf.NewProgram(&ebpf.ProgramSpec{
		Name: "lab_probe", Type: ebpf.Tracing, AttachType: kind, AttachTo: "htab_map_update_elem",
		Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, 0), asm.Return()},
		License:      "GPL",
	})
	if err != nil {
		return err
	}
	defer p.Close()
	l, err := link.AttachTracing(link.TracingOptions{Program: p})
	if err != nil {
		return err
	}
	return l.Close()
}

// NativeDeadlock returns an error if this machine's kernel can deadlock when a native host stops,
// or if it cannot tell. Such a host is a PID namespace, and its processes may have hooks
// (docs/kernels.md).
func NativeDeadlock() error {
	symbols, err := os.Open("/proc/kallsyms")
	if err != nil {
		return fmt.Errorf("find out whether hooks can deadlock this kernel: %w", err)
	}
	defer symbols.Close()
	if hasExitLock(symbols) {
		return errors.New("this kernel can deadlock when a PID namespace with hooks ends")
	}
	return nil
}

// hasExitLock searches a list like /proc/kallsyms for the lock that causes the deadlock.
func hasExitLock(symbols io.Reader) bool {
	lines := bufio.NewScanner(symbols)
	for lines.Scan() {
		if strings.HasSuffix(lines.Text(), " tasks_rcu_exit_srcu") {
			return true
		}
	}
	return false
}

// choose chooses the mode, and checks that this machine supports it.
func choose(c Config) (Mode, error) {
	switch c.Mode {
	case Native:
		risk := NativeDeadlock()
		if risk != nil {
			fmt.Fprintf(c.Progress, "warning: %v; agents in native hosts must not insist on hooks\n", risk)
		}
		return Native, nativePossible()
	case Guests:
		return Guests, guestsPossible(c)
	}
	if i := slices.IndexFunc(c.Hosts, HostConfig.wantsGuest); i >= 0 {
		fmt.Fprintf(c.Progress, "hosts are guests under emulation: host %s wants what this machine's kernel is not\n", c.Hosts[i].Name)
		return Guests, guestsPossible(c)
	}
	native := nativePossible()
	if native == nil {
		native = NativeDeadlock()
	}
	if native == nil {
		native = NativeTrampolines()
	}
	if native == nil {
		return Native, nil
	}
	fmt.Fprintf(c.Progress, "hosts are guests under emulation; not this machine itself: %v\n", native)
	return Guests, guestsPossible(c)
}

// wantsGuest reports whether the host cannot be native.
func (h HostConfig) wantsGuest() bool {
	return h.Arch != runtime.GOARCH || h.Preempt != "" || h.Lockdown != ""
}

func nativePossible() error {
	if os.Geteuid() != 0 {
		return errors.New("namespaces need root")
	}
	if _, err := os.Stat("/dev/net/tun"); err != nil {
		return fmt.Errorf("namespaces need TAP devices: %w; load the module tun", err)
	}
	return nil
}

func guestsPossible(c Config) error {
	for _, h := range c.Hosts {
		e, found := emulatorOf(h.Arch)
		if !found {
			return fmt.Errorf("host %s: no guests of architecture %s", h.Name, h.Arch)
		}
		if findTool(e.program) == e.program {
			return fmt.Errorf("guests need %s: not found; lab.Install brings it (Debian package %s)", e.program, e.debian)
		}
	}
	return nil
}

// namespaceCommand returns the command for labinit as the first process of new
// namespaces. All processes of the PID namespace die with it.
func namespaceCommand(p plan, init string) *exec.Cmd {
	cmd := exec.Command(init, append([]string{"namespace"}, p.settings...)...)
	cmd.Dir = "/"
	cmd.Env = []string{} // as in a guest
	cmd.SysProcAttr = &unix.SysProcAttr{
		Cloneflags: unix.CLONE_NEWNET | unix.CLONE_NEWNS | unix.CLONE_NEWUTS | unix.CLONE_NEWPID | unix.CLONE_NEWIPC,
		Setsid:     true, // Ctrl-C in a terminal must reach only the test, which then closes the lab
	}
	return cmd
}
