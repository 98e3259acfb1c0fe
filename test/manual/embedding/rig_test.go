package embedding

import (
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/test/need"
)

const (
	nobody   = 65534
	patience = 2 * time.Minute
)

// unprivileged returns a command that runs as the user nobody, with only CAP_BPF and CAP_PERFMON.
func unprivileged(t *testing.T, program string, args ...string) *exec.Cmd {
	t.Helper()
	need.Root(t)
	need.BPF(t)
	need.Kernel(t, 5, 13)
	c := exec.Command(program, args...)
	c.Dir = "/"
	c.SysProcAttr = &syscall.SysProcAttr{
		Credential:  &syscall.Credential{Uid: nobody, Gid: nobody},
		AmbientCaps: []uintptr{unix.CAP_BPF, unix.CAP_PERFMON},
	}
	return c
}

// nobodysDir returns a directory of the user nobody, who could not enter t.TempDir.
func nobodysDir(t *testing.T) string {
	t.Helper()
	need.Root(t)
	dir, err := os.MkdirTemp("/tmp", "embedding-")
	check(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	check(t, os.Chown(dir, nobody, nobody))
	return dir
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func output(t *testing.T, c *exec.Cmd) string {
	t.Helper()
	out, err := c.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", c, err, out)
	}
	return string(out)
}

func has[V comparable](m *ebpf.Map, key uint32, want V) bool {
	var value V
	return m.Lookup(key, &value) == nil && value == want
}
