package node

import (
	"encoding/binary"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/test/need"
)

const numberPin = "/sys/fs/bpf/next_port"

// counter is a host with a NAT that counts up, and does not look whether a port is in use.
type counter struct {
	*lasting
	numbers   *fake.Map
	low, high uint16 // high 0: it never begins again
}

func (r *rig) addCounter(low, high uint16, free string, options ...func(*Config)) *counter {
	c, kernel, m := r.prepare(len(r.nodes), mapwatch.Shape{KeyBytes: 2, ValueBytes: 4, MaxEntries: 1 << 16})
	c.Maps[0].Free = numberPin + "=ntohs(key) " + free
	for _, set := range options {
		set(&c)
	}
	h := &counter{lasting: r.prepareLastingOf(c, kernel, m), low: low, high: high}
	h.numbers = kernel.AddMap(mapwatch.Shape{Target: numberPin, Type: mapwatch.TypeArray, ValueBytes: 8, MaxEntries: 1})
	h.restart()
	h.up()
	return h
}

// restart is the start of the daemon: it writes the number anew.
func (h *counter) restart() {
	if err := h.numbers.Write(make([]byte, 4), binary.LittleEndian.AppendUint64(nil, uint64(h.low)<<16|0xbeef), 0); err != nil {
		h.r.t.Fatal(err)
	}
}

// connect begins a connection, and returns its port. It fails if that is in use.
func (h *counter) connect(t *testing.T, client uint32) (port uint16) {
	t.Helper()
	element, _ := h.numbers.Get(make([]byte, 4))
	if binary.LittleEndian.Uint16(element) != 0xbeef {
		t.Fatalf("%s: the agent has changed what is beside the number: %x", h.config.Node, element)
	}
	port = binary.LittleEndian.Uint16(element[2:])
	if port < h.low || h.high > 0 && port > h.high {
		port = h.low
	}
	binary.LittleEndian.PutUint16(element[2:], port+1)
	if err := h.numbers.Poke(make([]byte, 4), element); err != nil {
		t.Fatal(err)
	}
	key := binary.BigEndian.AppendUint16(nil, port)
	if err := h.m.Insert(key, binary.LittleEndian.AppendUint32(nil, client), 0); err != nil {
		t.Errorf("%s gives out port %d again: %v", h.config.Node, port, err)
	}
	return port
}

func (h *counter) end(t *testing.T, port uint16) {
	t.Helper()
	if err := h.m.Remove(binary.BigEndian.AppendUint16(nil, port), 0); err != nil {
		t.Error(err)
	}
}

// TestNumberOfNextPort: programs that count up give out no port in use: while both hosts carry traffic, after
// one has died, after a daemon has written the number anew, and when they begin again.
func TestNumberOfNextPort(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, apply := range []Apply{ApplyNow, ApplyTakeover} {
		t.Run(string(apply), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
				set := func(c *Config) { c.Maps[0].Apply = apply }
				const free = "from 1000 to 1999 at value[2:4]"
				a, b := r.addCounter(1000, 1999, free, set), r.addCounter(1000, 1999, free, set)
				pass(5 * time.Second)
				if apply == ApplyTakeover {
					a.give(t, RoleActive)
				}
				var ports []uint16
				connect := func(h *counter, n int) {
					for range n {
						ports = append(ports, h.connect(t, 1))
						pass(10 * time.Millisecond)
						if len(ports) > 300 { // the oldest one ends
							h.end(t, ports[0])
							ports = ports[1:]
						}
					}
				}
				connect(a, 1500)
				if apply == ApplyNow {
					for range 300 {
						connect(a, 5)
						connect(b, 3)
					}
				}
				a.down(true)
				if apply == ApplyTakeover {
					b.give(t, RoleActive)
				}
				connect(b, 1500)
				b.restart()
				pass(2 * time.Second)
				connect(b, 1500)
				if problem := b.state(t).Error; problem != "" {
					t.Error(problem)
				}
			})
		})
	}
}

// TestNumberThatNeverBeginsAgain: it moves past the ports in use, and never back.
func TestNumberThatNeverBeginsAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.addCounter(1, 0, "from 1 at value[2:4]"), r.addCounter(1, 0, "from 1 at value[2:4]")
		pass(5 * time.Second)
		for want := uint16(1); want < 400; want += 2 {
			for _, h := range []*counter{a, b} {
				if got := h.connect(t, 1); got != want && got != want+1 {
					t.Fatalf("%s gives out %d after %d", h.config.Node, got, want-1)
				}
				pass(5 * time.Millisecond)
			}
		}
	})
}

// TestNumberAtItsEnd: the number cannot move past the highest port that it can hold. It stays, rather than
// begin again.
func TestNumberAtItsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		other, h := r.addCounter(65000, 0, "from 65000 at value[2:4]"), r.addCounter(65000, 0, "from 65000 at value[2:4]")
		pass(5 * time.Second)
		if err := other.m.Insert([]byte{0xff, 0xff}, make([]byte, 4), 0); err != nil {
			t.Fatal(err)
		}
		pass(time.Second)
		for want := range uint16(20) {
			if got := h.connect(t, 1); got != 65000+want {
				t.Fatalf("it gives out %d, want %d", got, 65000+want)
			}
			pass(time.Second)
		}
		if problem := h.state(t).Error; !strings.Contains(problem, "such as from 1024 to 65535") {
			t.Errorf("the status says %q", problem)
		}
	})
}

// TestNumbersOfSubscribers: each subscriber has its own ports and its own number, in one element.
func TestNumbersOfSubscribers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		const subscribers = 20
		type host struct {
			*rigNode
			numbers *fake.Map
		}
		var hosts []host
		for i := range 2 {
			c, kernel, m := r.prepare(i, mapwatch.Shape{KeyBytes: 2, ValueBytes: 4, MaxEntries: 1 << 16}) // port; subscriber
			c.Maps[0].Free = numberPin + "=key+0x0000 from value[4:6] to value[6:8] at value[0:4] of value"
			numbers := kernel.AddMap(mapwatch.Shape{Target: numberPin, KeyBytes: 4, ValueBytes: 8, MaxEntries: subscribers})
			for s := range uint32(subscribers) {
				first := 1000 + 100*uint16(s)
				value := binary.LittleEndian.AppendUint32(nil, uint32(first))
				value = binary.LittleEndian.AppendUint16(binary.LittleEndian.AppendUint16(value, first), first+99)
				if err := numbers.Write(binary.LittleEndian.AppendUint32(nil, s), value, 0); err != nil {
					t.Fatal(err)
				}
			}
			hosts = append(hosts, host{r.start(c, kernel, m), numbers})
		}
		pass(5 * time.Second)
		for i := range 60 * subscribers {
			h, subscriber := hosts[i/3%2], binary.LittleEndian.AppendUint32(nil, uint32(i%subscribers))
			element, _ := h.numbers.Get(subscriber)
			port := binary.LittleEndian.Uint16(element)
			if port > binary.LittleEndian.Uint16(element[6:]) {
				port = binary.LittleEndian.Uint16(element[4:])
			}
			binary.LittleEndian.PutUint32(element, uint32(port)+1)
			if err := h.numbers.Poke(subscriber, element); err != nil {
				t.Fatal(err)
			}
			if err := h.m.Insert(binary.LittleEndian.AppendUint16(nil, port), subscriber, 0); err != nil {
				t.Errorf("%s gives out port %d again: %v", h.name, port, err)
			}
			pass(2 * time.Millisecond)
		}
		gone := hosts[0]
		for s := range uint32(subscribers) {
			if err := gone.numbers.Remove(binary.LittleEndian.AppendUint32(nil, s), 0); err != nil {
				t.Fatal(err)
			}
		}
		pass(2 * time.Second)
		if problem := gone.state(t).Error; problem != "" {
			t.Errorf("without subscribers, the status says %q", problem)
		}
	})
}

// TestNumberInOtherOrder: if the number has the bytes of ports in another order, the status says so.
func TestNumberInOtherOrder(t *testing.T) {
	for port, want := range map[string]string{"=ntohs(key) ": "", "=key ": "ntohs(key.port)"} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
			h := r.addCounter(1000, 60000, "", func(c *Config) { c.Maps[0].Free = numberPin + port + "from 1000 to 60000 at value[2:4]" })
			pass(5 * time.Second)
			for range 3 * freeOwn {
				h.connect(t, 1)
				pass(100 * time.Millisecond)
			}
			if problem := h.state(t).Error; !strings.Contains(problem, want) || want == "" && problem != "" {
				t.Errorf("with %q, the status says %q", port, problem)
			}
			other := r.addCounter(1000, 60000, "", func(c *Config) { c.Maps[0].Free = "" }) // without its connection, the number stays anyway
			pass(5 * time.Second)
			if err := other.m.Insert(binary.BigEndian.AppendUint16(nil, 59000), make([]byte, 4), 0); err != nil {
				t.Fatal(err)
			}
			pass(time.Second)
			h.restart()
			pass(2 * time.Second)
			if element, _ := h.numbers.Get(make([]byte, 4)); (binary.LittleEndian.Uint16(element[2:]) == 1000) != (want != "") {
				t.Errorf("with %q, the next port is %d", port, binary.LittleEndian.Uint16(element[2:]))
			}
		})
	}
}

// TestNumberThatIsReplicated: the number of one host would lead the others to its ports.
func TestNumberThatIsReplicated(t *testing.T) {
	for fields, want := range map[string]string{"": "local initial", "value[2:4]: local initial": ""} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
			h := r.addCounter(1000, 60000, "from 1000 to 60000 at value[2:4]", func(c *Config) {
				c.Maps = append(c.Maps, MapConfig{Name: "next", Target: numberPin, MapOptions: MapOptions{Fields: fields}})
			})
			pass(5 * time.Second)
			if problem := h.state(t).Error; !strings.Contains(problem, want) || want == "" && problem != "" {
				t.Errorf("with fields %q, the status says %q", fields, problem)
			}
		})
	}
}

// TestNumberOfShortConnections: connections that have ended prove nothing about the order of bytes, and
// have no value.
func TestNumberOfShortConnections(t *testing.T) {
	for _, port := range []string{"=value[0:2] ", "=ntohs(key) "} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
			h := r.addCounter(1000, 60000, "", func(c *Config) { c.Maps[0].Free = numberPin + port + "from 1000 to 60000 at value[2:4]" })
			pass(5 * time.Second)
			for range 3 * freeOwn {
				h.end(t, h.connect(t, 1))
				pass(100 * time.Millisecond)
			}
			if problem := h.state(t).Error; problem != "" {
				t.Errorf("with %q, the status says %q", port, problem)
			}
		})
	}
}
