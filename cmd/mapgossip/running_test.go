package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/mapgossip/mapgossip/test/need"
)

// TestCheckBesideAnAgent: --check judges the configuration of an agent that runs. What that one has,
// its successor will get.
func TestCheckBesideAnAgent(t *testing.T) {
	path, state := filepath.Join(need.BPFFS(t), "flows"), t.TempDir()
	pinMap(t, path, 8)
	p := startAgent(t, "lb-1", "--map", path, "--state-dir", state)
	p.WaitLog(t, "agent starts")
	r := invoke(t, nil, "agent", "--check", "--node", "lb-1", "--bind", p.bind, "--http", p.http.String(), "--map", path, "--state-dir", state)
	if r.code != 0 || strings.Count(r.stdout, "the agent that runs has it") != 3 || !strings.Contains(r.stdout, "ready to run") {
		t.Errorf("%+v", r)
	}
	elsewhere := func(address string) string { return "127.9.9.9" + address[strings.LastIndex(address, ":"):] }
	r = invoke(t, nil, "agent", "--check", "--node", "lb-1", "--bind", elsewhere(p.bind), "--http", "", "--map", path, "--state-dir", t.TempDir())
	if r.code != 0 || strings.Contains(r.stdout, "the agent that runs has it") {
		t.Errorf("the same port at another address: %+v", r)
	}
}

// TestCheckBesideAnAgentOfAContainer: the agent in a container has another network, so its
// port is free on this host.
func TestCheckBesideAnAgentOfAContainer(t *testing.T) {
	path := filepath.Join(need.BPFFS(t), "flows")
	pinMap(t, path, 8)
	p := startAgent(t, "lb-1", "--map", path)
	p.WaitLog(t, "agent starts")
	_, port, _ := strings.Cut(p.bind, ":")
	c := exec.Command(p.command.Path, "agent", "--check", "--node", "lb-2", "--bind", "0.0.0.0:"+port, "--http", "", "--map", path, "--insecure")
	c.Env = programEnv()
	c.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	if out, err := c.CombinedOutput(); err != nil || strings.Contains(string(out), "the agent that runs has it") {
		t.Errorf("%v\n%s", err, out)
	}
}

// TestCheckWithTheRightsOfTheUnit: root may open maps by ID, and the agent of the unit may not.
func TestCheckWithTheRightsOfTheUnit(t *testing.T) {
	path := filepath.Join(need.BPFFS(t), "flows")
	m := pinMap(t, path, 8)
	info, err := m.Info()
	if err != nil {
		t.Fatal(err)
	}
	id, _ := info.ID()
	dir := t.TempDir()
	systemctl := "#!/bin/sh\necho LoadState=loaded\necho CapabilityBoundingSet=cap_perfmon cap_bpf\n"
	if err := os.WriteFile(filepath.Join(dir, "systemctl"), []byte(systemctl), 0o755); err != nil {
		t.Fatal(err)
	}
	target := "flows=id:" + fmt.Sprint(id)
	p := startAgentIn(t, []string{"PATH=" + dir}, "lb-1", "--map", target, "--check")
	p.WantExit(t, exitKernel)
	p.WaitLog(t, "CAP_SYS_ADMIN")
	p = startAgentIn(t, []string{"PATH=" + dir}, "lb-1", "--map", path, "--check")
	p.WantExit(t, exitOK)
}
