package tools

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/need"
)

// machine is a folder that stands for all programs of a machine. Its package managers are mocks.
type machine struct {
	t   *testing.T
	dir string
}

func newMachine(t *testing.T, osRelease string) machine {
	t.Helper()
	m := machine{t, t.TempDir()}
	for _, name := range []string{"bash", "sh", "grep", "mv", "sort"} {
		need.Programs(t, name)
		path, _ := exec.LookPath(name)
		if err := os.Symlink(path, filepath.Join(m.dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	m.write("os-release", osRelease)
	m.program("id", "echo 0")
	m.program("uname", "echo 6.8.0-51-generic")
	m.program("flock", `shift; exec "$@"`)
	return m
}

func (m machine) write(name, text string) {
	m.t.Helper()
	if err := os.WriteFile(filepath.Join(m.dir, name), []byte(text), 0o755); err != nil {
		m.t.Fatal(err)
	}
}

func (m machine) program(name, body string) { m.write(name, "#!/bin/sh\n"+body+"\n") }

// manager adds a package manager, whose first installation brings working programs of these names.
func (m machine) manager(name string, brings ...string) {
	body := `[ "$1" = install ] || exit 0` + "\n" + `echo "$*" >>"$SBIN/installed"`
	for _, program := range brings {
		m.program(program+".new", "")
		body += "\nmv \"$SBIN/" + program + ".new\" \"$SBIN/" + program + `"`
	}
	m.program(name, body)
}

// run returns the script's output, the arguments of the installations, and whether the script has
// succeeded.
func (m machine) run(args ...string) (output, installed string, ok bool) {
	c := exec.Command(filepath.Join(m.dir, "bash"), append([]string{"-c", script, "install.sh"}, args...)...)
	c.Env = []string{"PATH=" + m.dir, "SBIN=" + m.dir, "OS_RELEASE=" + filepath.Join(m.dir, "os-release")}
	out, err := c.CombinedOutput()
	log, _ := os.ReadFile(filepath.Join(m.dir, "installed"))
	return string(out), string(log), err == nil
}

func TestInstall(t *testing.T) {
	const (
		debian  = "ID=debian\nVERSION_CODENAME=trixie\n"
		wrapper = "echo WARNING: bpftool not found for kernel >&2; exit 2"
		apt     = "install -y --no-install-recommends "
		quiet   = " -qq -o DPkg::Lock::Timeout=600\n"
	)
	for name, test := range map[string]struct {
		osRelease string
		setUp     func(machine)
		tools     string
		installed string
		says      string
		fails     bool
	}{
		"a versioned clang will do": {
			osRelease: debian, tools: "clang libbpf",
			setUp: func(m machine) { m.manager("apt-get"); m.program("clang-19", "") },
		},
		"Debian gets its default clang, and each package once": {
			osRelease: debian, tools: "clang libbpf ip tc",
			setUp:     func(m machine) { m.manager("apt-get", "clang", "ip", "tc"); m.program("clang-format", "") },
			installed: apt + "clang libbpf-dev iproute2" + quiet,
			says:      "Running: apt-get " + apt + "clang libbpf-dev iproute2\n",
		},
		"Ubuntu 22.04 has only a wrapper for bpftool": {
			osRelease: "ID=ubuntu\nUBUNTU_CODENAME=jammy\n", tools: "bpftool",
			setUp:     func(m machine) { m.manager("apt-get", "bpftool"); m.program("bpftool", wrapper) },
			installed: apt + "linux-tools-common linux-tools-6.8.0-51-generic" + quiet,
			says:      "missing or do not run: bpftool.",
		},
		"Ubuntu 24.04 on another kernel": {
			osRelease: "ID=ubuntu\nUBUNTU_CODENAME=noble\n", tools: "bpftool",
			setUp: func(m machine) { m.program("apt-get", "exit 100") },
			says:  "install linux-tools-generic", fails: true,
		},
		"Ubuntu 25.04 has a package for bpftool": {
			osRelease: "ID=ubuntu\nUBUNTU_CODENAME=plucky\n", tools: "bpftool",
			setUp:     func(m machine) { m.manager("apt-get", "bpftool") },
			installed: apt + "bpftool" + quiet,
			says:      "missing or do not run: bpftool.",
		},
		"an installation that does not help is a failure": {
			osRelease: debian, tools: "bpftool jq",
			setUp:     func(m machine) { m.manager("apt-get", "jq"); m.program("bpftool", wrapper) },
			installed: apt + "bpftool jq" + quiet,
			says:      "still do not run: bpftool.", fails: true,
		},
		"Fedora": {
			osRelease: "ID=fedora\n", tools: "clang libbpf ip sysctl bpftool",
			setUp: func(m machine) {
				m.manager("dnf", "clang", "ip", "sysctl")
				m.manager("apt-get")
				m.program("bpftool", "")
			},
			installed: "install -y clang libbpf-devel iproute procps-ng -q\n",
			says:      "Running: dnf install",
		},
		"another system with all tools": {
			osRelease: "ID=arch\n", tools: "clang libbpf ip",
			setUp: func(m machine) { m.program("clang", ""); m.program("ip", "") },
		},
		"another system learns of all missing tools at once": {
			osRelease: "ID=arch\n", tools: "clang ip jq socat",
			setUp: func(m machine) { m.program("clang", "exit 1"); m.program("jq", "") },
			says:  "do not run: clang ip socat. Install them", fails: true,
		},
		"an ordinary user installs through sudo": {
			osRelease: debian, tools: "jq",
			setUp: func(m machine) {
				m.manager("apt-get", "jq")
				m.program("id", "echo 1000")
				m.program("sudo", `echo sudo >>"$SBIN/installed"; exec "$@"`)
			},
			installed: "sudo\n" + apt + "jq" + quiet,
			says:      "Running: sudo apt-get",
		},
		"a user without sudo gets the command": {
			osRelease: debian, tools: "jq",
			setUp: func(m machine) { m.manager("apt-get", "jq"); m.program("id", "echo 1000") },
			says:  "run this as root: apt-get " + apt + "jq\n", fails: true,
		},
		"the name of a clang": {
			osRelease: debian, tools: "--clang",
			setUp: func(m machine) { m.program("clang", "exit 1"); m.program("clang-9", ""); m.program("clang-19", "") },
			says:  "clang-19\n",
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t, test.osRelease)
			test.setUp(m)
			output, installed, ok := m.run(strings.Fields(test.tools)...)
			if ok == test.fails || !strings.Contains(output, test.says) || test.says == "" && output != "" {
				t.Errorf("succeeded: %t, and printed %q; want %t and %q", ok, output, !test.fails, test.says)
			}
			if installed != test.installed {
				t.Errorf("ran %q, want %q", installed, test.installed)
			}
		})
	}
}
