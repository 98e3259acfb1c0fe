package swim

import (
	"bytes"
	"log"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/test/simnet"
	"github.com/vmihailenco/msgpack/v5"
)

const (
	addrA, addrB, addrC = "10.0.0.1:7946", "10.0.0.2:7946", "10.0.0.3:7946"
	cluster             = "mapgossip"
)

// network is a simulated network without delay.
type network struct {
	*simnet.Network
	t *testing.T
}

// virtual runs a test in virtual time.
func virtual(t *testing.T, fn func(*testing.T, *network)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // memberlist does not wait for its last probes
		fn(t, &network{simnet.New(1, simnet.Link{}), t})
	})
}

func (n *network) listen(addr string) *simnet.Transport {
	n.t.Helper()
	port, err := n.Listen(addr)
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { _ = port.Shutdown() })
	return port
}

// agent is a real memberlist, with its delegate and its log.
type agent struct {
	*memberlist.Memberlist
	frames chan []byte

	mu    sync.Mutex
	lines []string
}

// start creates a memberlist. If config has no transport, the memberlist listens at addr.
func (n *network) start(name, addr string, config *memberlist.Config) *agent {
	n.t.Helper()
	a := &agent{frames: make(chan []byte, 1)}
	config.Name, config.Delegate, config.Logger = name, a, log.New(a, "", 0)
	if config.Transport == nil {
		config.Transport = n.listen(addr)
	}
	var err error
	if a.Memberlist, err = memberlist.Create(config); err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { _ = a.Shutdown() })
	return a
}

func (n *network) join(a *agent, addr string) {
	n.t.Helper()
	if _, err := a.Join([]string{addr}); err != nil {
		n.t.Fatal(err)
	}
}

func (*agent) NodeMeta(int) []byte             { return []byte("meta") }
func (*agent) GetBroadcasts(int, int) [][]byte { return nil }
func (*agent) LocalState(bool) []byte          { return []byte("state") }
func (*agent) MergeRemoteState([]byte, bool)   {}
func (a *agent) NotifyMsg(frame []byte)        { a.frames <- bytes.Clone(frame) }

func (a *agent) Write(line []byte) (int, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.lines = append(a.lines, strings.TrimSpace(string(line)))
	return len(line), nil
}

// logged returns the lines that were written since the last call.
func (a *agent) logged() []string {
	synctest.Wait()
	a.mu.Lock()
	defer a.mu.Unlock()
	lines := a.lines
	a.lines = nil
	return lines
}

// wrapped is a transport whose streams pass through a function.
type wrapped struct {
	memberlist.NodeAwareTransport
	dialed  func(memberlist.Address, net.Conn) net.Conn
	streams chan net.Conn // If streams is nil, accepted streams are not wrapped.
}

func (w *wrapped) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	conn, err := w.NodeAwareTransport.DialAddressTimeout(to, timeout)
	if err != nil {
		return nil, err
	}
	return w.dialed(to, conn), nil
}

func (w *wrapped) StreamCh() <-chan net.Conn {
	if w.streams != nil {
		return w.streams
	}
	return w.NodeAwareTransport.StreamCh()
}

// accepting returns a transport at addr whose next accepted stream passes through wrap.
func (n *network) accepting(addr string, wrap func(net.Conn) net.Conn) memberlist.Transport {
	w := &wrapped{NodeAwareTransport: n.listen(addr), streams: make(chan net.Conn)}
	go func() { w.streams <- wrap(<-w.NodeAwareTransport.StreamCh()) }()
	return w
}

// keyringOf returns a keyring whose only key repeats the byte b. It returns nil if b is 0.
func keyringOf(b byte) *Keyring {
	if b == 0 {
		return nil
	}
	keys, _ := NewKeyring([][]byte{bytes.Repeat([]byte{b}, 32)}) // The key size is valid.
	return keys
}

func nodeAt(addr string) *memberlist.Node {
	to := netip.MustParseAddrPort(addr)
	return &memberlist.Node{Addr: to.Addr().AsSlice(), Port: to.Port(), PMax: Protocol}
}

// These are the memberlist message types that only tests need (memberlist's net.go).
const (
	pingByte     = 0
	suspectByte  = 3
	deadByte     = 5
	compoundByte = 7
	unknownByte  = 99
)

type fields = map[string]any

// message returns an unencrypted memberlist message with its label, for a packet or a stream.
func message(kind byte, body fields) []byte {
	b, _ := msgpack.Marshal(body) // Strings, numbers and bytes always encode.
	return append(append(label(), kind), b...)
}

func alive(name, addr string, incarnation int) []byte {
	return message(aliveByte, fields{"Node": name, "Incarnation": incarnation, "Addr": []byte(nodeAt(addr).Addr), "Port": 7946, "Vsn": []byte{1, 5, Protocol, 0, 0, 0}})
}
