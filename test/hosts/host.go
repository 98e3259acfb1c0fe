package hosts

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
)

// Host is a host with at most one running agent.
type Host struct {
	*Network
	Name  string           // the host name, which is also the member's name
	Disk  string           // a directory; the agent's state is in its subdirectory state
	Pins  string           // the root of the BPF file system
	Agent *agenttest.Agent // of the last Start, or nil

	// Set these before Configure and Start.
	Address  string            // the agent's setting bind; default: the agent chooses
	Seed     string            // the agent's setting join
	Uptime   time.Duration     // whole seconds by which the monotonic clock is ahead of this machine's
	Files    map[string]string // by path on the host, the file of this machine that appears there
	Program  string            // default: agenttest.Program, so call agenttest.Main
	Patience time.Duration     // see agenttest.Config
}

// New returns a host without a connection to other hosts.
func New(t *testing.T, name string) *Host {
	t.Helper()
	h := &Host{Network: NewNetwork(t), Name: name, Pins: need.BPFFS(t)}
	need.Programs(t, "unshare", "mount")
	disk, err := os.MkdirTemp("", "mapgossip-host-") // t.TempDir is too long for the path of a socket.
	h.must(err)
	t.Cleanup(func() { os.RemoveAll(disk) })
	h.Disk = disk
	h.Files = map[string]string{"/proc/sys/kernel/random/boot_id": filepath.Join(disk, "boot_id")}
	h.write("keyring", agenttest.KeyLine)
	h.NewBootID()
	return h
}

func (h *Host) write(name, text string) {
	h.t.Helper()
	h.must(os.WriteFile(filepath.Join(h.Disk, name), []byte(text), 0o600))
}

// NewBootID makes the next agent see a reboot. The caller replaces the maps.
func (h *Host) NewBootID() {
	h.t.Helper()
	id, err := os.ReadFile("/proc/sys/kernel/random/uuid")
	h.must(err)
	h.write("boot_id", string(id))
}

// Monotonic reads this machine's monotonic clock.
func Monotonic() time.Duration {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &now) // Each kernel has this clock.
	return time.Duration(now.Nano())
}

// Now reads the host's monotonic clock.
func (h *Host) Now() time.Duration { return Monotonic() + h.Uptime }

// Socket returns the path of the agent's HTTP socket.
func (h *Host) Socket() string { return filepath.Join(h.Disk, "http") }

// Configure writes the agent's configuration: the host's own settings, and then these lines of YAML.
func (h *Host) Configure(settings string) {
	h.t.Helper()
	own := fmt.Sprintf("join: [%s]\nhttp: unix:%s\nkeyring: %[3]s/keyring\nstate-dir: %[3]s/state\n", h.Seed, h.Socket(), h.Disk)
	if h.Address != "" {
		own += "bind: " + h.Address + "\n"
	}
	h.write("agent.yaml", own+settings)
}

// enter is a script that completes a host's namespaces. Its arguments are the host's name, pairs
// of a file and its path on the host, "--", and a command.
const enter = `echo "$0" >/proc/sys/kernel/hostname
while [ "$1" != -- ]; do mount -n --bind "$1" "$2"; shift 2; done
shift
exec "$@"`

// command returns a command that runs on the host, without the caller's MAPGOSSIP_ settings.
func (h *Host) command(argv ...string) *exec.Cmd {
	args := []string{"--mount", "--uts", "--time", fmt.Sprintf("--monotonic=%.0f", h.Uptime.Seconds()),
		"nsenter", "--time=/proc/self/ns/time_for_children", "--net=" + h.path(), "sh", "-ec", enter, h.Name}
	for path, file := range h.Files {
		args = append(args, file, path)
	}
	args = append(args, "--")
	command := exec.Command("unshare", append(args, argv...)...)
	command.Env = []string{"PATH=" + os.Getenv("PATH")}
	// The scheduler shares the CPUs among sessions. On a busy machine, all hosts would get the share of one.
	command.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	return command
}

func (h *Host) program() string {
	if h.Program != "" {
		return h.Program
	}
	return agenttest.Program(h.t)
}

// AgentCommand returns the command of the configured agent, with further flags such as --check.
func (h *Host) AgentCommand(flags ...string) *exec.Cmd {
	argv := []string{h.program(), "agent", "--config", filepath.Join(h.Disk, "agent.yaml")}
	return h.command(append(argv, flags...)...)
}

// Start starts the configured agent, and does not wait for it.
func (h *Host) Start() {
	h.t.Helper()
	h.Agent = agenttest.Start(h.t, agenttest.Config{
		Name: h.Name, Command: agenttest.Local(h.AgentCommand()), HTTP: "unix:" + h.Socket(), Patience: h.Patience,
	})
}

// Try runs a command of mapgossip against the host's agent, and returns its output. The error
// includes that output.
func (h *Host) Try(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(h.t.Context(), 2*agenttest.Patience)
	defer cancel()
	command := exec.CommandContext(ctx, h.program(), args...)
	command.Env = []string{"MAPGOSSIP_HTTP=unix:" + h.Socket()}
	out, err := command.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s# mapgossip %s: %w\n%s", h.Name, strings.Join(args, " "), err, out)
	}
	return string(out), err
}

// Run is like Try, but ends the test unless the command exits with 0.
func (h *Host) Run(args ...string) string {
	h.t.Helper()
	out, err := h.Try(args...)
	h.must(err)
	return out
}

// WaitInSync waits as an operator does, until the agent is in sync in a cluster of that size.
func (h *Host) WaitInSync(members int) {
	h.t.Helper()
	h.Run("status", "--members", fmt.Sprint(members), "--wait", agenttest.Patience.String())
}
