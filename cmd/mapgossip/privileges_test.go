package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
)

// threadStates returns how many threads of a process have which value in these lines of
// /proc/PID/task/TID/status.
func threadStates(t *testing.T, pid int, labels ...string) map[string]int {
	t.Helper()
	paths, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid))
	if err != nil || len(paths) < 2 {
		t.Fatalf("threads of %d: %q, %v", pid, paths, err)
	}
	states := make(map[string]int)
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			continue // a thread that has ended
		}
		for line := range strings.Lines(string(text)) {
			label, value, _ := strings.Cut(line, ":")
			if slices.Contains(labels, label) {
				states[label+" "+strings.TrimSpace(value)]++
			}
		}
	}
	return states
}

// TestPrivilegesAreDropped: no thread of an agent that root started has more capabilities
// than it needs. These suffice to bind a replaced map and to read the keyring again.
func TestPrivilegesAreDropped(t *testing.T) {
	t.Parallel()
	need.Root(t)
	dir := need.BPFFS(t)
	pin := filepath.Join(dir, "flows")
	first := pinMap(t, pin, 8)
	key, _ := testKey("a")
	keyring := writeFile(t, key+"\n", 0o600)
	p := startAgent(t, "a", "--map", pin, "--keyring", keyring, "--state-dir", filepath.Join(t.TempDir(), "state"))
	if err := first.Put(uint32(1), uint64(11)); err != nil {
		t.Fatal(err)
	}
	p.wantStatus(t, "runs", func(s node.Status) bool { return s.Ready && s.Encrypted && s.Maps[0].Entries == 1 })
	p.WaitLog(t, "capabilities dropped")
	var name unix.Utsname
	must(t, unix.Uname(&name))
	var major, minor int
	if _, err := fmt.Sscanf(unix.ByteSliceToString(name.Release[:]), "%d.%d", &major, &minor); err != nil {
		t.Fatal(err)
	}
	bits := uint64(1<<unix.CAP_BPF | 1<<unix.CAP_PERFMON)
	if major < 5 || major == 5 && minor < 11 {
		bits |= 1 << unix.CAP_SYS_RESOURCE
	}
	if mapwatch.HooksNeedAddresses() {
		bits |= 1 << unix.CAP_SYSLOG
	}
	labels := []string{"CapInh", "CapPrm", "CapEff", "CapAmb", "NoNewPrivs"}
	states := threadStates(t, p.PID, labels...)
	want := []string{"NoNewPrivs 1"}
	for i, mask := range []uint64{0, bits, bits, 0} {
		want = append(want, fmt.Sprintf("%s %016x", labels[i], mask))
	}
	for _, line := range want {
		if states[line] == 0 {
			t.Errorf("no thread has %q", line)
		}
		delete(states, line)
	}
	if len(states) > 0 {
		t.Errorf("threads that have something else: %v", states)
	}

	// A loader that starts again pins another map in its place.
	if err := os.Remove(pin); err != nil {
		t.Fatal(err)
	}
	second := pinMap(t, pin, 8)
	wantContent(t, "the map that took the first one's place is filled", second, map[uint32]uint64{1: 11})
	if err := second.Put(uint32(2), uint64(22)); err != nil {
		t.Fatal(err)
	}
	p.wantStatus(t, "is captured anew", func(s node.Status) bool { return s.Ready && s.Maps[0].Entries == 2 })
	p.Send(t, syscall.SIGHUP)
	p.WaitLog(t, "configuration reloaded")
	p.Send(t, syscall.SIGTERM)
	if p.WantStopped(t) && strings.Contains(p.Log.String(), "level=ERROR") {
		t.Error("the log has errors")
	}
}

// TestClosedPinKeepsTheRight: the agent can open the pin of another user again, and logs
// the capability that this costs.
func TestClosedPinKeepsTheRight(t *testing.T) {
	t.Parallel()
	need.Root(t)
	dir := need.BPFFS(t)
	pin := filepath.Join(dir, "flows")
	pinMap(t, pin, 8)
	if err := os.Chown(pin, 1234, 1234); err != nil {
		t.Fatal(err)
	}
	p := startAgent(t, "a", "--map", pin)
	p.wantStatus(t, "runs", func(s node.Status) bool { return s.Ready })
	p.WaitLog(t, "file modes are overridden")
	if out := p.run(t, "status").stdout; strings.Count(out, "file modes are overridden for "+pin) != 1 {
		t.Errorf("status does not name the pin once:\n%s", out)
	}
	p.WaitLog(t, "CAP_DAC_OVERRIDE CAP_PERFMON")
	if err := os.Remove(pin); err != nil {
		t.Fatal(err)
	}
	second := pinMap(t, pin, 8)
	if err := os.Chown(pin, 1234, 1234); err != nil {
		t.Fatal(err)
	}
	if err := second.Put(uint32(2), uint64(22)); err != nil {
		t.Fatal(err)
	}
	p.wantStatus(t, "binds it anew", func(s node.Status) bool { return s.Ready && s.Maps[0].Entries == 1 })
	p.Send(t, syscall.SIGTERM)
	p.WantStopped(t)
}

// TestUnitLacksCapability: under the unit, a target without a pin gets the commands that mend the unit.
func TestUnitLacksCapability(t *testing.T) {
	t.Parallel()
	need.Root(t)
	for _, target := range []string{"name:rules", "id:1", "dev:absent0/rules"} {
		p := unitSandbox(t).start(t, "a", "--map", target)
		p.WantExit(t, exitKernel)
		if log := p.Log.String(); !strings.Contains(log, `CapabilityBoundingSet=CAP_SYS_ADMIN') > /etc/systemd/system/mapgossip.service.d/`) {
			t.Errorf("%s:\n%s", target, log)
		}
	}
}
