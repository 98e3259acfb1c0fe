package embedding

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip"
	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/lab"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/poll"
)

// buildExample builds the page's program into dir. Its two paths become relative, so that members
// can share a host.
func buildExample(t *testing.T, dir string) string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/embedding.md")
	check(t, err)
	text := string(regexp.MustCompile("(?s)```go\n(package main.*?)```").FindSubmatch(page)[1])
	if lines := strings.Count(text, "\n"); lines > 40 {
		t.Errorf("the example has %d lines, and a screen has 40", lines)
	}
	if text = strings.NewReplacer("/etc/lb/", "", "/run/lb/", "").Replace(text); !strings.Contains(text, `"unix:http.sock"`) {
		t.Fatal("the example listens outside the test's directory")
	}
	source, program := filepath.Join(t.TempDir(), "main.go"), filepath.Join(dir, "lb")
	check(t, os.WriteFile(source, []byte(text), 0o600))
	check(t, lab.Build(t.Context(), program, source))
	check(t, os.Chmod(program, 0o755))
	return program
}

// example is a running process of the page's program.
type example struct {
	*agenttest.Agent
	socket, addr string
	flows        *ebpf.Map
}

// startExample returns when the program has logged that it is ready.
func startExample(t *testing.T, program, name, key, seed string) example {
	t.Helper()
	dir := nobodysDir(t)
	free, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	free.Close()
	e := example{socket: filepath.Join(dir, "http.sock"), addr: free.Addr().String()}
	settings := fmt.Sprintf("node: %s\nbind: %s\njoin: [%s]\nkeyring: %s/keyring\nstate-dir: %[4]s/state\n", name, e.addr, seed, dir)
	for file, text := range map[string]string{"mapgossip.yaml": settings, "keyring": key} {
		check(t, os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600))
		check(t, os.Chown(filepath.Join(dir, file), nobody, nobody))
	}
	command := unprivileged(t, program)
	command.Dir = dir
	e.Agent = agenttest.Start(t, agenttest.Config{Name: name, Command: agenttest.Local(command), HTTP: "unix:" + e.socket, Patience: patience})
	e.WaitLog(t, "\n")
	if !strings.HasSuffix(e.Log.String(), " ready\n") {
		t.Fatalf("%s has not logged that it is ready", name)
	}
	client := mapgossip.Client{At: []mapgossip.Endpoint{{Network: "unix", Address: e.socket}}}
	status, err := client.Status(t.Context())
	check(t, err)
	if !status.Value.Encrypted {
		t.Errorf("%s ignores its keyring", name)
	}
	wantAgentsConfig(t, client, dir, status.Value.Maps[0].Target)
	e.flows, err = ebpf.NewMapFromID(ebpf.MapID(status.Value.Maps[0].ID))
	check(t, err)
	t.Cleanup(func() { e.flows.Close() })
	return e
}

// wantAgentsConfig compares /v1/config with the answer of an agent that has the same settings.
func wantAgentsConfig(t *testing.T, client mapgossip.Client, dir, target string) {
	t.Helper()
	options, err := config.Load([]string{"--config", filepath.Join(dir, "mapgossip.yaml"), "--map", "flows=" + target, "--http", "unix:http.sock", "--operator", "root"}, nil, config.Places{})
	check(t, err)
	want := config.Describe(options)
	want.File, want.LogLevel, want.LogFormat, want.Keyring.File = "", "", "", "" // Only the agent has these settings.
	want.Keyring.Keys, want.MapFields, want.MapTypes, want.MapProfiles = 1, nil, nil, nil
	got, err := client.Config(t.Context())
	check(t, err)
	if !reflect.DeepEqual(got.Value, want) {
		t.Errorf("/v1/config:\n got %+v\nwant %+v", got.Value, want)
	}
}

// TestPageExample runs the program of docs/embedding.md as two members, and operates them with the
// real commands.
func TestPageExample(t *testing.T) {
	need.Long(t)
	bin := nobodysDir(t)
	program, commands := buildExample(t, bin), agenttest.Program(t)
	key, err := exec.Command(commands, "keygen").Output()
	check(t, err)

	first := startExample(t, program, "lb-1", string(key), "")
	second := startExample(t, program, "lb-2", string(key), first.addr)
	check(t, first.flows.Put(uint32(0x07070707), uint64(443)))
	poll.Eventually(t, patience, "the element is replicated", func() error { return poll.Want(has(second.flows, 0x07070707, uint64(443)), "the element differs") })

	command := func(line string) *exec.Cmd {
		return exec.Command(commands, append(strings.Fields(line), "--http", "unix:"+second.socket)...)
	}
	poll.Eventually(t, patience, "status says in sync", func() error { return command("status").Run() })
	for line, want := range map[string]string{
		"members": "lb-1", "maps": "flows", "dump flows": "07070707", "get flows 07070707": "lb-1", "keys list": "lb-1",
	} {
		if got := output(t, command(line)); !strings.Contains(got, want) {
			t.Errorf("mapgossip %s lacks %q:\n%s", line, want, got)
		}
	}
	// The verdict is no, because the example loads no BPF program.
	if got, _ := command("rehearse").CombinedOutput(); !strings.Contains(string(got), "If lb-1 died now") {
		t.Errorf("mapgossip rehearse:\n%s", got)
	}
	for _, path := range []string{"/", "/metrics", "/readyz", "/v1/config"} {
		if status, _, err := second.Request(path); status != http.StatusOK {
			t.Errorf("GET %s: status %d, %v", path, status, err)
		}
	}
	output(t, command("leave"))
	second.WantExit(t, 0)
}
