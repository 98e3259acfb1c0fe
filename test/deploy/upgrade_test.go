package deploy

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/agenttest"
)

// TestEnvironmentFile: a host that has its settings in mapgossip.env, as the first release had
// them, goes on with them and with what its unit set. An agent.yaml that is there stays as it is.
func TestEnvironmentFile(t *testing.T) {
	mapgossip := agenttest.Program(t)
	unit := read(t, "deploy/systemd/mapgossip.service")
	if got := setting(unit, "EnvironmentFile"); !slices.Equal(got, []string{"-/etc/mapgossip/mapgossip.env"}) {
		t.Errorf("EnvironmentFile=%q", got)
	}
	dir := t.TempDir()
	prepare := func() {
		t.Helper()
		for _, line := range setting(unit, "ExecStartPre") {
			script, is := strings.CutPrefix(line, "+-/bin/sh -c '")
			if !is {
				continue
			}
			script = strings.ReplaceAll(strings.TrimSuffix(script, "'"), "/etc/mapgossip", dir)
			if out, err := exec.Command("/bin/sh", "-c", script).CombinedOutput(); err != nil {
				t.Errorf("%s: %v\n%s", script, err, out)
			}
		}
	}
	path := filepath.Join(dir, "agent.yaml")
	prepare()
	if _, err := os.Stat(path); err == nil {
		t.Error("without mapgossip.env, there is an agent.yaml that no one has written")
	}
	// What the first release had in deploy/systemd/mapgossip.env, without a keyring.
	variables := []string{"MAPGOSSIP_MAP=flows=/sys/fs/bpf/flows", "MAPGOSSIP_JOIN=lb-1.example lb-2.example", "MAPGOSSIP_BIND=192.0.2.1",
		"MAPGOSSIP_CAPTURE_PINS=/sys/fs/bpf/mapgossip"}
	if err := os.WriteFile(filepath.Join(dir, "mapgossip.env"), []byte(strings.Join(variables, "\n")), 0o600); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		prepare()
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if got := agentConfig(t, string(text)); got.HTTP != "unix:/run/mapgossip/http.sock" || got.StateDir != "/var/lib/mapgossip" || got.Join != nil || got.Keyring != "" {
		t.Errorf("agent.yaml has %+v", got)
	}
	// An unknown option is reported after everything else was accepted, and before anything is opened.
	check := exec.Command(mapgossip, "agent", "--config", path, "--capture", "none")
	check.Env = variables
	if out, err := check.CombinedOutput(); err == nil || strings.Count(string(out), "\n") != 1 || !strings.Contains(string(out), "--capture") {
		t.Errorf("%v\n%s", err, out)
	}
	if err := os.WriteFile(path, []byte("node: mine\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	prepare()
	if text, err := os.ReadFile(path); err != nil || string(text) != "node: mine\n" {
		t.Errorf("agent.yaml was written over: %q, %v", text, err)
	}
}
