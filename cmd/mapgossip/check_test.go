package main

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/test/need"
)

// pinProgram pins something that is not a map.
func pinProgram(t *testing.T, path string) {
	t.Helper()
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{
		Type: ebpf.SocketFilter, License: "GPL",
		Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, 0), asm.Return()},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer program.Close()
	if err := program.Pin(path); err != nil {
		t.Fatal(err)
	}
}

// TestFaultsAtStart: the agent and --check report each fault in the same line, and end with
// the same code. A service manager tries again after 1, and not after 2 or 3: a fault that
// may pass by itself is 1. TestExitCodes has those that a test cannot cause here.
func TestFaultsAtStart(t *testing.T) {
	t.Parallel()
	dir, files := need.BPFFS(t), t.TempDir()
	good := filepath.Join(dir, "good")
	pinMap(t, good, 8)
	perCPU := filepath.Join(dir, "percpu")
	pinSpec(t, perCPU, &ebpf.MapSpec{Type: ebpf.PerCPUArray, KeySize: 4, ValueSize: 8, MaxEntries: 4})
	large := filepath.Join(dir, "large")
	pinSpec(t, large, &ebpf.MapSpec{Type: ebpf.Array, KeySize: 4, ValueSize: gossip.MaxEntryBytes, MaxEntries: 1})
	program := filepath.Join(dir, "program")
	pinProgram(t, program)
	port := freePort(t)
	taken, err := net.Listen("tcp", freePort(t))
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	busy := taken.Addr().String()
	socket, err := net.Listen("unix", filepath.Join(files, "socket"))
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	file := filepath.Join(files, "file")
	if err := os.WriteFile(file, []byte("?"), 0o600); err != nil {
		t.Fatal(err)
	}
	locked, err := os.Create(filepath.Join(files, "lock"))
	if err != nil {
		t.Fatal(err)
	}
	defer locked.Close()
	if err := unix.Flock(int(locked.Fd()), unix.LOCK_EX); err != nil { // as an agent does
		t.Fatal(err)
	}

	for name, test := range map[string]struct {
		args []string
		code int
		want []string // a pattern a line
	}{
		"port taken":        {[]string{"--map", good, "--bind", busy}, 1, []string{".*" + regexp.QuoteMeta(busy) + ".*another process has this port.*"}},
		"address not up":    {[]string{"--map", good, "--bind", "192.0.2.1:1", "--insecure"}, 1, []string{".*192.0.2.1:1.*no interface of this host.*"}},
		"HTTP taken":        {[]string{"--map", good, "--http", busy}, 1, []string{"listen on --http " + regexp.QuoteMeta(busy) + ": another process has this address: .*"}},
		"HTTP not up":       {[]string{"--map", good, "--http", "192.0.2.1:1"}, 1, []string{"listen on --http 192.0.2.1:1: this host does not have this address: .*"}},
		"HTTP name unknown": {[]string{"--map", good, "--http", "host.invalid:1"}, 1, []string{"listen on --http host.invalid:1: the name host.invalid does not resolve .*"}},
		"socket taken":      {[]string{"--map", good, "--http", "unix:" + files + "/socket"}, 1, []string{"listen on --http unix:.*/socket: another process answers there: .*"}},
		"metrics taken":     {[]string{"--map", good, "--metrics", busy}, 1, []string{"listen on --metrics " + regexp.QuoteMeta(busy) + ": another process has this address: give another, or --metrics '' .*"}},
		"state in use":      {[]string{"--map", good, "--state-dir", files}, 1, []string{".*lock state directory .*: another agent uses it; .*state-dir"}},

		"unknown ID":         {[]string{"--map", "a=id:4294967295"}, 2, []string{`map a: open map id:4294967295: .*`}},
		"program":            {[]string{"--map", program}, 2, []string{`map program: open map \S+/program: .*not a BPF map.*`}},
		"per CPU":            {[]string{"--map", perCPU}, 2, []string{`map percpu: configuration: in a map of type percpu_array, .* say what these are. percpu=same: .*; percpu=any: .*; percpu=sum: .*`}},
		"sum of nothing":     {[]string{"--map", perCPU + ",percpu=sum"}, 2, []string{`map percpu: configuration: percpu=sum adds up .*: say which these are, by fields of the kind count`}},
		"not per CPU":        {[]string{"--map", good + ",percpu=same"}, 2, []string{`map good: configuration: percpu=same is for per-CPU maps; this one is of type hash: leave it out`}},
		"large entries":      {[]string{"--map", large}, 2, []string{`map large: key and value have \d+ bytes together; at most \d+ can be replicated`}},
		"evict":              {[]string{"--map", good + ",evict=delete"}, 2, []string{`map good: .*evict=delete is for maps of type lru_hash; this one is hash.*`}},
		"target":             {[]string{"--map", "a=flows"}, 2, []string{`map a: .*flows.*`}},
		"two at once":        {[]string{"--map", program, "--map", perCPU}, 2, []string{"map program: .*", "map percpu: .*"}},
		"one map twice":      {[]string{"--map", good, "--map", "b=" + dir + "/../bpf/good"}, 2, []string{"map b: configuration: maps good and b are one and the same kernel map [0-9]+: .*"}},
		"state is a file":    {[]string{"--map", good, "--state-dir", file}, 2, []string{".*" + file + ".*not a directory: set state-dir to a directory that this user can write"}},
		"socket is a file":   {[]string{"--map", good, "--http", "unix:" + file}, 2, []string{"listen on --http unix:.*/file: the file is there and is no socket: .*"}},
		"socket nowhere":     {[]string{"--map", good, "--http", "unix:" + files + "/none/socket"}, 2, []string{"listen on --http unix:.*: no such file or directory: .*"}},
		"no configuration":   {[]string{"--config", files + "/none"}, 2, []string{"read configuration .*/none: no such file or directory"}},
		"directory for file": {[]string{"--config", files}, 2, []string{"read configuration .*: is a directory"}},
	} {
		t.Run(name, func(t *testing.T) {
			for _, more := range [][]string{{}, {"--check"}} {
				// The last of a flag that is no list counts.
				args := append([]string{"agent", "--node", "n", "--log-level", "error", "--bind", port, "--http", ""}, append(test.args, more...)...)
				r := invoke(t, nil, args...)
				pattern := "^mapgossip: " + strings.Join(test.want, "\nmapgossip: ") + "\n$"
				if r.code != test.code || !regexp.MustCompile(pattern).MatchString(r.stderr) {
					t.Errorf("%v: code %d, stderr:\n%s\nwant %d, %s", more, r.code, r.stderr, test.code, pattern)
				}
			}
		})
	}
}

// TestCheckMissingMap: a missing map is no fault, because the agent waits for it.
func TestCheckMissingMap(t *testing.T) {
	t.Parallel()
	dir := need.BPFFS(t)
	pinMap(t, filepath.Join(dir, "good"), 8)
	args := []string{"agent", "--check", "--node", "n", "--bind", freePort(t), "--http", "", "--capture", "scan"}
	missing := `(?m)^map +none: the agent would wait for it: open map \S+/none: not found: nothing is pinned there.*$`
	for _, test := range []struct {
		maps []string
		want []string
	}{
		{[]string{"--map", dir + "/none"}, []string{missing, `(?m)^capture +not tried: there is no map yet$`}},
		{[]string{"--map", dir + "/none", "--map", dir + "/good"}, []string{missing, `(?m)^map +good: `, `(?m)^capture +scan, because `}},
		{[]string{"--map", dir + "/gooood"}, []string{`(?m)^map +gooood: the agent would wait for it: .*\n +did you mean \S+/good\?$`}},
		{[]string{"--map", "none=name:nosuchmap"}, []string{`(?m)^map +none: the agent would wait for it: open map name:nosuchmap: not found: .*$`}},
		{[]string{"--map", dir + "/none", "--state-dir", "none", "--capture-pins", "off"}, []string{`(?m)^state +/.+/none: can be used$`, `(?m)^pins +/.+/off: `}},
	} {
		r := invoke(t, nil, append(args, test.maps...)...)
		if r.code != exitOK || r.stderr != "" {
			t.Errorf("%v: code %d, stderr %s", test.maps, r.code, r.stderr)
		}
		for _, want := range test.want {
			if !regexp.MustCompile(want).MatchString(r.stdout) {
				t.Errorf("%v:\n%s\nwant %s", test.maps, r.stdout, want)
			}
		}
	}
}

// TestCheckFields: --check shows the fields of a map, and compares them with it.
func TestCheckFields(t *testing.T) {
	t.Parallel()
	dir := need.BPFFS(t)
	pinMap(t, filepath.Join(dir, "flows"), 8)
	for _, test := range []struct {
		field          string
		code           int
		stdout, stderr string
	}{
		{"value[0:8]: time", exitOK, "\n +field value\\[0:8\\]: time\n", "^$"},
		{"value[0:16]: local\n  - target: " + dir + "/flow", exitUsage, "\nmap +flow: open map .*\n +did you mean .*/flows\\?\n(?s:.*)would not start", `^mapgossip: map flows: .*field value\[0:16\]: .*the value has 8 bytes.*\n$`},
	} {
		file := writeFile(t, "capture: scan\nhttp: ''\nbind: "+freePort(t)+"\nmaps:\n  - target: "+dir+"/flows\n    fields:\n      "+test.field+"\n", 0o600)
		r := invoke(t, nil, "agent", "--check", "--node", "n", "--config", file)
		if r.code != test.code || !regexp.MustCompile(test.stdout).MatchString(r.stdout) || !regexp.MustCompile(test.stderr).MatchString(r.stderr) {
			t.Errorf("%s: %+v", test.field, r)
		}
	}
}

// TestCheckSumsInLRUMap: --check says that a program cannot reset a sum in an LRU map, and refuses a
// plain count there.
func TestCheckSumsInLRUMap(t *testing.T) {
	t.Parallel()
	dir := need.BPFFS(t)
	pinMap(t, filepath.Join(dir, "hash"), 8)
	pinSpec(t, filepath.Join(dir, "lru"), &ebpf.MapSpec{Type: ebpf.LRUHash, KeySize: 4, ValueSize: 8, MaxEntries: 1024})
	for _, test := range []struct {
		pin, kind       string
		noted, accepted bool
	}{
		{pin: "lru", kind: "count up", noted: true, accepted: true},
		{pin: "hash", kind: "count up", accepted: true},
		{pin: "lru", kind: "count"},
	} {
		r := invoke(t, nil, "agent", "--check", "--node", "n", "--bind", freePort(t), "--http", "", "--capture", "scan",
			"--map", filepath.Join(dir, test.pin)+",fields=value[0:8]:"+test.kind)
		noted := strings.Contains(r.stdout, "a lower number from a program is no reset")
		advised := strings.Contains(r.stderr, "write 'count up'")
		if noted != test.noted || (r.code == exitOK) != test.accepted || advised == test.accepted {
			t.Errorf("%s in the map %s: %+v", test.kind, test.pin, r)
		}
	}
}

// TestCheckOptions: --check shows what is in force for a map, and warns of queues that are not there and of global variables
// that hosts would take from each other.
func TestCheckOptions(t *testing.T) {
	t.Parallel()
	dir := need.BPFFS(t)
	for _, name := range []string{"connections", "reverse"} {
		pinMap(t, filepath.Join(dir, name), 8)
	}
	for _, name := range []string{"nat_bss", "other_bss"} {
		pinSpec(t, filepath.Join(dir, name), &ebpf.MapSpec{Name: "nat.bss", Type: ebpf.Array, KeySize: 4, ValueSize: 8, MaxEntries: 1})
	}
	file := writeFile(t, strings.ReplaceAll(`
capture: scan
http: ''
bind: `+freePort(t)+`
maps:
  - target: DIR/connections
    fields:
      value[0:8]: time
    deletes: newest
    refresh: 15s
    expire: 2h
    keeps: reverse=key[0:4]
  - target: DIR/reverse
    deletes: all
    free:
      - DIR/queue = key[0:2]
      - DIR/next=key[0:2] from 1024 to 65535 when key[2:3]=6
  - target: DIR/nat_bss
    fields:
      value[4:8]: local
  - target: DIR/other_bss
  - target: DIR/elsewhere
    members: [lb-1, "fw-*"]
`, "DIR", dir), 0o600)
	r := invoke(t, nil, "agent", "--check", "--node", "n", "--config", file)
	if r.code != exitOK || r.stderr != "" {
		t.Fatalf("%+v", r)
	}
	text := regexp.MustCompile(`(?m)\(.*\)$|because .*`).ReplaceAllString(r.stdout, "WHAT")
	text = regexp.MustCompile(`127[.\d]+:\d+`).ReplaceAllString(text, "PORT")
	golden(t, "check-options.txt", strings.NewReplacer(file, "FILE", dir, "DIR", testPlaces().Loopback, "LOOPBACK").Replace(text))
}

func TestCheck(t *testing.T) {
	t.Parallel()
	dir := need.BPFFS(t)
	flows := pinMap(t, filepath.Join(dir, "flows"), 8)
	info, err := flows.Info()
	if err != nil {
		t.Fatal(err)
	}
	id, _ := info.ID()
	port := freePort(t)
	keyring := writeFile(t, invoke(t, nil, "keygen").stdout, 0o600)
	args := []string{"agent", "--check", "--node", "lb-1", "--bind", port, "--advertise", port, "--http", "unix:" + dir + "/../s",
		"--map", "flows=" + dir + "/flows", "--join", "127.0.0.1:1", "--join", "seed.invalid", "--keyring", keyring, "--log-level", "error"}
	for range 2 { // what it bound it has released
		r := invoke(t, nil, append(args, "--capture", "scan")...)
		if r.code != 0 || r.stderr != "" {
			t.Fatalf("code %d, stderr %s", r.code, r.stderr)
		}
		text := regexp.MustCompile(`\(.*\) at present`).ReplaceAllString(r.stdout, "(WHY) at present")
		text = regexp.MustCompile(`because .*`).ReplaceAllString(text, "because WHY")
		text = strings.NewReplacer(dir, "DIR", keyring, "KEYRING", testPlaces().Loopback, "LOOPBACK", port, "PORT", fmt.Sprintf("id %d", id), "id N").Replace(text)
		golden(t, "check.txt", text)
	}

	// With hooks asked for, the answer is this machine's: attached, or refused by
	// its policy or for want of trampolines.
	r := invoke(t, nil, append(args, "--capture", "fexit")...)
	refused := regexp.MustCompile(`^mapgossip: capture map changes: capture by fexit: (load the capture programs|attach to kernel function \w+): .*(this host's policy refuses trampolines .*; change the policy|this kernel has no trampolines for BPF programs .*); to do without hooks, use capture mode scan\n$`)
	switch {
	case r.code == exitOK && strings.Contains(r.stdout, "\ncapture  fexit\n"):
	case r.code == exitKernel && refused.MatchString(r.stderr) && strings.Contains(r.stdout, "the agent would not start"):
	default:
		t.Errorf("--capture fexit: %+v", r)
	}
}

// TestCheckAwaitedInterface: a missing interface is a warning, because the agent would wait for it.
func TestCheckAwaitedInterface(t *testing.T) {
	dir := need.BPFFS(t)
	pinMap(t, filepath.Join(dir, "flows"), 8)
	for _, flag := range []string{"--bind", "--advertise"} {
		r := invoke(t, nil, "agent", "--check", "--node", "lb-1", flag, "absent0:7946", "--http", "", "--insecure", "--capture", "scan",
			"--state-dir", t.TempDir(), "--map", "flows="+dir+"/flows")
		if r.code != exitOK || !strings.Contains(r.stdout, "warning: the agent would wait for interface absent0") {
			t.Errorf("%s: %+v", flag, r)
		}
	}
}

// TestCheckResult: the last line says that traffic would not be encrypted, and that there are warnings to read.
func TestCheckResult(t *testing.T) {
	t.Parallel()
	pin, keyring := filepath.Join(need.BPFFS(t), "flows"), writeFile(t, invoke(t, nil, "keygen").stdout, 0o600)
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SocketFilter, License: "GPL", // a map without a program has a warning
		Instructions: asm.Instructions{asm.LoadMapPtr(asm.R1, pinMap(t, pin, 8).FD()), asm.Mov.Imm(asm.R0, 0), asm.Return()}})
	if err != nil {
		t.Fatal(err)
	}
	defer program.Close()
	for _, c := range []struct {
		env  []string
		want string
	}{
		{[]string{"MAPGOSSIP_KEYRING=" + keyring}, `off\nresult +ready to run; nothing`},
		{nil, `off\nresult +ready to run; nothing`},
		{[]string{"MAPGOSSIP_INSECURE=true"}, `off\nresult +ready to run, WITHOUT ENCRYPTION; nothing`},
		{[]string{"MAPGOSSIP_INSECURE=true", "MAPGOSSIP_KEY_RING=" + keyring}, `(?s)warning +MAPGOSSIP_KEY_RING is ignored.*\nresult +ready to run, WITHOUT ENCRYPTION, with 1 warning above; nothing`},
		{[]string{"MAPGOSSIP_KEYRING=" + keyring, "MAPGOSSIP_STATEDIR=x", "MAPGOSSIP_SONE=x"}, `result +ready to run, with 2 warnings above; nothing`},
	} {
		r := invoke(t, c.env, "agent", "--check", "--log-level", "error", "--node", "n", "--bind", freePort(t), "--http", "", "--capture", "scan", "--map", pin)
		if r.code != exitOK || !regexp.MustCompile(c.want).MatchString(r.stdout) {
			t.Errorf("%q: %+v\nwant %s", c.env, r, c.want)
		}
	}
}
