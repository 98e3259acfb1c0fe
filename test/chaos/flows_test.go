package chaos

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
)

// Some stories have a second map, of a connection tracker. Each host carries one flow:
// packets change its time and its counter in place, each second. A collector on each host
// deletes what looks idle by the host's own clock, and on all hosts but one each flow does
// unless the agents do their work. As in a NAT of three tables, the flow refers to a reverse element,
// and that to a binding. No packet changes these; a collector deletes them with the flow. The rule,
// whatever else happens in the story: of a flow in use, no element ever disappears from the host that
// carries it. Once the packets have ended, nothing is left anywhere.
const (
	flowPin     = "/sys/fs/bpf/conntrack"
	reversePin  = "/sys/fs/bpf/reverse"
	bindingPin  = "/sys/fs/bpf/binding"
	reverseKey  = "reverse=0x7265766572736500+key"
	flowTimeout = 20 * time.Second // of the collector
	flowRefresh = 5 * time.Second
	flowExpire  = 40 * time.Second
	flowFields  = "value[0:8]: time\nvalue[8:12]: local"
)

// addFlows adds the maps of the connection tracker to a host.
func (h *chaosHost) addFlows() {
	h.flows = h.kernel.AddMap(mapwatch.Shape{Target: flowPin, ValueBytes: 16})
	h.reverse = h.kernel.AddMap(mapwatch.Shape{Target: reversePin, KeyBytes: 16})
	h.binding = h.kernel.AddMap(mapwatch.Shape{Target: bindingPin})
}

// reverseOf returns the key of a flow's reverse element.
func reverseOf(key []byte) []byte { return append([]byte("reverse\x00"), key...) }

// flowMap is the configuration of the first map on a host. Not all hosts have the same.
func flowMap(host int) node.MapConfig {
	o := node.MapOptions{Deletes: node.DeletesNewest, Refresh: flowRefresh, Expire: flowExpire, Fields: flowFields, Keeps: reverseKey}
	switch host % 3 {
	case 1:
		o.Expire = 0
	case 2:
		o.Deletes, o.Refresh = node.DeletesNone, flowRefresh-time.Second
	}
	return node.MapConfig{Name: "conntrack", Target: flowPin, MapOptions: o}
}

// packets lets a packet pass on each host, and each collector run.
func (c *chaosRun) packets() error {
	if time.Since(c.packetAt) < time.Second {
		return nil
	}
	c.packetAt = time.Now()
	if c.nat != "" {
		if err := c.natPackets(); err != nil {
			return err
		}
	}
	if !c.tracks {
		return nil
	}
	if err := c.owners(); err != nil {
		return err
	}
	for _, h := range c.hosts {
		now := time.Since(h.booted)
		for key, value := range h.flows.Content() {
			if now-time.Duration(binary.NativeEndian.Uint64([]byte(value))) > flowTimeout {
				if err := h.flows.Remove([]byte(key), 0); err != nil {
					return fmt.Errorf("collector: %w", err)
				}
				_ = errors.Join(h.reverse.Remove(reverseOf([]byte(key)), 0), h.binding.Remove([]byte(key), 0)) // they may be gone
			}
		}
		if c.idle {
			continue
		}
		key := number(h.index)
		value, known := h.flows.Get(key)
		write := func() error { return h.flows.Poke(key, value) }
		if !known {
			if h.carries {
				return fmt.Errorf("flow lost: %s, which carries it, lacks it: %s", chaosID(h.index), h.tellFlow(key))
			}
			value = make([]byte, 16)
			write = func() error {
				return errors.Join(h.binding.Write(key, key, 0), h.reverse.Write(reverseOf(key), key, 0), h.flows.Write(key, value, 0))
			}
		} else if _, whole := h.reverse.Get(reverseOf(key)); !whole {
			return fmt.Errorf("flow halved: %s, which carries it, lacks its reverse element: %s", chaosID(h.index), h.tellElement("reverse", reverseOf(key)))
		} else if _, whole := h.binding.Get(key); !whole {
			return fmt.Errorf("flow halved: %s, which carries it, lacks its binding: %s", chaosID(h.index), h.tellElement("binding", key))
		}
		h.carries = true
		binary.NativeEndian.PutUint64(value, uint64(now))
		binary.NativeEndian.PutUint32(value[8:], binary.NativeEndian.Uint32(value[8:])+1)
		if err := write(); err != nil {
			return fmt.Errorf("packet: %w", err)
		}
	}
	return nil
}

// owners holds that only the host that carries a flow gives it versions: any other one would claim
// a use that it never saw. The rule does not apply if agents restart, since they import the flows
// of others that they find, or if clocks move, since agents then publish corrected times.
func (c *chaosRun) owners() error {
	if c.has("kill", "leave", "fall", "crash", "replace", "clock", "drift") {
		return nil
	}
	var err error
	for _, h := range c.hosts {
		if h.runs > 1 { // an agent gave up
			return nil
		}
		if h.store() == nil {
			continue
		}
		ctx, cancel := soon()
		_ = h.agent.node.Read(ctx, "conntrack", func(s *crdt.Store) {
			for e := range s.All() {
				if carrier := chaosID(int(binary.BigEndian.Uint64(e.Key))); !e.Deleted && e.Version.Member != carrier {
					err = fmt.Errorf("flow claimed: %s has version %v of %s for the flow that %s carries", chaosID(h.index), e.Version.Time, e.Version.Member, carrier)
				}
			}
		})
		cancel()
	}
	return err
}

// tellFlow says what the host's agent knows of a flow.
func (h *chaosHost) tellFlow(key []byte) string { return h.tellElement("conntrack", key) }

func (h *chaosHost) tellElement(name string, key []byte) string {
	if h.agent == nil {
		return "no agent runs"
	}
	ctx, cancel := soon()
	defer cancel()
	entry, err := h.agent.node.Entry(ctx, name, key)
	return fmt.Sprintf("%+v, %v", entry, err)
}

// lacksFlow says which host lacks whose flow; "" if none does.
func (c *chaosRun) lacksFlow() string {
	if !c.tracks {
		return ""
	}
	for _, h := range c.hosts {
		for _, other := range c.hosts {
			if _, known := h.flows.Get(number(other.index)); !known && (h == other || !h.wrong && !other.wrong) {
				return fmt.Sprintf("%s lacks that of %s, which is in use: %s", chaosID(h.index), chaosID(other.index), h.tellFlow(number(other.index)))
			}
		}
	}
	return ""
}

// endPackets ends the packets of all flows and connections.
func (c *chaosRun) endPackets() {
	c.idle = true
	for connection := range c.traffic {
		c.hangUp(connection)
	}
}

// endFlows ends all packets, and wants the flows gone everywhere once they are too old.
func (c *chaosRun) endFlows() error {
	if !c.tracks && c.nat == "" || c.harm.err != nil {
		return nil
	}
	for begin := time.Now(); ; { // all is well by now
		lacks, free := c.lacksFlow(), c.givesOut()
		if lacks == "" && free == "" || c.harm.err != nil {
			break
		}
		switch late := time.Since(begin) > flowTimeout+c.ahead(); {
		case late && free != "":
			return fmt.Errorf("port in use is free: %s", free)
		case late:
			return fmt.Errorf("flow missing: %s", lacks)
		}
		if err := c.pass(time.Second); err != nil {
			return err
		}
	}
	c.endPackets()
	wait := flowExpire*5/4 + 2*flowRefresh + c.ahead() + 20*time.Second
	if c.timerOnly { // a session keeps its other elements until its timer ends it
		wait += 2 * natTimeout
	}
	if err := c.pass(wait); err != nil {
		return err
	}
	if c.nat != "" {
		if err := c.checkNATs(); err != nil {
			return err
		}
	}
	if !c.tracks {
		return nil
	}
	for _, h := range c.hosts {
		if left := h.flows.Content(); len(left) > 0 {
			for key := range left {
				return fmt.Errorf("flow left: %s still has %d, %s", chaosID(h.index), len(left), h.tellFlow([]byte(key)))
			}
		}
		for key := range h.reverse.Content() {
			return fmt.Errorf("flow left: %s still has its reverse element, %s", chaosID(h.index), h.tellElement("reverse", []byte(key)))
		}
		for key := range h.binding.Content() {
			return fmt.Errorf("flow left: %s still has its binding, %s", chaosID(h.index), h.tellElement("binding", []byte(key)))
		}
	}
	return nil
}
