package deploy

import (
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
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

// systemctlStub stands in for systemd. Its check is the real agent's, on loopback and without hooks.
const systemctlStub = `#!/bin/sh
case "$*" in
show*MainPID*) echo "$RUNNING_PID" ;;
cat*) cat "$ROOT/usr/lib/systemd/system/mapgossip.service" ;;
start*)
	value() { sed -n "s/^$1//p" "$ROOT/run/systemd/system/$2"; }
	env $(value Environment= "$2") "$ROOT/usr/bin/mapgossip" agent --config "$ROOT/agent.yaml" \
		>"$(value StandardOutput=file: "$2")" 2>"$(value StandardError=file: "$2")"
	;;
try-restart*) touch "$ROOT/restarted" ;;
esac
`

// TestUpgradeRestartsOnlyAMember: the package restarts a running agent only if the agent comes back,
// and can talk to the same members. It always succeeds. TestHost has the real systemd.
func TestUpgradeRestartsOnlyAMember(t *testing.T) {
	need.BPF(t)
	mapgossip := agenttest.Program(t)
	key, err := exec.Command(mapgossip, "keygen").Output()
	if err != nil {
		t.Fatal(err)
	}
	const plain, encrypted = `msg="agent starts" encrypted=false`, `msg="agent starts" encrypted=true`
	for _, test := range []struct {
		name, pid, log, setting string
		restarts                bool
		says                    string
	}{
		{name: "no agent runs", pid: "0", setting: "keyring: DIR/missing"},
		{name: "encrypted", pid: "7", log: encrypted, setting: "keyring: DIR/private", restarts: true},
		{name: "encrypted with a log in JSON", pid: "7", log: `{"encrypted":true}`, setting: "keyring: DIR/private", restarts: true},
		{name: "first pass", pid: "7", log: plain, setting: "insecure: true", restarts: true},
		{name: "no key", pid: "7", log: plain, setting: "keyring: DIR/missing", says: "DIR/missing"},
		{name: "readable key", pid: "7", log: encrypted, setting: "keyring: DIR/readable", says: "chmod"},
		{name: "finds a key", pid: "7", log: plain, setting: "keyring: DIR/private", says: "would find a key"},
		{name: "cannot tell", pid: "7", setting: "keyring: DIR/private", says: "would find a key"},
	} {
		t.Run(test.name, func(t *testing.T) {
			dir := t.TempDir()
			inDir := strings.NewReplacer("DIR", dir).Replace
			put := writerBelow(t, dir)
			put("usr/lib/systemd/system/mapgossip.service", read(t, "deploy/systemd/mapgossip.service"), 0o644)
			put("run/systemd/system/other.service", "", 0o644)
			put("usr/bin/systemctl", systemctlStub, 0o755)
			put("usr/bin/journalctl", "#!/bin/sh\necho '"+test.log+"'\n", 0o755)
			put("private", string(key), 0o600)
			put("readable", string(key), 0o600)
			put("agent.yaml", inDir("maps: [{target: DIR/flows}]\nbind: "+freeAddress(t)+"\nhttp: \"\"\ncapture: scan\nstate-dir: DIR/state\n"+test.setting), 0o600)
			if err := errors.Join(os.Chmod(inDir("DIR/readable"), 0o644), os.Symlink(mapgossip, inDir("DIR/usr/bin/mapgossip"))); err != nil {
				t.Fatal(err)
			}
			script := exec.Command("/bin/sh", "-c", scriptBelow(t, dir, "postinstall.sh"))
			script.Env = []string{inDir("PATH=DIR/usr/bin:/usr/bin:/bin"), "ROOT=" + dir, "RUNNING_PID=" + test.pid}
			out, err := script.CombinedOutput()
			if err != nil {
				t.Errorf("the installation fails: %v", err)
			}
			_, err = os.Stat(inDir("DIR/restarted"))
			if restarted := err == nil; restarted != test.restarts {
				t.Errorf("restarted: %t, want %t\n%s", restarted, test.restarts, out)
			}
			if !strings.Contains(string(out), inDir(test.says)) || (test.says == "" && len(out) > 0) {
				t.Errorf("the package says %q, want %q", out, test.says)
			}
		})
	}
}

// freeAddress returns an address on loopback that no process listens on.
func freeAddress(t *testing.T) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	return listener.Addr().String()
}
