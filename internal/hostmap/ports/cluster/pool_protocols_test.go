package cluster

import (
	"encoding/binary"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

const (
	icmp = 1
	tcp  = 6
	udp  = 17
	gre  = 47 // has no ports
)

// natRouter is a host with one table of connections. It takes TCP and UDP ports from a queue each,
// and ICMP ports from a counter.
type natRouter struct {
	*nodetest.Host
	queues map[byte]*fake.Map
	number *fake.Map
	size   int
}

func addNATRouter(r *nodetest.Rig, size int, set func(*node.Config)) *natRouter {
	c, kernel, m := r.Prepare(len(r.Members), mapwatch.Shape{KeyBytes: 4, ValueBytes: 4, MaxEntries: 4 * size})
	c.Maps[0].Free = nodetest.PortsPin + "6=key[0:2] when key[2:3]=6\n" +
		nodetest.PortsPin + "17=key[0:2] when key[2:3]=17 and key[3:4]!=1\n" +
		numberPin + "=key[0:2] from 1000 to 1999 when key[2:3]=1"
	set(&c)
	h := &natRouter{Host: r.HostOf(c, kernel, m), size: size, queues: make(map[byte]*fake.Map)}
	for _, protocol := range []byte{tcp, udp} {
		queue := kernel.AddMap(mapwatch.Shape{Target: nodetest.PortsPin + fmt.Sprint(protocol), Type: mapwatch.TypeQueue, ValueBytes: 2, MaxEntries: size})
		for port := range uint16(size) {
			if err := queue.Push(binary.LittleEndian.AppendUint16(nil, port)); err != nil {
				r.T.Fatal(err)
			}
		}
		h.queues[protocol] = queue
	}
	h.number = kernel.AddMap(mapwatch.Shape{Target: numberPin, Type: mapwatch.TypeArray, ValueBytes: 4, MaxEntries: 1})
	h.Up()
	return h
}

// connect begins a connection. It fails if its port is in use.
func (h *natRouter) connect(t *testing.T, protocol byte) (key []byte) {
	t.Helper()
	switch protocol {
	case icmp:
		number, _ := h.number.Get(make([]byte, 4))
		next := uint32(1000)
		if number != nil {
			next = max(next, binary.LittleEndian.Uint32(number))
		}
		if err := h.number.Poke(make([]byte, 4), binary.LittleEndian.AppendUint32(nil, next+1)); err != nil {
			t.Fatal(err)
		}
		key = binary.LittleEndian.AppendUint16(nil, uint16(next))
	case gre:
		key = binary.LittleEndian.AppendUint16(nil, uint16(h.Map.Len()))
	default:
		port, err := h.queues[protocol].Pop()
		if err != nil {
			t.Fatal(err)
		}
		key = port
	}
	key = append(key, protocol, 0)
	if err := h.Map.Insert(key, make([]byte, 4), 0); err != nil {
		t.Errorf("%s gives out %x again: %v", h.Config.Node, key, err)
	}
	return key
}

func (h *natRouter) end(t *testing.T, key []byte) {
	t.Helper()
	if h.Map.Remove(key, 0) != nil {
		return
	}
	if queue := h.queues[key[2]]; queue != nil {
		if err := queue.Push(key[:2]); err != nil {
			t.Error(err)
		}
	}
}

// check checks the same invariant as nodetest.Router.Check, for each queue.
func (h *natRouter) check(t *testing.T, when string) {
	t.Helper()
	for protocol, queue := range h.queues {
		seen := make(map[string]int)
		for key := range h.Map.Content() {
			if key[2] == protocol {
				seen[key[:2]]++
			}
		}
		for _, port := range queue.Free() {
			seen[string(port)]++
		}
		for port, n := range seen {
			if n != 1 {
				t.Errorf("%s: %s has port %x of protocol %d %d times", when, h.Config.Node, port, protocol, n)
			}
		}
		if len(seen) != h.size {
			t.Errorf("%s: %s has %d ports of protocol %d, want %d", when, h.Config.Node, len(seen), protocol, h.size)
		}
	}
}

// TestFreePortsOfProtocols covers a map whose connections get their ports from several queues or a
// counter, or have none. After a failover no new connection gets a port in use, and all ports are
// free when the connections have ended.
func TestFreePortsOfProtocols(t *testing.T) {
	for name, set := range map[string]func(*node.MapOptions){
		"now":      func(*node.MapOptions) {},
		"takeover": func(o *node.MapOptions) { o.Apply = node.ApplyTakeover },
		"timer": func(o *node.MapOptions) {
			o.Apply, o.Timer, o.Deletes = node.ApplyTakeover, time.Minute, node.DeletesNewest
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				change := func(c *node.Config) { set(&c.Maps[0].MapOptions) }
				a, b := addNATRouter(r, 200, change), addNATRouter(r, 200, change)
				nodetest.Pass(5 * time.Second)
				if name != "now" {
					a.GiveRole(t, node.RoleActive)
				}
				var keys [][]byte
				for range 50 {
					for _, protocol := range []byte{tcp, udp, udp, icmp, gre} {
						keys = append(keys, a.connect(t, protocol))
					}
					a.end(t, keys[len(keys)/3])
				}
				nodetest.Pass(5 * time.Second)
				a.check(t, "before it dies")
				a.Down(true)
				if name != "now" {
					b.GiveRole(t, node.RoleActive)
				}
				b.check(t, "after the failover")
				for range 20 {
					for _, protocol := range []byte{tcp, udp, icmp} {
						keys = append(keys, b.connect(t, protocol))
					}
				}
				if name == "timer" {
					nodetest.Pass(3 * time.Minute)
					if n := b.Map.Len(); n != 60 {
						t.Errorf("%d connections are left, want the 60 of this host", n)
					}
				}
				for _, key := range keys {
					b.end(t, key)
				}
				nodetest.Pass(5 * time.Second)
				b.check(t, "when all has ended")
				if problem := b.MapStatus(t).Error; problem != "" {
					t.Error(problem)
				}
			})
		})
	}
}
