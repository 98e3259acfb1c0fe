package agent

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
	"kernel.org/pub/linux/libs/security/libcap/cap"

	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
)

func TestKeptCapabilities(t *testing.T) {
	var root, before58 []cap.Value
	for v := range cap.Value(41) {
		root = append(root, v)
		if v < cap.PERFMON { // Before Linux 5.8, neither CAP_PERFMON nor CAP_BPF exists.
			before58 = append(before58, v)
		}
	}
	few := []cap.Value{cap.BPF, cap.PERFMON}
	pins := requirements{kernel: 6<<8 | 1}
	with := func(d requirements, change func(*requirements)) requirements { change(&d); return d }
	inaccessible := with(pins, func(d *requirements) { d.inaccessible = []string{"/sys/fs/bpf/flows"} })
	for name, test := range map[string]struct {
		requirements
		has  []cap.Value
		want string
	}{
		"root, pins":            {pins, root, "cap_bpf cap_perfmon"},
		"root, lockdown":        {with(pins, func(d *requirements) { d.noKernelReads = true }), root, "cap_bpf cap_perfmon cap_sys_admin"},
		"root, 5.13":            {requirements{kernel: 5<<8 | 13}, root, "cap_bpf cap_perfmon"},
		"root, a map by ID":     {with(pins, func(d *requirements) { d.byID = true }), root, "cap_bpf cap_perfmon cap_sys_admin"},
		"what the unit gives":   {pins, few, "cap_bpf cap_perfmon"},
		"CAP_BPF alone":         {pins, few[:1], "cap_bpf"},
		"CAP_SYS_ADMIN alone":   {pins, []cap.Value{cap.SYS_ADMIN, cap.CHOWN}, "cap_sys_admin"},
		"any user":              {pins, nil, ""},
		"root, closed files":    {inaccessible, root, "cap_bpf cap_dac_override cap_perfmon"},
		"reader, closed files":  {inaccessible, append(slices.Clone(few), cap.DAC_READ_SEARCH), "cap_bpf cap_dac_read_search cap_perfmon"},
		"root, foreign keyring": {with(pins, func(d *requirements) { d.foreignKeyring = "/etc/keyring" }), root, "cap_bpf cap_chown cap_perfmon"},
		"root, 5.10":            {with(pins, func(d *requirements) { d.kernel, d.symbols = 5<<8|10, true }), root, "cap_bpf cap_perfmon cap_sys_admin cap_sys_resource cap_syslog"},
		"root, 5.10, scan":      {requirements{kernel: 5<<8 | 10}, root, "cap_bpf cap_perfmon cap_sys_admin cap_sys_resource"},
		"root, 5.11":            {with(pins, func(d *requirements) { d.kernel, d.symbols = 5<<8|11, true }), root, "cap_bpf cap_perfmon cap_sys_admin cap_syslog"},
		"4.18 with backports":   {with(pins, func(d *requirements) { d.kernel = 4<<8 | 18 }), few, "cap_bpf cap_perfmon"},
		"root, 5.4":             {requirements{kernel: 5<<8 | 4}, before58, "cap_sys_admin cap_sys_resource"},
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

// Root's access to a file is judged by the file's owner and mode, without root's capabilities.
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
	got, err := inaccessibleFiles(append(open, shut...))
	if err != nil || !slices.Equal(got, shut) {
		t.Errorf("closed: %q, %v\nwant %q", got, err, shut)
	}
	// All threads must end up with the same capabilities, or the later drop in all threads would abort.
	for range 20 {
		if _, err := inaccessibleFiles(shut); err != nil {
			t.Fatal(err)
		}
		if states := threadStates(t, os.Getpid(), "CapPrm", "CapEff"); len(states) != 2 {
			t.Fatalf("threads that differ: %v", states)
		}
	}
}

// A program that the agent executes regains none of the dropped capabilities, even if the agent
// runs as root.
func TestNoPrivilegesByExecuting(t *testing.T) {
	const inChild = "MAPGOSSIP_TEST_EXECUTE"
	if os.Getenv(inChild) == "1" {
		if err := keepOnly([]cap.Value{cap.BPF}); err != nil {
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

// Inner maps have no pins, so the agent must keep the capability to open maps by ID.
func TestDemandsByID(t *testing.T) {
	dir := t.TempDir()
	pin := filepath.Join(dir, "outer") // A plain file stands for the pin of an outer map.
	if err := os.WriteFile(pin, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	same := node.MapOptions{Inner: option.InnerSame}
	for _, test := range []struct {
		target  string
		options node.MapOptions
		want    bool
	}{
		{dir + "/flows", node.MapOptions{}, false},
		{dir + "/*", node.MapOptions{}, false},
		{dir + "/*", same, false},
		{pin + "/*", same, true},
		{dir + "/flows", node.MapOptions{Into: pin + "/*"}, true},
		{"name:flows/*", same, true},

		// Only the options tell what a missing path may become.
		{dir + "/later/*", node.MapOptions{}, false},
		{dir + "/later/*", node.MapOptions{Profile: "nat64"}, false},
		{dir + "/later/*", same, true},
		{dir + "/lru_mapping/*", node.MapOptions{Profile: "katran"}, true},
		{dir + "/flows", node.MapOptions{Into: dir + "/later/*"}, true},
	} {
		var o config.Options
		o.Config.Maps = []node.MapConfig{{Target: test.target, MapOptions: test.options}}
		d, err := requirementsOf(o)
		if err != nil || d.byID != test.want {
			t.Errorf("%s with %+v: by ID %t, %v", test.target, test.options, d.byID, err)
		}
	}
}
