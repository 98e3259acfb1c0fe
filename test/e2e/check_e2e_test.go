//go:build e2e

package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/lab"
	"github.com/mapgossip/mapgossip/test/stage"
)

const (
	checkPin     = "/sys/fs/bpf/check"
	checkMapLine = `map +check: /sys/fs/bpf/check \(hash, id [0-9]+, key 4 bytes, value 4 bytes, at most 10 entries\)`
	checkMember  = `member +n of cluster mapgossip, encrypted by 1 key` + "\n" + `keyring +` + stage.Keyring
	checkBind    = `bind +0\.0\.0\.0:7946: TCP and UDP are free` + "\n" + `address +10\.77\.0\.[0-9]+:7946 \(the only address\)` + "\n" + checkState
	checkNoBind  = `bind +0\.0\.0\.0:7946: not tried, because an earlier step failed` + "\n" + checkState
	checkState   = `state +/tmp/checked: can be used` + "\n" + `join +no seed: .*`
	checkHTTP    = `http +127\.0\.0\.1:7947: free`
	checkMetrics = `metrics +off`
	checkReady   = `result +ready to run, with %s above; nothing was sent, nothing was changed`
	checkNoUser  = `warning +no program uses map check: that is fine if only user space needs the map`
	checkNoList  = `warning +it is not known which other maps the programs use: list the programs of this host: .*`
	checkNoCode  = `warning +map check: it is not known what programs store in it: .*`
	checkWaits   = `result +the agent would start, and wait for 1 of 1 map; nothing was sent, nothing was changed`
	checkFails   = `result +the agent would not start: see the errors`
	checkNoMap   = `map +check: the agent would wait for it: open map /sys/fs/bpf/check: not found: nothing is pinned there; load the program that owns the map`
)

// checkCase is a host that lacks something, and what --check says of it.
type checkCase struct {
	name   string
	within string   // a shell command that takes something away from itself and what it starts
	caps   string   // capabilities that are left, beside none; "all": all
	why    string   // the reason against hooks; a pattern
	brief  string   // its cause and remedy
	first  []string // lines, where there is no reason to give
}

func checkCases() []checkCase {
	const eperm = `the kernel answered EPERM and this process lacks % \(CAP_SYS_ADMIN will do, too\); grant what it lacks`
	lacks := func(what string) string { return `load the capture programs: ` + strings.ReplaceAll(eperm, "%", what) }
	brief := func(what string) string {
		return "the kernel answered EPERM and this process lacks " + what + "; grant what it lacks"
	}
	return []checkCase{
		{name: "nothing", caps: "all", first: []string{checkMapLine, checkNoUser, `capture +fexit`, checkMember, checkBind, checkHTTP, checkMetrics, fmt.Sprintf(checkReady, "1 warning")}},
		{
			name: "BTF", caps: "all", within: "mkdir -p /tmp/empty && mount --bind /tmp/empty /sys/kernel/btf",
			why:   `read the kernel's type information: /sys/kernel/btf/vmlinux is not there: the kernel was built without CONFIG_DEBUG_INFO_BTF, or this container has no /sys; use another kernel`,
			brief: "the kernel was built without CONFIG_DEBUG_INFO_BTF, or this container has no /sys; use another kernel",
		},
		{name: "CAP_PERFMON", caps: ",+bpf", why: lacks("CAP_PERFMON"), brief: brief("CAP_PERFMON")},
		{name: "CAP_BPF", caps: ",+perfmon", why: lacks("CAP_BPF"), brief: brief("CAP_BPF")},
		{name: "both capabilities", caps: "", why: lacks("CAP_BPF and CAP_PERFMON"), brief: brief("CAP_BPF and CAP_PERFMON")},
		{
			name: "map", caps: "all", within: "rm " + checkPin,
			first: []string{checkNoMap, `capture +not tried: there is no map yet`, checkMember, checkBind, checkHTTP, checkMetrics, checkWaits},
		},
		{
			name: "BPF file system", caps: "all", within: "umount /sys/fs/bpf",
			first: []string{
				checkNoMap + ` \(/sys/fs/bpf is not on a BPF file system; is it mounted: mount -t bpf bpf /sys/fs/bpf\?\)`,
				`capture +not tried: there is no map yet`, checkMember, checkBind, checkHTTP, checkMetrics, checkWaits,
			},
		},
	}
}

// TestCheck holds what agent --check says on a host that lacks something: what
// was tried, why it failed and what to do. By default the agent then scans, and
// the answer is 0; where hooks are asked for, it is 3.
func TestCheck(t *testing.T) {
	for _, c := range checkCases() {
		t.Run(c.name, func(t *testing.T) { c.run(t, shared.hosts[2]) })
	}
}

// TestCheckLockdown is TestCheck on a kernel that keeps its memory to itself.
func TestCheckLockdown(t *testing.T) {
	if shared.Mode() == lab.Native {
		return // one kernel, which is not locked down
	}
	t.Parallel() // beside TestNative: neither keeps more than one host busy
	files, err := stage.Files(t.Context(), t.TempDir(), new(bytes.Buffer))
	if err != nil {
		t.Fatal(err)
	}
	l, err := lab.New(t.Context(), lab.Config{
		Hosts: []lab.HostConfig{{Name: "locked", Kernel: "6.12", Lockdown: lab.LockdownConfidentiality}},
		Files: files, Programs: []string{"setpriv", "busybox"}, Mode: lab.Guests,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	do(t, l.Host("locked"), "busybox umount /sys/kernel/security") // a container has no securityfs
	const locked = "the kernel is locked down for confidentiality and lets no BPF program read its memory; boot with lockdown=integrity or none"
	checkCase{caps: "all", why: "hook the kernel's map functions: " + locked, brief: locked}.run(t, l.Host("locked"))
}

func (c checkCase) run(t *testing.T, h *lab.Host) {
	do(t, h, "labmap create %s 4 4 10", checkPin)
	t.Cleanup(func() { // the case may have removed it
		_, _ = h.Do(context.Background(), "rm", "-f", checkPin)
	})
	lines, noList := c.first, checkNoList
	if c.caps != "all" {
		noList += "this process lacks CAP_.*"
	}
	if c.why != "" { // Whatever prevents hooks here also prevents reading the programs.
		scan := `capture +scan, because ` + c.brief + ` \(details: --capture fexit\)`
		lines = []string{checkMapLine, noList, checkNoCode, scan, checkMember, checkBind, checkHTTP, checkMetrics, fmt.Sprintf(checkReady, "2 warnings")}
	}
	c.says(t, h, "", 0, lines, "")
	if c.why == "" {
		return
	}
	for _, mode := range []string{"fexit", "fentry"} {
		c.says(t, h, " --capture "+mode, 3, []string{checkMapLine, checkNoBind, checkHTTP, checkMetrics, checkFails},
			`mapgossip: capture map changes: capture by `+mode+`: `+c.why+"; to do without hooks, use capture mode scan\n")
	}
}

// says runs --check and compares all that it says.
func (c checkCase) says(t *testing.T, h *lab.Host, flags string, code int, lines []string, stderr string) {
	t.Helper()
	line := "exec mapgossip agent --check --keyring " + stage.Keyring + " --state-dir /tmp/checked --node n --log-level error --map " + checkPin + flags
	if c.within != "" {
		line = c.within + " && " + line
	}
	argv := []string{"unshare", "-m", "sh", "-c", line}
	if c.caps != "all" {
		argv = append([]string{"setpriv", "--inh-caps=-all", "--bounding-set=-all" + c.caps}, "sh", "-c", line)
	}
	var out, talk bytes.Buffer
	command := h.Command(t.Context(), argv...)
	command.Stdout, command.Stderr = &out, &talk
	err := command.Run()
	var exit *lab.ExitError
	if err != nil && !errors.As(err, &exit) {
		t.Fatal(err)
	}
	pattern := strings.Join(lines, "\n") + "\n"
	if got := agenttest.ExitCode(err); got != code ||
		!regexp.MustCompile("^"+pattern+"$").MatchString(out.String()) || !regexp.MustCompile("^"+stderr+"$").MatchString(talk.String()) {
		t.Errorf("--check%s: exit code %d, want %d, of\n%s%s\nwant\n%s%s", flags, got, code, &out, &talk, pattern, stderr)
	}
}
