package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/poll"
)

// unitConfig has a map for each feature that asks more of the kernel than reads and writes.
// lru_test.go has timers, and LRU maps with a list for each CPU.
const unitConfig = `maps:
  - target: DIR/flows
  - target: DIR/counted
    fields:
      value.packets: count
  - target: DIR/percpu
    percpu: sum
    fields:
      value[0:8]: count
  - target: DIR/fields
    fields:
      value.packets: local
      value.seen: time jiffies
      value.device: interface
  - target: DIR/routes
  - target: DIR/reverse
    free: DIR/ports=key[0:4]
`

// unitValue is the value of the maps with types.
type unitValue struct {
	Packets, Seen uint64
	Device, State uint32
}

// unitHost is an agent with unitConfig in the sandbox of the unit.
type unitHost struct {
	*process
	maps map[string]*ebpf.Map
}

func startUnitHost(t *testing.T, unit sandbox, name string, args ...string) unitHost {
	u32, u64 := &btf.Int{Name: "unsigned int", Size: 4}, &btf.Int{Name: "unsigned long long", Size: 8}
	typed := ebpf.MapSpec{Type: ebpf.Hash, KeySize: 4, ValueSize: 24, Key: u32, Value: &btf.Struct{Name: "flow", Size: 24, Members: []btf.Member{
		{Name: "packets", Type: u64}, {Name: "seen", Type: u64, Offset: 64}, {Name: "device", Type: u32, Offset: 128}, {Name: "state", Type: u32, Offset: 160},
	}}}
	dir, h := need.BPFFS(t), unitHost{maps: make(map[string]*ebpf.Map)}
	for name, spec := range map[string]ebpf.MapSpec{
		"flows":   {Type: ebpf.LRUHash, KeySize: 4, ValueSize: 8},
		"counted": typed,
		"percpu":  {Type: ebpf.PerCPUHash, KeySize: 4, ValueSize: 8},
		"fields":  typed,
		"routes":  {Type: ebpf.LPMTrie, KeySize: 8, ValueSize: 4, Flags: unix.BPF_F_NO_PREALLOC},
		"reverse": {Type: ebpf.Hash, KeySize: 4, ValueSize: 8},
		"ports":   {Type: ebpf.Queue, ValueSize: 4},
	} {
		spec.MaxEntries = uint32(128 * ebpf.MustPossibleCPU()) // so small that the LRU map depends on the probe
		h.maps[name] = pinSpec(t, filepath.Join(dir, name), &spec)
	}
	if err := errors.Join(h.maps["ports"].Put(nil, uint32(1024)), h.maps["ports"].Put(nil, uint32(1025))); err != nil {
		t.Fatal(err)
	}
	key, _ := testKey("a")
	h.process = unit.start(t, name, append(args, "--config", writeFile(t, strings.ReplaceAll(unitConfig, "DIR", dir), 0o600),
		"--keyring", writeFile(t, key+"\n", 0o600), "--state-dir", t.TempDir(), "--capture-pins", filepath.Join(dir, "capture"))...)
	h.wantStatus(t, "ready", func(s node.Status) bool { return s.Ready })
	return h
}

// wantElement waits until holds accepts the value of a key.
func wantElement[K, V any](t *testing.T, h unitHost, name string, key K, holds func(V) bool) {
	t.Helper()
	poll.Eventually(t, patience, name, func() error {
		_, _ = h.status(t) // fails the test if the agent has crashed
		var value V
		if err := h.maps[name].Lookup(key, &value); err != nil || !holds(value) {
			return fmt.Errorf("%+v, %v", value, err)
		}
		return nil
	})
}

// TestFeaturesUnderTheUnit: each feature works with the capabilities of the shipped unit, and the
// agent makes no system call that the unit forbids.
func TestFeaturesUnderTheUnit(t *testing.T) {
	t.Parallel()
	need.Kernel(t, 6, 16) // small LRU maps keep their elements
	unit := unitSandbox(t)
	a := startUnitHost(t, unit, "a")
	b := startUnitHost(t, unit, "b", "--join", a.bind)
	route := [2]uint32{32, 1}
	err := errors.Join(
		a.maps["flows"].Put(uint32(1), uint64(1)),
		a.maps["flows"].Put(uint32(2), uint64(2)),
		a.maps["counted"].Put(uint32(1), unitValue{Packets: 5}),
		a.maps["percpu"].Put(uint32(1), slices.Repeat([]uint64{1}, ebpf.MustPossibleCPU())),
		a.maps["fields"].Put(uint32(1), unitValue{Packets: 5, Device: 1, State: 1}),
		a.maps["routes"].Put(route, uint32(7)),
		a.maps["reverse"].Put(uint32(1024), uint64(1)),
	)
	if err != nil {
		t.Fatal(err)
	}
	wantElement(t, b, "counted", uint32(1), func(v unitValue) bool { return v.Packets == 5 })
	wantElement(t, b, "percpu", uint32(1), func(v []uint64) bool { return slices.Contains(v, uint64(len(v))) })
	wantElement(t, b, "fields", uint32(1), func(v unitValue) bool { return v == unitValue{Device: 1, State: 1} })
	wantElement(t, b, "routes", route, func(v uint32) bool { return v == 7 })
	wantElement[any](t, b, "ports", nil, func(next uint32) bool { return next == 1025 })
	wantContent(t, "flows", b.maps["flows"], map[uint32]uint64{1: 1, 2: 2})
	if err := a.maps["flows"].Delete(uint32(1)); err != nil {
		t.Fatal(err)
	}
	wantContent(t, "a delete in a small LRU map is no eviction", b.maps["flows"], map[uint32]uint64{2: 2})

	key, _ := testKey("b")
	if err := a.run(t, "keys", "install", writeFile(t, key+"\n", 0o600)).err(); err != nil {
		t.Error(err)
	}
	if got := b.run(t, "rehearse", "a"); got.stdout == "" {
		t.Errorf("rehearse: %+v", got)
	}
	for _, h := range []unitHost{a, b} {
		h.Send(t, syscall.SIGHUP)
		h.WaitLog(t, "configuration reloaded")
		h.Send(t, syscall.SIGTERM)
		h.WantStopped(t)
		if strings.Contains(h.Log.String(), `msg="cannot `) {
			t.Errorf("a probe of %s has failed", h.Name)
		}
	}
}

// countConfig returns a configuration file for a map whose values are counters.
func countConfig(t *testing.T, pin string) string {
	return writeFile(t, "maps:\n  - target: "+pin+"\n    fields:\n      value[0:8]: count\n", 0o600)
}

// TestNotesEndWithTheirMap: without CAP_SYS_ADMIN, the agent removes the notes about the counters
// of a map when that map is gone, and no sooner: a loader can pin the map again.
func TestNotesEndWithTheirMap(t *testing.T) {
	t.Parallel()
	unit, dir := unitSandbox(t), need.BPFFS(t)
	pin := filepath.Join(dir, "flows")
	reload := func() (*ebpf.Map, string) {
		_ = os.Remove(pin)
		m := pinMap(t, pin, 8)
		info, err := m.Info()
		if err != nil {
			t.Fatal(err)
		}
		id, _ := info.ID()
		return m, fmt.Sprint(id)
	}
	wantNotes := func(when string, ids ...string) {
		t.Helper()
		slices.Sort(ids)
		poll.Eventually(t, patience, when, func() error {
			files, err := filepath.Glob(filepath.Join(dir, "mapgossip", "tally_*"))
			for i, file := range files {
				files[i] = strings.Split(filepath.Base(file), "_")[1]
			}
			if slices.Sort(files); !slices.Equal(files, ids) {
				return fmt.Errorf("there are notes about the maps %v, want %v", files, ids)
			}
			return err
		})
	}
	_, kept := reload() // stays open, as by a program that was not unloaded
	p := unit.start(t, "a", "--config", countConfig(t, pin))
	wantNotes("at the start", kept)
	second, secondID := reload()
	wantNotes("after a reload", kept, secondID)
	third, thirdID := reload()
	wantNotes("after two reloads", kept, secondID, thirdID)
	second.Close()
	wantNotes("after the end of a map", kept, thirdID)

	p.Send(t, syscall.SIGKILL)
	p.WaitExit(t)
	third.Close()
	_, fourth := reload()
	unit.start(t, "a", "--config", countConfig(t, pin))
	wantNotes("after a reload without an agent", kept, fourth)
}

// TestOldVersionNumber: the agent keeps the capabilities that it has and needs, whichever version
// the kernel names.
func TestOldVersionNumber(t *testing.T) {
	t.Parallel()
	unit, pin := unitSandbox(t), filepath.Join(need.BPFFS(t), "flows")
	unit.OldVersion = true
	pinMap(t, pin, 8)
	p := unit.start(t, "a", "--map", pin)
	if p.WaitLog(t, "capabilities dropped"); !strings.Contains(p.Log.String(), `kept="CAP_BPF CAP_PERFMON"`) {
		t.Error("the agent has dropped what it needs")
	}
}

// TestOnePinMounted: if a pin is a mount, as after docker -v PIN:PIN, --check names that mount and
// the remedy.
func TestOnePinMounted(t *testing.T) {
	t.Parallel()
	need.Root(t)
	pin, mounted := filepath.Join(need.BPFFS(t), "flows"), writeFile(t, "", 0o600)
	pinMap(t, pin, 8)
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for want, args := range map[int][]string{exitOK: {"--map", mounted}, exitKernel: {"--config", countConfig(t, mounted)}} {
		check := exec.Command("/bin/sh", append([]string{"-c", `mount --bind "$1" "$2" && shift 2 && exec "$@"`, "sh", pin, mounted,
			program, "agent", "--check", "--node", "a", "--bind", freePort(t), "--http", ""}, args...)...)
		check.Env = programEnv("PATH=" + os.Getenv("PATH"))
		check.SysProcAttr = &syscall.SysProcAttr{Unshareflags: unix.CLONE_NEWNS} // the mount would break all other tests
		out, err := check.CombinedOutput()
		text := strings.Join(strings.Fields(string(out)), " ")
		if check.ProcessState.ExitCode() != want || !strings.Contains(text, `"`+mounted+`"`) ||
			!strings.Contains(text, "mount the pin's directory") || strings.Contains(text, "this kernel") {
			t.Errorf("%q: %v, want exit code %d\n%s", args, err, want, out)
		}
	}
}

// check returns the output of agent --check in the sandbox, which must end with exit code 0.
func (s sandbox) check(t *testing.T, args ...string) string {
	t.Helper()
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	check := exec.Command(program, append([]string{"agent", "--check", "--node", "a", "--bind", freePort(t), "--http", "", "--capture", "scan"}, args...)...)
	check.Env = programEnv(s.variable(t))
	out, err := check.Output()
	if err != nil {
		t.Errorf("%q: %v\n%s", args, err, out)
	}
	return string(out)
}

// TestCheckShowsFailedProbes: --check prints what the agent would log about a probe of the kernel.
func TestCheckShowsFailedProbes(t *testing.T) {
	t.Parallel()
	unit, pin := unitSandbox(t), filepath.Join(need.BPFFS(t), "flows")
	unit.EPERM = true
	delete(unit.Calls, "sched_setaffinity")
	pinSpec(t, pin, &ebpf.MapSpec{Type: ebpf.LRUHash, KeySize: 4, ValueSize: 8, MaxEntries: 256})
	want := regexp.MustCompile(`(?s)\nwarning +cannot test when this kernel's LRU maps evict[^\n]*not permitted.*\nresult .*warnings above`)
	if out := unit.check(t, "--map", pin); !want.MatchString(out) {
		t.Errorf("%s\nwant %s", out, want)
	}
}

// TestReadOnlyPin: if the agent may only read a map, by the pin's file mode or by SELinux, neither
// --check nor the status of the active host says yes.
func TestReadOnlyPin(t *testing.T) {
	t.Parallel()
	unit, dir := unitSandbox(t), need.BPFFS(t)
	pin, writable := filepath.Join(dir, "flows"), filepath.Join(need.BPFFS(t), "flows")
	for _, path := range []string{pin, writable} {
		pinSpec(t, path, &ebpf.MapSpec{Type: ebpf.LRUHash, KeySize: 4, ValueSize: 8, MaxEntries: 1024})
	}
	if err := errors.Join(os.Chmod(pin, 0o400), pinMap(t, filepath.Join(dir, "frozen"), 8).Freeze()); err != nil {
		t.Fatal(err)
	}
	const cannot = `.*\nresult +the agent would start, but cannot write to 1 map`
	for target, want := range map[string]string{
		pin:                       `warning +cannot write to \S+/flows: the file mode` + cannot,
		dir + "/fl*":              `warning +cannot write to \S+/flows: the file mode` + cannot,
		writable + ",into=" + pin: `warning +cannot write to ` + pin + cannot,
		dir + "/frozen":           `warning +cannot write to \S+/frozen: its loader has frozen it` + cannot,
		pin + ",direction=send":   `result +ready to run`,
	} {
		if out := unit.check(t, "--map", target); !regexp.MustCompile(`(?s)` + want).MatchString(out) {
			t.Errorf("%s:\n%s\nwant %s", target, out, want)
		}
	}

	active := unit.start(t, "a", "--map", writable+",apply=takeover")
	unit.start(t, "b", "--map", pin+",apply=takeover", "--join", active.bind)
	active.wantStatus(t, "ready", func(s node.Status) bool { return s.Ready && len(s.Members) == 2 })
	if err := active.run(t, "takeover").err(); err != nil {
		t.Fatal(err)
	}
	active.wantStatus(t, "the standby cannot take over", func(s node.Status) bool {
		return !s.InSync && slices.Contains(s.Members[0].WhyNot, "writes to map flows what no other member keeps")
	})
}
