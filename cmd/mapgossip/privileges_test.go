package main

import (
	"bytes"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
	"kernel.org/pub/linux/libs/security/libcap/cap"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
)

func TestKeptCapabilities(t *testing.T) {
	var root, before58 []cap.Value
	for v := range cap.Value(41) {
		root = append(root, v)
		if v < cap.PERFMON { // neither that nor CAP_BPF
			before58 = append(before58, v)
		}
	}
	few := []cap.Value{cap.BPF, cap.PERFMON}
	pins := demands{kernel: 6<<8 | 1, records: true}
	with := func(d demands, change func(*demands)) demands { change(&d); return d }
	closed := with(pins, func(d *demands) { d.closed = []string{"/sys/fs/bpf/flows"} })
	for name, test := range map[string]struct {
		demands
		has  []cap.Value
		want string
	}{
		"root, pins":            {pins, root, "cap_bpf cap_perfmon"},
		"root, pins, scan":      {with(pins, func(d *demands) { d.records = false }), root, "cap_bpf"},
		"root, a map by ID":     {with(pins, func(d *demands) { d.byID = true }), root, "cap_bpf cap_perfmon cap_sys_admin"},
		"what the unit gives":   {pins, few, "cap_bpf cap_perfmon"},
		"CAP_BPF alone":         {pins, few[:1], "cap_bpf"},
		"CAP_SYS_ADMIN alone":   {pins, []cap.Value{cap.SYS_ADMIN, cap.CHOWN}, "cap_sys_admin"},
		"any user":              {pins, nil, ""},
		"root, closed files":    {closed, root, "cap_bpf cap_dac_override cap_perfmon"},
		"reader, closed files":  {closed, append(slices.Clone(few), cap.DAC_READ_SEARCH), "cap_bpf cap_dac_read_search cap_perfmon"},
		"root, foreign keyring": {with(pins, func(d *demands) { d.foreign = "/etc/keyring" }), root, "cap_bpf cap_chown cap_perfmon"},
		"root, 5.10":            {with(pins, func(d *demands) { d.kernel, d.symbols = 5<<8|10, true }), root, "cap_bpf cap_perfmon cap_sys_resource cap_syslog"},
		"root, 5.10, scan":      {demands{kernel: 5<<8 | 10}, root, "cap_bpf cap_sys_resource"},
		"root, 5.11":            {with(pins, func(d *demands) { d.kernel, d.symbols = 5<<8|11, true }), root, "cap_bpf cap_perfmon cap_syslog"},
		"4.18 with backports":   {with(pins, func(d *demands) { d.kernel = 4<<8 | 18 }), few, "cap_bpf cap_perfmon"},
		"root, 5.4":             {demands{kernel: 5<<8 | 4}, before58, "cap_sys_admin cap_sys_resource"},
	} {
		var names []string
		for _, v := range test.kept(func(v cap.Value) bool { return slices.Contains(test.has, v) }) {
			names = append(names, v.String())
		}
		slices.Sort(names)
		if got := strings.Join(names, " "); got != test.want {
			t.Errorf("%s: %q kept, want %q", name, got, test.want)
		}
	}
}

// Root counts as the owner that it is, not as who may do all.
func TestClosedFiles(t *testing.T) {
	need.Root(t)
	dir := t.TempDir()
	house := func(name string, uid int) string {
		path := filepath.Join(dir, name)
		if err := os.Mkdir(path, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.Chown(path, uid, uid); err != nil {
			t.Fatal(err)
		}
		return path
	}
	file := func(name string, mode os.FileMode, uid int) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Chmod(path, mode); err != nil {
			t.Fatal(err)
		}
		if err := os.Chown(path, uid, uid); err != nil {
			t.Fatal(err)
		}
		return path
	}
	open := []string{file("own", 0o600, 0), file("anybody's", 0o666, 1234), filepath.Join(dir, "none"), house("dir", 0)}
	shut := []string{file("foreign", 0o600, 1234), file("read-only", 0o444, 1234), filepath.Join(house("closed", 1234), "none")}
	got, err := closedFiles(append(open, shut...))
	if err != nil || !slices.Equal(got, shut) {
		t.Errorf("closed: %q, %v\nwant %q", got, err, shut)
	}
	// No thread is left with less than the others: none of them could be told then.
	for range 20 {
		if _, err := closedFiles(shut); err != nil {
			t.Fatal(err)
		}
		if states := threadStates(t, os.Getpid(), "CapPrm", "CapEff"); len(states) != 2 {
			t.Fatalf("threads that differ: %v", states)
		}
	}
}

func TestOpenBindIsToldOf(t *testing.T) {
	for _, test := range []struct {
		bind    string
		keyring [][]byte
		want    bool
	}{
		{"0.0.0.0:7946", nil, true},
		{"192.0.2.1:7946", nil, true},
		{"0.0.0.0:7946", [][]byte{make([]byte, 16)}, false},
		{"127.0.0.2:7946", nil, false},
		{"[::1]:7946", nil, false},
		{"[::ffff:127.0.0.1]:7946", nil, false},
	} {
		var logged bytes.Buffer
		warnOpenBind(slog.New(slog.NewTextHandler(&logged, nil)), node.Config{Bind: netip.MustParseAddrPort(test.bind), Keyring: test.keyring})
		if got := strings.Contains(logged.String(), "level=WARN msg=\"TRAFFIC IS NOT ENCRYPTED"); got != test.want {
			t.Errorf("%s, %d keys: logged %q", test.bind, len(test.keyring), &logged)
		}
	}
}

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
	p.wantLog(t, "capabilities dropped")
	version, err := kernelVersion()
	if err != nil {
		t.Fatal(err)
	}
	bits := uint64(1<<unix.CAP_BPF | 1<<unix.CAP_PERFMON)
	if version < memlockUntil {
		bits |= 1 << unix.CAP_SYS_RESOURCE
	}
	if mapwatch.HooksNeedAddresses() {
		bits |= 1 << unix.CAP_SYSLOG
	}
	labels := []string{"CapInh", "CapPrm", "CapEff", "CapAmb", "NoNewPrivs"}
	states := threadStates(t, p.command.Process.Pid, labels...)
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
	p.signal(t, syscall.SIGHUP)
	p.wantLog(t, "configuration reloaded")
	p.signal(t, syscall.SIGTERM)
	if p.wantStopped(t) && strings.Contains(p.log.String(), "level=ERROR") {
		t.Error("the log has errors")
	}
}

// TestNoPrivilegesByExecuting: a program that root's agent executes has none of the
// dropped capabilities.
func TestNoPrivilegesByExecuting(t *testing.T) {
	const inChild = "MAPGOSSIP_TEST_EXECUTE"
	if os.Getenv(inChild) == "1" {
		if err := unset([]cap.Value{cap.BPF}); err != nil {
			t.Fatal(err)
		}
		t.Fatal(syscall.Exec("/bin/cat", []string{"cat", "/proc/self/status"}, nil))
	}
	t.Parallel()
	need.Root(t)
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	command := exec.Command(program, "-test.run=^TestNoPrivilegesByExecuting$")
	command.Env = []string{inChild + "=1"}
	out, err := command.CombinedOutput()
	if want := fmt.Sprintf("CapPrm:\t%016x\nCapEff:\t%016x\n", 1<<unix.CAP_BPF, 1<<unix.CAP_BPF); err != nil || !strings.Contains(string(out), want) {
		t.Errorf("%v, want %q in:\n%s", err, want, out)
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
	p.wantLog(t, "file modes are overridden")
	p.wantLog(t, "CAP_DAC_OVERRIDE CAP_PERFMON")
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
	p.signal(t, syscall.SIGTERM)
	p.wantStopped(t)
}

// TestDemandsByID: what is in an outer map has no pins, so the agent has to open it by ID, also later.
func TestDemandsByID(t *testing.T) {
	dir := t.TempDir()
	pin := filepath.Join(dir, "outer") // stands for one
	if err := os.WriteFile(pin, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		target, into string
		want         bool
	}{
		{dir + "/flows", "", false},
		{dir + "/*", "", false},
		{pin + "/*", "", true},
		{dir + "/flows", pin + "/*", true},
		{"name:flows/*", "", true},
	} {
		var o agentOptions
		o.config.Maps = []node.MapConfig{{Target: test.target, MapOptions: node.MapOptions{Into: test.into}}}
		d, err := demandsOf(o)
		if err != nil || d.byID != test.want {
			t.Errorf("%s into %q: by ID %t, %v", test.target, test.into, d.byID, err)
		}
	}
}
