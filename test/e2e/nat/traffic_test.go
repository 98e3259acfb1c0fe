//go:build e2e

package nat

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/test/poll"
)

// serverPorts returns where the server answers, by TCP and by UDP.
func serverPorts() []uint16 { return []uint16{7001, 7002, 7003} }

// serve lets the server answer each byte with a line: the address and port that it came from.
func (n *network) serve() {
	for _, port := range serverPorts() {
		address := net.JoinHostPort(serverAddress, strconv.Itoa(int(port)))
		var tcp net.Listener
		var udp net.PacketConn
		n.server.Do(func() (err error) {
			// A connection that is silent must have no packets.
			if tcp, err = (&net.ListenConfig{KeepAlive: -1}).Listen(n.t.Context(), "tcp", address); err == nil {
				udp, err = net.ListenPacket("udp", address)
			}
			return err
		})
		n.t.Cleanup(func() { tcp.Close(); udp.Close() })
		go func() {
			for {
				_, from, err := udp.ReadFrom(make([]byte, 1))
				if err != nil {
					return
				}
				_, _ = udp.WriteTo(fmt.Appendln(nil, from), from) // the client asks again
			}
		}()
		go func() {
			for {
				c, err := tcp.Accept()
				if err != nil {
					return
				}
				go answer(n.t, c)
			}
		}()
	}
}

func answer(t *testing.T, c net.Conn) {
	go func() { <-t.Context().Done(); c.Close() }()
	for {
		if _, err := c.Read(make([]byte, 1)); err != nil {
			return
		}
		fmt.Fprintln(c, c.RemoteAddr())
	}
}

// connection asks the server five times a second. The test fails if the connection ends, or if the
// server sees it at another port.
type connection struct {
	net.Conn
	answers atomic.Int64
	silence func() // returns when it asks no more; it stays open
}

// connect begins a TCP and a UDP connection from one port of the client to a port of the server.
func (n *network) connect(from, to uint16) (begun []*connection) {
	local := netip.AddrPortFrom(netip.MustParseAddr(clientAddress), from)
	for _, address := range []net.Addr{net.TCPAddrFromAddrPort(local), net.UDPAddrFromAddrPort(local)} {
		dialer := net.Dialer{LocalAddr: address, Timeout: patience, KeepAlive: -1, Control: sharePort}
		c := new(connection)
		n.client.Do(func() (err error) {
			c.Conn, err = dialer.Dial(address.Network(), net.JoinHostPort(serverAddress, strconv.Itoa(int(to))))
			return err
		})
		stop := make(chan struct{})
		var talking sync.WaitGroup
		talking.Go(func() {
			if err := c.talk(stop); err != nil && n.t.Context().Err() == nil {
				n.t.Errorf("%s: %v", c, err)
			}
		})
		c.silence = sync.OnceFunc(func() { close(stop); talking.Wait() })
		n.t.Cleanup(func() { c.Close(); c.silence() })
		begun = append(begun, c)
	}
	return begun
}

func sharePort(_, _ string, socket syscall.RawConn) error {
	var set error
	err := socket.Control(func(fd uintptr) { set = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEADDR, 1) })
	return errors.Join(err, set)
}

func (c *connection) String() string {
	return fmt.Sprint(c.LocalAddr().Network(), " from ", c.LocalAddr(), " to ", c.RemoteAddr())
}

func (c *connection) talk(stop <-chan struct{}) error {
	lines, first := bufio.NewReader(c), ""
	for {
		if _, err := c.Write([]byte{0}); err != nil {
			return err
		}
		if err := c.SetReadDeadline(time.Now().Add(time.Second)); err != nil {
			return err
		}
		switch seen, err := lines.ReadString('\n'); {
		case errors.Is(err, os.ErrDeadlineExceeded): // whoever waits for answers reports it
		case err != nil:
			return err
		case first != "" && seen != first:
			return fmt.Errorf("the server saw it come from %q, and now from %q", first, seen)
		default:
			first = seen
			c.answers.Add(1)
		}
		select {
		case <-stop:
			return nil
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// work returns when each connection has had an answer to a question that it asked after this call.
func work(t *testing.T, connections []*connection) {
	t.Helper()
	before := make([]int64, len(connections))
	for i, c := range connections {
		before[i] = c.answers.Load()
	}
	poll.Eventually(t, patience, "each connection gets answers", func() error {
		for i, c := range connections {
			if c.answers.Load() < before[i]+2 {
				return errors.New(c.String() + " gets none")
			}
		}
		return nil
	})
}

func silence(connections []*connection) {
	for _, c := range connections {
		c.silence()
	}
}
