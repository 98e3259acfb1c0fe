package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
	"kernel.org/pub/linux/libs/security/libcap/cap"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
)

// inSandbox is the variable with a sandbox as JSON. A test binary that finds it enters the sandbox,
// and executes itself again.
const inSandbox = "MAPGOSSIP_TEST_SANDBOX"

// sandbox is what systemd does to the agent's process.
type sandbox struct {
	// Calls are the allowed system calls. Any other one crashes the agent with SIGSYS and a stack
	// trace, so a test also notices a refusal that the agent would swallow.
	Calls        map[string]uint32
	EPERM        bool // other calls return EPERM instead, as under systemd
	Capabilities []cap.Value
	OneCPU       bool // as with CPUAffinity=
	OldVersion   bool // uname(2) says Linux 2.6, as a kernel with backports names an old version
}

// unitSandbox returns the system call filter and the capabilities of the shipped unit.
func unitSandbox(t *testing.T) sandbox {
	t.Helper()
	need.Root(t)
	if _, err := exec.LookPath("systemd-analyze"); err != nil {
		need.Skip(t, "needs systemd-analyze, for the groups of system calls")
	}
	unit, err := os.ReadFile("../../deploy/systemd/mapgossip.service")
	if err != nil {
		t.Fatal(err)
	}
	s, numbers, groups := sandbox{Calls: make(map[string]uint32)}, callNumbers(t), callGroups(t)
	var apply func(names []string, deny bool)
	apply = func(names []string, deny bool) {
		for _, name := range names {
			if number, known := numbers[name]; !known {
				apply(groups[name], deny)
			} else if s.Calls[name] = number; deny {
				delete(s.Calls, name)
			}
		}
	}
	for line := range strings.Lines(string(unit)) {
		switch name, value, _ := strings.Cut(strings.TrimSpace(line), "="); name {
		case "SystemCallFilter":
			value, deny := strings.CutPrefix(value, "~")
			apply(strings.Fields(value), deny)
		case "CapabilityBoundingSet":
			for _, word := range strings.Fields(value) {
				v, err := cap.FromName(strings.ToLower(word))
				if err != nil {
					t.Fatalf("%s: %v", word, err)
				}
				s.Capabilities = append(s.Capabilities, v)
			}
		}
	}
	if _, mounts := s.Calls["mount"]; mounts || len(s.Calls) < 100 || len(s.Capabilities) == 0 {
		t.Fatalf("the unit was misread: %+v", s)
	}
	return s
}

func output(t *testing.T, command ...string) string {
	t.Helper()
	out, err := exec.Command(command[0], command[1:]...).Output()
	if err != nil {
		t.Fatalf("%q: %v", command, err)
	}
	return string(out)
}

// callGroups returns the members of systemd's groups of system calls, such as @resources.
func callGroups(t *testing.T) map[string][]string {
	groups, group := make(map[string][]string), ""
	for line := range strings.Lines(output(t, "systemd-analyze", "syscall-filter")) {
		if name := strings.TrimSpace(line); line[0] == ' ' {
			groups[group] = append(groups[group], name)
		} else {
			group = name
		}
	}
	return groups
}

// callNumbers returns the numbers of this architecture's system calls, by name.
func callNumbers(t *testing.T) map[string]uint32 {
	table, err := agenttest.SyscallTable(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	source, err := os.ReadFile(table)
	if err != nil {
		t.Fatal(err)
	}
	numbers := make(map[string]uint32)
	for _, match := range regexp.MustCompile(`SYS_(\w+) += (\d+)`).FindAllStringSubmatch(string(source), -1) {
		number, _ := strconv.Atoi(match[2])
		numbers[strings.ToLower(match[1])] = uint32(number)
	}
	return numbers
}

// start is startAgent in the sandbox.
func (s sandbox) start(t *testing.T, name string, args ...string) *process {
	t.Helper()
	return startAgentIn(t, []string{s.variable(t)}, name, args...)
}

func (s sandbox) variable(t *testing.T) string {
	text, err := json.Marshal(s)
	if err != nil {
		t.Fatal(err)
	}
	return inSandbox + "=" + string(text)
}

// enterSandbox returns at once without the variable inSandbox, and else never.
func enterSandbox() {
	text, wanted := os.LookupEnv(inSandbox)
	if !wanted {
		return
	}
	runtime.LockOSThread() // the new program inherits the settings of this thread
	var s sandbox
	err := errors.Join(json.Unmarshal([]byte(text), &s), os.Unsetenv(inSandbox), s.restrictThread())
	if err == nil {
		err = unix.Exec("/proc/self/exe", os.Args, os.Environ())
	}
	fmt.Fprintln(os.Stderr, "enter the sandbox:", err)
	os.Exit(1)
}

func (s *sandbox) restrictThread() (err error) {
	if s.OneCPU {
		err = pinToCPU(0)
	}
	if s.OldVersion {
		const uname26 = 0x20000 // UNAME26 of linux/personality.h
		if _, _, errno := unix.RawSyscall(unix.SYS_PERSONALITY, uname26, 0, 0); errno != 0 {
			err = errors.Join(err, errno)
		}
	}
	for v := range cap.MaxBits() {
		if !slices.Contains(s.Capabilities, v) {
			err = errors.Join(err, unix.Prctl(unix.PR_CAPBSET_DROP, uintptr(v), 0, 0, 0))
		}
	}
	filter := []unix.SockFilter{{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}} // the number of the call
	for _, number := range s.Calls {
		filter = append(filter,
			unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: number, Jf: 1},
			unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW})
	}
	refusal := uint32(unix.SECCOMP_RET_TRAP)
	if s.EPERM {
		refusal = unix.SECCOMP_RET_ERRNO | uint32(unix.EPERM)
	}
	filter = append(filter, unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: refusal})
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	err = errors.Join(err, unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))
	if _, _, errno := unix.Syscall(unix.SYS_PRCTL, unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(&program))); errno != 0 {
		return errors.Join(err, errno)
	}
	return err
}

// pinToCPU keeps this thread on one of its allowed CPUs, counted from 0.
func pinToCPU(which int) error {
	var allowed, one unix.CPUSet
	if err := unix.SchedGetaffinity(0, &allowed); err != nil {
		return err
	}
	cpu := 0
	for left := which % allowed.Count(); !allowed.IsSet(cpu) || left > 0; cpu++ {
		if allowed.IsSet(cpu) {
			left--
		}
	}
	one.Set(cpu)
	return unix.SchedSetaffinity(0, &one)
}

// onCPU runs fn on one of the allowed CPUs, as a receive queue runs a program.
func onCPU(t *testing.T, which int, fn func() error) {
	t.Helper()
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so that the thread ends with its affinity
		done <- errors.Join(pinToCPU(which), fn())
	}()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
}
