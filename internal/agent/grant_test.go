package agent

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"kernel.org/pub/linux/libs/security/libcap/cap"

	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/node"
)

func TestMissingCapabilities(t *testing.T) {
	ofUnit := func(v cap.Value) bool { return v == cap.BPF || v == cap.PERFMON }
	dir := t.TempDir()
	for target, want := range map[string]bool{"name:rules": true, "id:7": true, "dev:eth0/rules": true, dir + "/rules": false, dir + "/later/*": false} {
		d, err := requirementsOf(config.Options{Config: node.Config{Maps: []node.MapConfig{{Target: target}}}})
		if err != nil {
			t.Fatal(err)
		}
		if got := slices.Contains(d.missing(ofUnit), cap.SYS_ADMIN); got != want {
			t.Errorf("%s needs CAP_SYS_ADMIN: %v", target, got)
		}
	}
}

// TestGrantCommands runs the printed commands below a directory of its own, without systemd.
func TestGrantCommands(t *testing.T) {
	_, commands, _ := strings.Cut(grantError([]cap.Value{cap.SYS_ADMIN, cap.DAC_OVERRIDE}).Error(), "\n")
	dir := t.TempDir()
	commands = strings.NewReplacer("/etc/systemd/system", dir, "systemctl", "echo").Replace(commands)
	calls, err := exec.CommandContext(t.Context(), "sh", "-c", commands).CombinedOutput()
	if err != nil || string(calls) != "daemon-reload\nrestart mapgossip.service\n" {
		t.Fatalf("%s: %v: %s", commands, err, calls)
	}
	text, err := os.ReadFile(dir + "/mapgossip.service.d/cap_sys_admin-cap_dac_override.conf")
	if want := "[Service]\nCapabilityBoundingSet=CAP_SYS_ADMIN CAP_DAC_OVERRIDE\n"; string(text) != want {
		t.Errorf("the drop-in is %q, %v", text, err)
	}
}
