package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/need"
)

// TestOpenHTTPWarns: --http shows all content, so an address that other hosts reach is worth a word.
func TestOpenHTTPWarns(t *testing.T) {
	path := filepath.Join(need.BPFFS(t), "flows")
	pinMap(t, path, 8)
	for address, warns := range map[string]bool{"0.0.0.0:0": true, "127.0.0.1:0": false, "unix:" + filepath.Join(t.TempDir(), "s"): false, "": false} {
		r := invoke(t, nil, "agent", "--check", "--node", "n", "--bind", freePort(t), "--map", path, "--http", address)
		if strings.Contains(r.stderr, "can read the content of all maps") != warns || warns && !strings.Contains(r.stderr, "--metrics") {
			t.Errorf("%q: %s", address, r.stderr)
		}
	}
}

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
