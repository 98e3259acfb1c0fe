//go:build linux

package main

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// machine describes this machine for the table.
func machine() string {
	var name unix.Utsname
	kernel := "unknown kernel"
	if unix.Uname(&name) == nil {
		kernel = unix.ByteSliceToString(name.Sysname[:]) + " " + unix.ByteSliceToString(name.Release[:])
	}
	return fmt.Sprintf("%s, %d CPUs; %s; %s; commit %s", cpuModel(), runtime.NumCPU(), kernel, runtime.Version(), commit())
}

func cpuModel() string {
	text, _ := os.ReadFile("/proc/cpuinfo") // "" reads as unknown
	for line := range strings.Lines(string(text)) {
		if key, value, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(key) == "model name" {
			return strings.TrimSpace(value)
		}
	}
	return "unknown CPU (" + runtime.GOARCH + ")"
}

// commit returns the commit that is checked out in the working directory.
func commit() string {
	out, err := exec.Command("git", "describe", "--always", "--dirty", "--exclude=*").Output()
	if err != nil {
		return "unknown"
	}
	return string(bytes.TrimSpace(out))
}

func loopbackUp() error {
	s, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("bring up loopback: %w", err)
	}
	defer unix.Close(s)
	request, err := unix.NewIfreq("lo")
	if err != nil {
		return fmt.Errorf("bring up loopback: %w", err)
	}
	request.SetUint16(unix.IFF_UP)
	if err := unix.IoctlIfreq(s, unix.SIOCSIFFLAGS, request); err != nil {
		return fmt.Errorf("bring up loopback: %w", err)
	}
	return nil
}

// loopbackBytes returns the bytes that loopback has carried so far, in both
// directions.
func loopbackBytes() (uint64, error) {
	text, err := os.ReadFile("/proc/self/net/dev")
	if err != nil {
		return 0, fmt.Errorf("count bytes on loopback: %w", err)
	}
	for line := range strings.Lines(string(text)) {
		if counts, ok := strings.CutPrefix(strings.TrimSpace(line), "lo:"); ok {
			return strconv.ParseUint(strings.Fields(counts)[0], 10, 64)
		}
	}
	return 0, fmt.Errorf("count bytes on loopback: /proc/self/net/dev has no line for it")
}

// now returns CLOCK_MONOTONIC, which is the same in all processes.
func now() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts); err != nil {
		panic(fmt.Sprintf("clock_gettime(CLOCK_MONOTONIC): %v", err)) // Linux has it since 2.6
	}
	return time.Duration(ts.Nano())
}

// wallAhead returns how far the wall clock is ahead of now. A pause between the two readings makes it
// too small, so it takes the largest of three.
func wallAhead() (ahead time.Duration) {
	for range 3 {
		ahead = max(ahead, time.Duration(time.Now().UnixNano())-now())
	}
	return ahead
}

// processCPU returns the user and system time of this process so far.
func processCPU() time.Duration {
	var usage unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &usage); err != nil {
		panic(fmt.Sprintf("getrusage(RUSAGE_SELF): %v", err)) // only for bad arguments
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// residentBytes returns a size from the status of a process, such as VmRSS.
func residentBytes(pid int, field string) (int64, error) {
	path := fmt.Sprintf("/proc/%d/status", pid)
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, fmt.Errorf("read resident memory: %w", err)
	}
	for line := range strings.Lines(string(text)) {
		if value, ok := strings.CutPrefix(line, field+":"); ok {
			kib, err := strconv.ParseInt(strings.Fields(value)[0], 10, 64)
			return kib << 10, err
		}
	}
	return 0, fmt.Errorf("read resident memory: %s does not tell it", path)
}

// cpuOf returns the CPU time that some processes have used so far.
func cpuOf(pids ...int) (sum time.Duration, err error) {
	for _, pid := range pids {
		var t unix.Timespec
		if err := unix.ClockGettime(int32(^pid<<3|2), &t); err != nil { // clock_getcpuclockid(3) computes this ID.
			return 0, fmt.Errorf("read the CPU time of process %d: %w", pid, err)
		}
		sum += time.Duration(t.Nano())
	}
	return sum, nil
}

// sleepsOf returns how often threads of some processes have gone to sleep: each time, something woke
// the thread before.
func sleepsOf(pids ...int) (sleeps uint64, err error) {
	for _, pid := range pids {
		threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid))
		if err != nil {
			return 0, err
		}
		for _, path := range threads {
			text, err := os.ReadFile(path)
			if err != nil {
				return 0, fmt.Errorf("count wake-ups of a thread: %w", err)
			}
			_, rest, _ := strings.Cut(string(text), "\nvoluntary_ctxt_switches:")
			count, _, _ := strings.Cut(rest, "\n")
			n, err := strconv.ParseUint(strings.TrimSpace(count), 10, 64)
			if err != nil {
				return 0, fmt.Errorf("count wake-ups of a thread: %w", err)
			}
			sleeps += n
		}
	}
	return sleeps, nil
}
