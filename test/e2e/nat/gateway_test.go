//go:build e2e

package nat

import (
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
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
	namespace
	name    string
	number  int
	outside string        // the interface with the NAT
	uptime  time.Duration // how far the host's monotonic clock is ahead of this machine's

	natObjects
	pins       string
	stopDaemon func()

	program, folder string // of the agent
	agent           *agenttest.Agent

	dead    bool
	records int // the most that the agent has reported for one map
}

// now returns the time as programs on this host see it.
func (g *gateway) now() uint64 {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &t); err != nil {
		panic(err) // the clock exists since Linux 2.6
	}
	return uint64(t.Nano() + int64(g.uptime))
}

// load attaches the NAT and starts its daemon.
func (g *gateway) load(h habits) {
	t := g.t
	spec, err := loadNat()
	must(t, err)
	settings := map[string]any{natVarUptimeNs: g.uptime, natVarOnlyTimer: h.onlyTimer, natVarSharePorts: h.sharePorts, natVarPortSource: h.source,
		natVarWindowKind: h.window, natVarWindowSeconds: h.seconds, natVarWindowPackets: h.seconds * limit}
	if h.timers {
		settings[natVarTimerNs] = idle
	}
	for name, value := range settings {
		must(t, spec.Variables[name].Set(value))
	}
	g.pins = need.BPFFS(t)
	must(t, spec.LoadAndAssign(&g.natObjects, &ebpf.CollectionOptions{Maps: ebpf.MapOptions{PinPath: g.pins}}))
	t.Cleanup(func() { g.natObjects.Close() })
	for way, program := range map[ebpf.AttachType]*ebpf.Program{ebpf.AttachTCXEgress: g.ToOutside, ebpf.AttachTCXIngress: g.FromOutside} {
		g.do(func() error {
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
				g.t.Errorf("the daemon of %s: %v", g.name, err)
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
		if time.Duration(g.now()-c.LastSeen).Abs() < idle {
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
	g.t.Logf("%s dies", g.name)
	g.checkCapture()
	g.dead = true
	g.ip("rule add blackhole") // of all that it forwards or sends
	g.agent.Send(g.t, syscall.SIGKILL)
	g.stopDaemon()
}
