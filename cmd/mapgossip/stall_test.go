package main

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/poll"
)

// standbyMap pins a map with roles, and returns its value for --map.
func standbyMap(t *testing.T) string {
	pin := filepath.Join(need.BPFFS(t), "flows")
	pinMap(t, pin, 8)
	return "flows=" + pin + ",apply=takeover"
}

func (p *process) wantReady(t *testing.T) {
	t.Helper()
	p.wantStatus(t, "is ready", func(s node.Status) bool { return s.Ready })
}

// takesOverAndStops checks that the agent obeys takeover, and then SIGTERM.
func (p *process) takesOverAndStops(t *testing.T) {
	t.Helper()
	p.wantReady(t)
	if r := invoke(t, nil, "takeover", "--http", p.http.String()); r.code != exitOK {
		t.Fatalf("takeover: %+v", r)
	}
	p.Send(t, syscall.SIGTERM)
	p.WantStopped(t)
}

// fullPipe returns a pipe in which the next write blocks.
func fullPipe(t *testing.T) (reader, writer *os.File) {
	reader, writer, err := os.Pipe()
	must(t, err)
	t.Cleanup(func() { reader.Close(); writer.Close() })
	size, err := unix.FcntlInt(writer.Fd(), unix.F_GETPIPE_SZ, 0)
	must(t, err)
	_, err = writer.Write(make([]byte, size))
	must(t, err)
	return reader, writer
}

// stallFile takes a lease, which makes other processes wait when they open or execute the file.
// awaitOpen waits for such a process, and resume ends the stall.
func stallFile(t *testing.T, path string) (awaitOpen, resume func()) {
	file, err := os.Open(path)
	must(t, err)
	t.Cleanup(func() { file.Close() })
	lease := func(kind int) error {
		_, err := unix.FcntlInt(file.Fd(), unix.F_SETLEASE, kind)
		return err
	}
	poll.Eventually(t, patience, "take a lease", func() error { return lease(unix.F_WRLCK) })
	awaitOpen = func() {
		poll.Eventually(t, patience, "the agent opens "+path, func() error {
			kind, err := unix.FcntlInt(file.Fd(), unix.F_GETLEASE, 0)
			if kind == unix.F_WRLCK {
				return errors.New("no process waits")
			}
			return err
		})
	}
	return awaitOpen, func() { must(t, errors.Join(lease(unix.F_UNLCK), file.Close())) }
}

func TestStalledLog(t *testing.T) {
	need.Long(t)
	t.Parallel()
	_, log := fullPipe(t)
	failing := startAgentLogging(t, log, nil, "b", "--no-such-flag")
	startAgentLogging(t, log, nil, "a", "--map", standbyMap(t)).takesOverAndStops(t)
	failing.WantExit(t, exitUsage)
}

func TestClosedLog(t *testing.T) {
	t.Parallel()
	reader, log := fullPipe(t)
	reader.Close()
	metrics := freePort(t)
	p := startAgentLogging(t, log, nil, "a", "--map", standbyMap(t), "--metrics", metrics)
	poll.Eventually(t, patience, "dropped lines are counted", func() error {
		answer, err := http.Get("http://" + metrics + "/metrics")
		if err != nil {
			return err
		}
		defer answer.Body.Close()
		body, err := io.ReadAll(answer.Body)
		if _, count, found := strings.Cut(string(body), "\nmapgossip_log_lines_dropped_total "); !found || strings.HasPrefix(count, "0") {
			return errors.New("the counter is missing or 0")
		}
		return err
	})
	p.takesOverAndStops(t)
}

func TestStalledServiceManager(t *testing.T) {
	need.Long(t)
	t.Parallel()
	path := filepath.Join(t.TempDir(), "notify")
	socket, err := net.ListenPacket("unixgram", path)
	must(t, err)
	defer socket.Close()
	for full := false; !full; {
		sender, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
		must(t, err)
		err = unix.Sendto(sender, []byte("x"), unix.MSG_DONTWAIT, &unix.SockaddrUnix{Name: path})
		unix.Close(sender)
		if full = errors.Is(err, unix.EAGAIN); !full {
			must(t, err)
		}
	}
	p := startAgentIn(t, []string{"NOTIFY_SOCKET=" + path}, "a", "--map", standbyMap(t),
		"--on-event", writeFile(t, "#!/bin/sh\nexit 1\n", 0o700))
	p.WaitLog(t, "event=fit") // READY follows the status that caused this event, at the latest.
	p.hangUp(t, "configuration reloaded")
	p.takesOverAndStops(t)
}

func TestStalledConfiguration(t *testing.T) {
	need.Long(t)
	t.Parallel()
	file := writeFile(t, "log-level: info\n", 0o600)
	p := startAgent(t, "a", "--map", standbyMap(t), "--config", file)
	p.wantReady(t)
	_, resume := stallFile(t, file)
	p.hangUp(t, "check their disks")
	resume()
	p.hangUp(t, "configuration reloaded")
	awaitOpen, _ := stallFile(t, file)
	p.Send(t, syscall.SIGHUP)
	awaitOpen()
	p.takesOverAndStops(t)
}

func TestStalledEventProgram(t *testing.T) {
	need.Long(t)
	t.Parallel()
	t.Run("never ends", func(t *testing.T) {
		began := filepath.Join(t.TempDir(), "began")
		p := startAgent(t, "a", "--map", standbyMap(t), "--on-event", writeFile(t, fmt.Sprintf("#!/bin/sh\n: >%s\nexec sleep 600\n", began), 0o700))
		poll.Eventually(t, patience, "the program runs", func() error { _, err := os.Stat(began); return err })
		p.takesOverAndStops(t)
	})
	t.Run("cannot be read", func(t *testing.T) {
		program := writeFile(t, "#!/bin/sh\n", 0o700)
		awaitOpen, _ := stallFile(t, program)
		// With one processor, a stalled vfork stops the agent at once, not at the next garbage
		// collection.
		p := startAgentIn(t, []string{"GOMAXPROCS=1"}, "a", "--map", standbyMap(t), "--on-event", program)
		awaitOpen()
		p.takesOverAndStops(t)
		if file, err := os.OpenFile(program, unix.O_NONBLOCK, 0); err == nil {
			file.Close()
			t.Error("the agent waited until the kernel broke the lease")
		}
	})
}
