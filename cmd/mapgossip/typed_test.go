package main

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/need"
)

// TestKeyringWithEnforcedFIPS: Go then refuses memberlist's use of AES-GCM. Another start does not help.
func TestKeyringWithEnforcedFIPS(t *testing.T) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	agent := exec.CommandContext(t.Context(), self, "agent", "--check", "--map", "/nonexistent/flows", "--bind", freePort(t), "--http", "",
		"--keyring", writeFile(t, "AAAAAAAAAAAAAAAAAAAAAA==\n", 0o600))
	agent.Env = programEnv("GODEBUG=fips140=only")
	out, _ := agent.CombinedOutput()
	if strings.Contains(string(out), "fips140/drbg: failed to obtain initial entropy") {
		// Go panics before main, as in a guest whose clock counts instructions.
		need.Skip(t, "needs a CPU whose timing jitter can seed Go's FIPS mode")
	}
	if agent.ProcessState.ExitCode() != exitUsage || !strings.Contains(string(out), "fips140=on,") {
		t.Errorf("%v: %s", agent.ProcessState, out)
	}
}
