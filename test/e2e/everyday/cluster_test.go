//go:build e2e

package everyday

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/hosts"
	"github.com/mapgossip/mapgossip/test/lab"
	"github.com/mapgossip/mapgossip/test/poll"
)

const (
	// oldAge is the age from which the agent has stopped rereading a new element. Only a scan then
	// finds a write through a pointer.
	oldAge = 4 * time.Second

	// hookDelay limits the time until all hosts have an insert that a hook has reported. It is far
	// below any default scan interval, so scans cannot stand in for broken hooks.
	hookDelay = 250 * time.Millisecond
)

// mustAskForScans reports whether this run is by scan on a machine that allows hooks.
var mustAskForScans = sync.OnceValue(func() bool { return !agenttest.Hooks() && lab.NativeTrampolines() == nil })

// cluster is some hosts that all run the same programs.
type cluster struct {
	t        *testing.T
	lan      *hosts.LAN
	programs []*program
	hosts    []*host // The first host is the seed.
	want     map[*program]elements

	lastClient uint32
	oldClients []uint32 // They have come once, at least oldAge ago.
}

// newCluster returns three hosts that are in sync, and whose maps have old elements.
func newCluster(t *testing.T, programs []*program) *cluster {
	c := &cluster{t: t, lan: hosts.NewLAN(t), programs: programs, want: make(map[*program]elements)}
	for _, p := range programs {
		c.want[p] = make(elements)
	}
	for _, name := range []string{"a", "b", "c"} {
		c.add(name)
	}
	c.waitInSync()
	for i := range 30 {
		c.oldClients = append(c.oldClients, c.newClient())
		c.hosts[i/2%len(c.hosts)].visit(c.lastClient) // Some return to the same host, and some move.
	}
	c.waitEqual("at first")
	time.Sleep(oldAge)
	return c
}

// add boots a new host.
func (c *cluster) add(name string) {
	h := &host{cluster: c, Host: c.lan.Add(name)}
	c.hosts = append(c.hosts, h)
	h.boot()
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) newClient() uint32 {
	c.lastClient++
	return c.lastClient
}

// oldClient returns a client that has come once. Each call returns another one.
func (c *cluster) oldClient() uint32 {
	client := c.oldClients[0]
	c.oldClients = c.oldClients[1:]
	return client
}

func (h *host) visit(client uint32) {
	for _, p := range h.programs {
		p.visit(h, client, h.want[p])
	}
}

// traffic brings a new client and an old one to each host but the absent ones. No client comes a
// third time, so that a later write cannot hide a lost one.
func (c *cluster) traffic(absent ...*host) {
	for _, h := range c.hosts {
		if !slices.Contains(absent, h) {
			h.visit(c.newClient())
			h.visit(c.oldClient())
		}
	}
}

// waitInSync waits as an operator does, before a host gets traffic.
func (c *cluster) waitInSync() {
	c.t.Helper()
	for _, h := range c.hosts {
		h.Agent.WaitReady(c.t)
	}
	for _, h := range c.hosts {
		h.WaitInSync(len(c.hosts))
	}
}

// waitEqual waits until all kernel maps hold exactly what the models want.
func (c *cluster) waitEqual(when string) {
	c.t.Helper()
	poll.Eventually(c.t, agenttest.Patience, "the kernel maps are right "+when, c.compare)
}

// compare returns the first wrong element of each kernel map.
func (c *cluster) compare() (wrong error) {
	for _, p := range c.programs {
		for _, h := range c.hosts {
			got, want := elements(h.Elements(h.loaded.Maps[p.mapName])), c.want[p]
			for _, client := range slices.AppendSeq(slices.Sorted(maps.Keys(want)), maps.Keys(got)) {
				if got.text(client) != want.text(client) {
					wrong = errors.Join(wrong, fmt.Errorf("map %s on %s: client %d has %s, want %s",
						p.mapName, h.Name, client, got.text(client), want.text(client)))
					break
				}
			}
		}
	}
	return wrong
}

func (e elements) text(client uint32) string {
	if value, found := e[client]; found {
		return fmt.Sprint(value)
	}
	return "no element"
}

// wantPromptInserts demands that an insert on each host reaches all hosts within hookDelay. That
// needs the clock of a guest, which stops while the guest gets no CPU.
func (c *cluster) wantPromptInserts() {
	c.t.Helper()
	for _, from := range c.hosts {
		client := c.newClient()
		from.visit(client)
		time.Sleep(hookDelay)
		for _, p := range c.programs {
			for _, h := range c.hosts {
				if err := h.loaded.Maps[p.mapName].Lookup(client, new(uint64)); err != nil {
					c.t.Fatalf("map %s on %s lacks an insert on %s after %v: %v", p.mapName, h.Name, from.Name, hookDelay, err)
				}
			}
		}
	}
}
