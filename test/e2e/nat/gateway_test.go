//go:build e2e

package nat

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"

	"github.com/mapgossip/mapgossip/test/hosts"
)

const (
	// The NAT ends a connection that has had no packet for so long.
	idle = 8 * time.Second

	firstPort, ports = 20000, 128
)

// habits are the settings of the NAT.
type habits struct {
	timers     bool // timers end connections; otherwise the daemon does
	onlyTimer  bool // packets change nothing else; needs timers
	sharePorts bool // needs timers
	standby    bool // one gateway is active at a time, first a
	source     natSource
	window     natWindow
	seconds    uint64 // of a window
}

// gateway is a host with the NAT, its daemon, and an agent.
type gateway struct {
	*hosts.Host
	t       *testing.T
	number  int
	outside string // the interface with the NAT

	natObjects
	stopDaemon func()

	dead    bool
	records int // the most that the agent has reported for one map
}

func newGateway(t *testing.T, name string, number int, outside string, uptime time.Duration) *gateway {
	g := &gateway{Host: hosts.New(t, name), t: t, number: number, outside: outside}
	g.Address = fmt.Sprint("10.3.0.", number)
	g.Seed = fmt.Sprint("10.3.0.", 3-number)
	g.Uptime = uptime
	g.Patience = patience
	g.Forward()
	return g
}

// load attaches the NAT and starts its daemon.
func (g *gateway) load(h habits) {
	t := g.t
	spec, err := loadNat()
	must(t, err)
	settings := map[string]any{natVarUptimeNs: g.Uptime, natVarOnlyTimer: h.onlyTimer, natVarSharePorts: h.sharePorts, natVarPortSource: h.source,
		natVarWindowKind: h.window, natVarWindowSeconds: h.seconds, natVarWindowPackets: h.seconds * limit}
	if h.timers {
		settings[natVarTimerNs] = idle
	}
	for name, value := range settings {
		must(t, spec.Variables[name].Set(value))
	}
	must(t, spec.LoadAndAssign(&g.natObjects, &ebpf.CollectionOptions{Maps: ebpf.MapOptions{PinPath: g.Pins}}))
	t.Cleanup(func() { g.natObjects.Close() })
	for way, program := range map[ebpf.AttachType]*ebpf.Program{ebpf.AttachTCXEgress: g.ToOutside, ebpf.AttachTCXIngress: g.FromOutside} {
		g.Do(func() error {
			device, err := net.InterfaceByName(g.outside)
			if err != nil {
				return err
			}
			attached, err := link.AttachTCX(link.TCXOptions{Interface: device.Index, Program: program, Attach: way})
			if err == nil {
				t.Cleanup(func() { attached.Close() })
			}
			return err
		})
	}
	for i := range uint16(ports) {
		must(t, g.FreePorts.Put(nil, binary.BigEndian.AppendUint16(nil, firstPort+i)))
	}
	g.writeSubscriber()
	g.startDaemon(h)
}

// clientKey returns the key of the client in subscribers and bans.
func clientKey() []byte { return netip.MustParseAddr(clientAddress).AsSlice() }

// writeSubscriber does what the daemon does at each start.
func (g *gateway) writeSubscriber() {
	must(g.t, g.Subscribers.Put(clientKey(), natSubscriber{FirstPort: firstPort, LastPort: firstPort + ports - 1, NextPort: firstPort}))
}

func (g *gateway) startDaemon(h habits) {
	stop := make(chan struct{})
	var daemon sync.WaitGroup
	g.stopDaemon = sync.OnceFunc(func() { close(stop); daemon.Wait() })
	g.t.Cleanup(g.stopDaemon)
	if h.timers {
		return
	}
	daemon.Go(func() {
		for {
			select {
			case <-stop:
				return
			case <-time.After(time.Second):
			}
			if err := g.endIdle(h); err != nil {
				g.t.Errorf("the daemon of %s: %v", g.Name, err)
			}
		}
	})
}

// endIdle ends the connections that are idle by this host's clock, and frees their ports.
func (g *gateway) endIdle(h habits) error {
	var flow natFlow
	var c natConnection
	all := g.Connections.Iterate()
	for all.Next(&flow, &c) {
		if (g.Now() - time.Duration(c.LastSeen)).Abs() < idle {
			continue
		}
		err := g.Connections.Delete(flow)
		if err == nil {
			err = g.Reverse.Delete(c.Port)
		}
		if err == nil && h.source == natSourceQUEUE {
			err = g.FreePorts.Put(nil, c.Port)
		}
		if err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
			return err
		}
	}
	if err := all.Err(); !errors.Is(err, ebpf.ErrIterationAborted) { // then the next round sees the rest
		return err
	}
	return nil
}

// elements returns how many elements m has.
func (g *gateway) elements(m *ebpf.Map) int {
	for {
		var key, value []byte
		n, all := 0, m.Iterate()
		for ; all.Next(&key, &value); n++ {
		}
		if !errors.Is(all.Err(), ebpf.ErrIterationAborted) {
			must(g.t, all.Err())
			return n
		}
	}
}

// die lets the host lose power: nothing there runs or answers any more.
func (g *gateway) die() {
	g.t.Logf("%s dies", g.Name)
	g.checkCapture()
	g.dead = true
	g.IP("rule add blackhole") // of all that it forwards or sends
	g.Agent.Send(g.t, syscall.SIGKILL)
	g.stopDaemon()
}
