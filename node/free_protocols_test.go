package node

import (
	"encoding/binary"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
)

const (
	icmp = 1
	tcp  = 6
	udp  = 17
	gre  = 47 // has no ports
)

// natRouter is a host with one table of connections. It takes ports of TCP and UDP out of a queue each, and counts
// those of ICMP.
type natRouter struct {
	*lasting
	queues map[byte]*fake.Map
	number *fake.Map
	size   int
}

func (r *rig) addNATRouter(size int, set func(*Config)) *natRouter {
	c, kernel, m := r.prepare(len(r.nodes), mapwatch.Shape{KeyBytes: 4, ValueBytes: 4, MaxEntries: 4 * size})
	c.Maps[0].Free = portsPin + "6=key[0:2] when key[2:3]=6\n" +
		portsPin + "17=key[0:2] when key[2:3]=17 and key[3:4]!=1\n" +
		numberPin + "=key[0:2] from 1000 to 1999 when key[2:3]=1"
	set(&c)
	h := &natRouter{lasting: r.prepareLastingOf(c, kernel, m), size: size, queues: make(map[byte]*fake.Map)}
	for _, protocol := range []byte{tcp, udp} {
		queue := kernel.AddMap(mapwatch.Shape{Target: portsPin + fmt.Sprint(protocol), Type: mapwatch.TypeQueue, ValueBytes: 2, MaxEntries: size})
		for port := range uint16(size) {
			if err := queue.Push(binary.LittleEndian.AppendUint16(nil, port)); err != nil {
				r.t.Fatal(err)
			}
		}
		h.queues[protocol] = queue
	}
	h.number = kernel.AddMap(mapwatch.Shape{Target: numberPin, Type: mapwatch.TypeArray, ValueBytes: 4, MaxEntries: 1})
	h.up()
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
		key = binary.LittleEndian.AppendUint16(nil, uint16(h.m.Len()))
	default:
		port, err := h.queues[protocol].Pop()
		if err != nil {
			t.Fatal(err)
		}
		key = port
	}
	key = append(key, protocol, 0)
	if err := h.m.Insert(key, make([]byte, 4), 0); err != nil {
		t.Errorf("%s gives out %x again: %v", h.config.Node, key, err)
	}
	return key
}

func (h *natRouter) end(t *testing.T, key []byte) {
	t.Helper()
	if h.m.Remove(key, 0) != nil {
		return
	}
	if queue := h.queues[key[2]]; queue != nil {
		if err := queue.Push(key[:2]); err != nil {
			t.Error(err)
		}
	}
}

// check holds the law of router.check for each queue.
func (h *natRouter) check(t *testing.T, when string) {
	t.Helper()
	for protocol, queue := range h.queues {
		seen := make(map[string]int)
		for key := range h.m.Content() {
			if key[2] == protocol {
				seen[key[:2]]++
			}
		}
		for _, port := range queue.Free() {
			seen[string(port)]++
		}
		for port, n := range seen {
			if n != 1 {
				t.Errorf("%s: %s has port %x of protocol %d %d times", when, h.config.Node, port, protocol, n)
			}
		}
		if len(seen) != h.size {
			t.Errorf("%s: %s has %d ports of protocol %d, want %d", when, h.config.Node, len(seen), protocol, h.size)
		}
	}
}

// TestFreePortsOfProtocols: connections of one map have their ports from several queues and a number, or none. New
// ones get no port in use after a failover, and all ports are free when the connections have ended.
func TestFreePortsOfProtocols(t *testing.T) {
	for name, set := range map[string]func(*MapOptions){
		"now":      func(*MapOptions) {},
		"takeover": func(o *MapOptions) { o.Apply = ApplyTakeover },
		"timer":    func(o *MapOptions) { o.Apply, o.Timer, o.Deletes = ApplyTakeover, time.Minute, DeletesNewest },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
				change := func(c *Config) { set(&c.Maps[0].MapOptions) }
				a, b := r.addNATRouter(200, change), r.addNATRouter(200, change)
				pass(5 * time.Second)
				if name != "now" {
					a.give(t, RoleActive)
				}
				var keys [][]byte
				for range 50 {
					for _, protocol := range []byte{tcp, udp, udp, icmp, gre} {
						keys = append(keys, a.connect(t, protocol))
					}
					a.end(t, keys[len(keys)/3])
				}
				pass(5 * time.Second)
				a.check(t, "before it dies")
				a.down(true)
				if name != "now" {
					b.give(t, RoleActive)
				}
				b.check(t, "after the failover")
				for range 20 {
					for _, protocol := range []byte{tcp, udp, icmp} {
						keys = append(keys, b.connect(t, protocol))
					}
				}
				if name == "timer" {
					pass(3 * time.Minute)
					if n := b.m.Len(); n != 60 {
						t.Errorf("%d connections are left, want the 60 of this host", n)
					}
				}
				for _, key := range keys {
					b.end(t, key)
				}
				pass(5 * time.Second)
				b.check(t, "when all has ended")
				if problem := b.state(t).Error; problem != "" {
					t.Error(problem)
				}
			})
		})
	}
}
