package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

const untimedExpire, untimedRefresh = 16 * time.Second, 4 * time.Second

// untimedCluster has a map with "expire" and "refresh" whose packets change no time field.
type untimedCluster struct {
	*testing.T
	rig           *nodetest.Rig
	mapType, kind string
	hosts         []*nodetest.Host
}

// eachUntimed runs a test on two hosts, of which the first one has just written an element.
func eachUntimed(t *testing.T, name string, test func(*untimedCluster)) {
	for _, mapType := range []string{mapwatch.TypeHash, mapwatch.TypeArray, mapwatch.TypePerCPUHash} {
		for _, kind := range []string{"local", "local initial", "count up"} {
			if mapType == mapwatch.TypePerCPUHash && kind == "local initial" {
				continue // Only the first CPU's initial fields show a use, as the reference says.
			}
			t.Run(name+" "+mapType+" "+kind, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					c := &untimedCluster{T: t, rig: nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), mapType: mapType, kind: kind}
					c.join()
					nodetest.Pass(700 * time.Millisecond) // The hosts scan at different moments.
					c.join()
					nodetest.Pass(5 * time.Second)
					if err := c.hosts[0].Map.Write(countedKey(7), counted(5, 0, 1), 0); err != nil {
						t.Fatal(err)
					}
					test(c)
				})
			})
		}
	}
}

func (c *untimedCluster) join() {
	h := c.rig.PrepareHost(len(c.hosts))
	c.hosts = append(c.hosts, h)
	c.pinMap(h)
	m := &h.Config.Maps[0]
	m.Fields, m.Expire, m.Refresh = "value[0:8]: "+c.kind, untimedExpire, untimedRefresh
	if h.Map.Shape().IsPerCPU() {
		m.PerCPU = node.PerCPUAny
		if c.kind == "count up" {
			m.PerCPU = node.PerCPUSum
		}
	}
	h.Disk = fakefs.New()
	h.Up()
}

func (c *untimedCluster) pinMap(h *nodetest.Host) {
	h.Map = h.Kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin, Type: c.mapType, KeyBytes: 4, ValueBytes: 16, MaxEntries: 64})
}

// use is a packet on the last CPU.
func (c *untimedCluster) use(h *nodetest.Host) {
	cpu := max(h.Map.Shape().CPUs, 1) - 1
	if err := h.Map.Add(countedKey(7), 0, 8, 1, uint32(cpu)); err != nil {
		c.Fatal(err)
	}
}

// want lets time pass, and checks throughout whether the given hosts have the element.
func (c *untimedCluster) want(present bool, during time.Duration, hosts ...*nodetest.Host) {
	c.Helper()
	const step = 250 * time.Millisecond
	for passed := time.Duration(0); passed < during; passed += step {
		for _, h := range hosts {
			value, there := h.Map.Get(countedKey(7))
			if has := there && value[12] != 0; has != present {
				c.Fatalf("after %v of %v, %s has %x", passed, during, h.Config.Node, value)
			}
		}
		nodetest.Pass(step)
	}
}

// TestUntimedExpiresOnTime checks that an idle element expires once, and on time, although an
// agent has only lately begun to watch it.
func TestUntimedExpiresOnTime(t *testing.T) {
	for name, event := range map[string]func(*untimedCluster){
		"quiet":             func(*untimedCluster) {},
		"writer replaced":   func(c *untimedCluster) { c.pinMap(c.hosts[0]) },
		"receiver replaced": func(c *untimedCluster) { c.pinMap(c.hosts[1]) },
		"writer restarts":   func(c *untimedCluster) { c.hosts[0].Down(false); c.hosts[0].Up() },
		"receiver restarts": func(c *untimedCluster) { c.hosts[1].Down(false); c.hosts[1].Up() },
		"join":              (*untimedCluster).join,
	} {
		eachUntimed(t, name, func(c *untimedCluster) {
			due := time.Now().Add(untimedExpire)
			nodetest.Pass(10 * time.Second)
			event(c)
			nodetest.Pass(time.Until(due) - time.Second)
			c.want(true, time.Second/2, c.hosts...)
			nodetest.Pass(2 * untimedRefresh)
			c.want(false, 2*untimedExpire, c.hosts...)
		})
	}
}

// TestUntimedUsedOnBothHosts checks that two hosts whose elements differ in local bytes do not
// keep an idle entry alive in turns.
func TestUntimedUsedOnBothHosts(t *testing.T) {
	eachUntimed(t, "both", func(c *untimedCluster) {
		nodetest.Pass(3 * time.Second)
		for i := range 10 {
			c.use(c.hosts[i%2])
			c.want(true, 1250*time.Millisecond, c.hosts...)
		}
		c.want(true, untimedExpire-2*time.Second, c.hosts...)
		nodetest.Pass(3 * untimedRefresh)
		c.want(false, 2*untimedExpire, c.hosts...)
	})
}

// TestUntimedUnseenUse checks that a single use protects an element for "expire", although it
// comes before the agent's first scan of the element.
func TestUntimedUnseenUse(t *testing.T) {
	for name, host := range map[string]int{"writer": 0, "receiver": 1} {
		eachUntimed(t, name, func(c *untimedCluster) {
			h := c.hosts[host]
			nodetest.Pass(12 * time.Second)
			h.Down(false)
			c.use(h)
			h.Up()
			c.want(true, untimedExpire, h)
			nodetest.Pass(untimedExpire + 2*untimedRefresh)
			c.want(false, 2*untimedExpire, c.hosts...)
		})
	}
}
