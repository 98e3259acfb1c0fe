package main

import (
	"net"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestServiceManager: an agent in a process of its own, as systemd starts it.
func TestServiceManager(t *testing.T) {
	t.Parallel()
	dir := need.BPFFS(t)
	pinMap(t, filepath.Join(dir, "flows"), 8)
	path := filepath.Join(t.TempDir(), "notify")
	socket, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { socket.Close() })
	next := func(word string) string { // the next message with it
		t.Helper()
		if err := socket.SetReadDeadline(time.Now().Add(patience)); err != nil {
			t.Fatal(err)
		}
		for message := make([]byte, 4096); ; {
			n, err := socket.Read(message)
			if err != nil {
				t.Fatalf("wait for %s: %v", word, err)
			}
			if text := string(message[:n]); strings.Contains("\n"+text, "\n"+word) {
				return text
			}
		}
	}
	key, _ := testKey("a")
	keyring := writeFile(t, key+"\n", 0o600)
	p := startAgentIn(t, []string{"NOTIFY_SOCKET=" + path, "WATCHDOG_USEC=1000000"}, "a",
		"--map", filepath.Join(dir, "flows"), "--keyring", keyring, "--join", "seed.invalid")
	if text := next("READY=1"); !strings.Contains(text, "\nSTATUS=not ready: ") {
		t.Errorf("start: %q", text)
	}
	next("WATCHDOG=1")
	p.Send(t, syscall.SIGHUP)
	if text := next("RELOADING=1"); !strings.Contains(text, "\nMONOTONIC_USEC=") {
		t.Errorf("reload: %q", text)
	}
	next("READY=1")
	p.WaitLog(t, "configuration reloaded")
	next("WATCHDOG=1")
	p.Send(t, syscall.SIGTERM)
	next("STOPPING=1")
	p.WantStopped(t)
}

// TestAbort: an agent that a watchdog aborts, or that panics, must not end with the code
// of a configuration fault, after which no service manager restarts it.
func TestAbort(t *testing.T) {
	t.Parallel()
	dir := need.BPFFS(t)
	pinMap(t, filepath.Join(dir, "flows"), 8)
	p := startAgent(t, "a", "--map", filepath.Join(dir, "flows"))
	p.wantStatus(t, "runs", func(s node.Status) bool { return s.Ready })
	p.Send(t, syscall.SIGABRT)
	p.WaitExit(t)
	status, ok := p.command.ProcessState.Sys().(syscall.WaitStatus)
	if !ok || !status.Signaled() || status.Signal() != syscall.SIGABRT {
		t.Errorf("ended as %v, want SIGABRT", p.command.ProcessState)
	}
	if !strings.Contains(p.Log.String(), "node.(*replicator).run(") {
		t.Errorf("the last words have no goroutines: %q", lastLine(p.Log.String()))
	}
}
