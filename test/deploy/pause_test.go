package deploy

import (
	"encoding/binary"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/test/hosts"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestKeepalivedPause runs the keepalived in PATH with our file and a second interface. On each
// interface, keepalived announces the placeholder once, pauses, and announces the shared address.
// A busy machine can only lengthen the pause.
func TestKeepalivedPause(t *testing.T) {
	const pause = time.Second // docs/failover.md promises this time.
	network := hosts.NewNetwork(t)
	need.Programs(t, "keepalived")
	network.IP(`link add eth0 up type veth peer name lan
		link add eth1 up type veth peer name wan
		link set lan up
		link set wan up
		address add 192.0.2.1/24 dev eth0`)
	neighbors := []struct {
		socket              int
		placeholder, shared string
	}{
		{listenARP(t, network, "lan"), "169.254.51.1", "192.0.2.100"},
		{listenARP(t, network, "wan"), "169.254.51.2", "198.51.100.100"},
	}
	startKeepalived(t, network, strings.NewReplacer(
		"/usr/libexec/keepalived/mapgossip.sh", "/bin/true",
		"192.0.2.100/24", "192.0.2.100/24\n169.254.51.2/32 dev eth1\n198.51.100.100/24 dev eth1",
	).Replace(read(t, "deploy/keepalived/keepalived.conf")))

	for _, n := range neighbors {
		first, began := nextAnnouncement(t, n.socket)
		second, ended := nextAnnouncement(t, n.socket)
		if got := ended.Sub(began); first != n.placeholder || second != n.shared || got < pause {
			t.Errorf("keepalived announced %s, and %s after %v; want %s, and %s after at least %v",
				first, second, got, n.placeholder, n.shared, pause)
		}
	}
}

// startKeepalived runs keepalived in a network until the test ends.
func startKeepalived(t *testing.T, network *hosts.Network, config string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "keepalived.conf")
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	c := exec.CommandContext(t.Context(), "keepalived", "--vrrp", "--dont-fork", "--log-console", "--no-syslog",
		"--use-file", file, "--pid", file+".pid", "--vrrp_pid", file+".vrrp.pid")
	c.Stderr = t.Output()
	c.Cancel = func() error { return c.Process.Signal(unix.SIGTERM) }
	network.Do(c.Start)
	t.Cleanup(func() { _ = c.Wait() })
}

// listenARP returns a socket that receives the ARP packets of an interface, with the kernel's
// timestamps.
func listenARP(t *testing.T, network *hosts.Network, name string) int {
	t.Helper()
	var link *net.Interface
	var socket int
	network.Do(func() (err error) {
		link, err = net.InterfaceByName(name)
		if err == nil {
			socket, err = unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
		}
		return err
	})
	t.Cleanup(func() { _ = unix.Close(socket) })
	arp := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ARP))
	if err := errors.Join(
		unix.SetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_TIMESTAMPNS, 1),
		unix.SetsockoptTimeval(socket, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Sec: 60}),
		unix.Bind(socket, &unix.SockaddrLinklayer{Protocol: arp, Ifindex: link.Index}),
	); err != nil {
		t.Fatal(err)
	}
	return socket
}

// nextAnnouncement waits for a gratuitous ARP packet, and returns its address and its time of arrival.
func nextAnnouncement(t *testing.T, socket int) (string, time.Time) {
	t.Helper()
	var at unix.Timespec
	packet, control := make([]byte, 28), make([]byte, unix.CmsgSpace(binary.Size(at)))
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
		if _, _, _, _, err := unix.Recvmsg(socket, packet, control, 0); errors.Is(err, unix.EINTR) {
			continue
		} else if err != nil {
			t.Fatalf("wait for an announcement: %v", err)
		}
		if _, err := binary.Decode(control[unix.CmsgLen(0):], binary.NativeEndian, &at); err != nil {
			t.Fatal(err)
		}
		if sender, target := net.IP(packet[14:18]), net.IP(packet[24:28]); sender.Equal(target) {
			return sender.String(), time.Unix(at.Unix())
		}
	}
	t.Fatal("keepalived announced no address")
	return "", time.Time{}
}
