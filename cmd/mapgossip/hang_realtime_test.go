//go:build realtime

package main

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/overdue"
)

// startHanging starts an agent, and makes its kernel hang once it runs.
func startHanging(t *testing.T) *process {
	t.Helper()
	file := filepath.Join(t.TempDir(), "hang")
	p := startAgentIn(t, []string{asProgram + "=" + hangingProgram, hangFile + "=" + file}, "a", "--map", hangPin)
	p.wantStatus(t, "runs", func(s node.Status) bool { return s.Ready })
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	return p
}

// TestWatchdog: an agent whose goroutine hangs says where, and ends, so that a service
// manager restarts it.
func TestWatchdog(t *testing.T) {
	t.Parallel()
	p := startHanging(t)
	p.WantExit(t, exitFailed)
	if overdue.Is(exitFailed, p.Log.String()) {
		t.Error("it looks like an agent that was slow to stop")
	}
	for _, want := range []string{"level=ERROR", "no progress for 30s: ", "hangingMap.Current > cmd/mapgossip.hang > [select (no cases)", "\ngoroutine "} {
		if !strings.Contains(p.Log.String(), want) {
			t.Errorf("its last words lack %q", want)
		}
	}
}

// TestStopOfAgentThatHangs: SIGTERM ends an agent whose kernel hangs, also while a client
// follows a map.
func TestStopOfAgentThatHangs(t *testing.T) {
	t.Parallel()
	p := startHanging(t)
	client, err := net.Dial(p.http.Network, p.http.Address)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	fmt.Fprint(client, "GET /v1/maps/flows/watch HTTP/1.1\r\nHost: localhost\r\n\r\n")
	if _, err := client.Read(make([]byte, 1)); err != nil { // it follows, or the owner hangs already, which is as good
		t.Fatal(err)
	}
	p.Send(t, syscall.SIGTERM)
	p.WantExit(t, exitFailed)
	if !overdue.Is(exitFailed, p.Log.String()) {
		t.Error("its last words do not say that its time to stop ran out")
	}
	if !strings.Contains(p.Log.String(), "\ngoroutine ") {
		t.Error("its last words have no goroutines")
	}
}
