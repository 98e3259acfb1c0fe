package nodetest

import (
	"encoding/binary"
	"errors"
	"testing"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/portlist"
)

const (
	// PortsPin is the pin of a Router's list of free ports.
	PortsPin = portlist.Pin
	// ConnectionsToValidate is how many local connections package ports needs to check that the
	// options name the right bytes as the port.
	ConnectionsToValidate = 20
	// UnlistedPortsToWarn is how many new elements must use a port that was never in the list of
	// free ports, before the status warns.
	UnlistedPortsToWarn = 20
)

// Router is a host with a NAT: it takes the port of each new connection out of a list, and puts it back
// when the connection has ended.
type Router struct {
	*Host
	Ports portlist.List
	Size  int    // Size is how many ports the list has at first.
	List  string // List is the map type of the list of free ports, such as mapwatch.TypeQueue.
}

// AddRouter starts a Router whose list is a queue of size ports.
func (r *Rig) AddRouter(size int, options ...func(*node.Config)) *Router {
	return r.AddRouterWith(mapwatch.TypeQueue, size, options...)
}

// AddRouterWith is like AddRouter, but the argument list chooses the map type of the list of free
// ports.
func (r *Rig) AddRouterWith(list string, size int, options ...func(*node.Config)) *Router {
	c, kernel, m := r.Prepare(len(r.Members), mapwatch.Shape{KeyBytes: 2, ValueBytes: 4, MaxEntries: 2 * size})
	c.Maps[0].Free = PortsPin + "=key+0x0000"
	for _, set := range options {
		set(&c)
	}
	h := &Router{Host: r.HostOf(c, kernel, m), Size: size, List: list}
	h.LoadPorts()
	h.Up()
	return h
}

// LoadPorts makes a list with all ports.
func (h *Router) LoadPorts() {
	h.Ports = portlist.Add(h.Rig.T, h.Kernel, h.List, 4, h.Size, 2*h.Size)
}

// Connect begins a connection. The test fails if the list yields a port that is in use.
func (h *Router) Connect(t *testing.T, client uint32) (key []byte) {
	t.Helper()
	port, err := h.Ports.Pop()
	if err != nil {
		t.Fatal(err)
	}
	key = port[:2]
	if err := h.Map.Insert(key, binary.LittleEndian.AppendUint32(nil, client), 0); err != nil {
		t.Errorf("%s allocates port %d again: %v", h.Config.Node, binary.LittleEndian.Uint16(key), err)
	}
	return key
}

// End ends a connection, whichever host began it.
func (h *Router) End(t *testing.T, key []byte) {
	t.Helper()
	if err := h.Map.Remove(key, 0); errors.Is(err, mapwatch.ErrNotFound) {
		return
	} else if err != nil {
		t.Fatal(err)
	}
	if err := h.Ports.Push(append(key[:2:2], 0, 0)); err != nil {
		t.Error(err)
	}
}

// Check fails the test unless each port is either in use or once in the list of free ports.
func (h *Router) Check(t *testing.T, when string) {
	t.Helper()
	seen := make(map[string]int)
	for key := range h.Map.Content() {
		seen[key+"\x00\x00"]++
	}
	for _, port := range h.Ports.Free() {
		seen[string(port)]++
	}
	for port, n := range seen {
		if n != 1 {
			t.Errorf("%s: %s has port %x %d times", when, h.Config.Node, port, n)
		}
	}
	if hash, is := h.Ports.(portlist.Hash); is {
		for port, value := range hash.Map.Content() {
			if value != "\x07" {
				t.Errorf("%s: %s has port %x back with another value: %x", when, h.Config.Node, port, value)
			}
		}
	}
	if len(seen) != h.Size {
		t.Errorf("%s: %s has %d ports, want %d", when, h.Config.Node, len(seen), h.Size)
	}
}
