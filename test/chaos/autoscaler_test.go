// An autoscaler launches and terminates the hosts of a pool, the seeds included, with or without a
// goodbye, disk, name or address. It never runs a command. It does two things only to keep the
// premise of the law true: it keeps the disk of the last host with the data, and it ends with a
// seed that runs.
//
// The law is in autoscaler_law_test.go:
//
//	split        the hosts of a pool end as one cluster
//	entry lost   each of them ends with all entries, also with those that were written while the pool was split
//	false alarm  and says that it is ready, fit, healthy and in sync
//	false ready  no member that has heard of a member with the data says ready, fit or in sync while it is missing the data
//	merged       a second pool stays apart, although the two inherit addresses from each other
//	held back    in the end, deletes reach all hosts and are forgotten

package chaos

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// What a new host has of its predecessor in the slot. A new name comes with an empty disk.
const (
	launchKept = iota
	launchNew
	launchRecycled // an address that a host of any pool had, and to which no seed leads any more
)

// slot holds one host after the other. Each host boots with an empty kernel map.
type slot struct {
	index int
	pool  *pool
	seed  bool // the pool's --join leads here
	fixed bool // by the address, which therefore stays

	name   string
	addr   netip.AddrPort
	disk   *fakefs.Disk
	onDisk keySet // when the last agent ended
	kept   bool   // no other host had the data then, so the next host gets this name and disk

	agent    *poolAgent // nil: none runs, or it was asked to stop
	previous *poolAgent // it may not have ended yet
}

// poolAgent is the one run of a Node on a host.
type poolAgent struct {
	node   *node.Node
	name   string // of this run, as members know it
	kernel *fake.Kernel
	m      *fake.Map
	stop   context.CancelFunc
	killed bool
	ended  chan struct{}
	err    error // of Run, once it has ended

	holds time.Time            // since when the kernel map has pool.data; zero: it does not
	met   map[string]time.Time // by the name of a run: when this agent first listed that member
}

func (a *poolAgent) hasEnded() bool {
	select {
	case <-a.ended:
		return true
	default:
		return false
	}
}

// elements returns the keys in the kernel map.
func (a *poolAgent) elements() keySet {
	keys := keySet{}
	for key := range a.m.Content() {
		keys[key] = true
	}
	return keys
}

// entries returns the keys in the store, which the disk has, too.
func (a *poolAgent) entries() keySet {
	keys := keySet{}
	ctx, cancel := soon()
	defer cancel()
	_ = a.node.Read(ctx, "flows", func(s *crdt.Store) { // fails while the agent starts
		for e := range s.All() {
			keys[string(e.Key)] = true
		}
	})
	return keys
}

// autoscaler is a story with a pool while it is told.
type autoscaler struct {
	chaosStory
	net   *simnet.Network
	log   *slog.Logger
	told  func(format string, args ...any)
	begin time.Time

	slots  []*slot
	pools  []*pool
	agents []*poolAgent     // all that ever ran
	freed  []netip.AddrPort // of terminated hosts, the latest last
	took   time.Duration    // the last settling
}

// tellAutoscaler is tellChaos for a story with a pool.
func tellAutoscaler(s chaosStory, log *slog.Logger, told func(string, ...any)) (took time.Duration, err error) {
	c := &autoscaler{chaosStory: s, net: simnet.New(s.seed, s.link), log: log, told: told, begin: time.Now()}
	for i := range s.members {
		c.slots = append(c.slots, &slot{index: i})
	}
	own := s.members - s.pool.strangers
	c.pools = []*pool{newPool(0, c.slots[:own], s.pool)}
	if s.pool.strangers > 0 {
		c.pools = append(c.pools, newPool(1, c.slots[own:], s.pool))
	}
	defer c.end()
	if err = c.run(); err != nil {
		err = fmt.Errorf("%w (%v after the beginning)", err, time.Since(c.begin))
	}
	return c.took, err
}

// run keeps the time between two steps, however long a step waits.
func (c *autoscaler) run() error {
	last := time.Duration(0)
	for _, s := range c.steps {
		if err := c.pass(s.at - last); err != nil {
			return err
		}
		last = s.at
		c.told("%v %s", time.Since(c.begin), s)
		if err := c.do(s); err != nil {
			return err
		}
	}
	if err := c.settle(true); err != nil {
		return err
	}
	return c.forgetDeletes()
}

func (c *autoscaler) end() {
	for _, h := range c.slots {
		if h.agent != nil {
			c.kill(h)
		}
	}
	for _, a := range c.agents {
		<-a.ended
		a.stop()
		a.kernel.Close()
	}
	pass(time.Minute) // memberlist's probes outlive its Shutdown
}

// do takes one step. A step that does not apply does nothing, so any steps can be left out of a story.
func (c *autoscaler) do(s chaosStep) error {
	if s.verb == "settle" {
		return c.settle(s.args[0] == 1)
	}
	h := c.slots[s.args[0]]
	switch s.verb {
	case "launch":
		return c.launch(h, s.args[1], s.args[2], s.args[3])
	case "terminate":
		c.terminate(h, s.args[1] == 1)
	case "retire":
		return c.retire(h, s.args[1] == 1)
	case "put":
		return c.put(h, s.args[1])
	case "outage":
		h.pool.directory.fail(s.args[1], time.Duration(s.args[2])*time.Millisecond)
	default:
		return fmt.Errorf("no such step: %s", s.verb)
	}
	return nil
}

func (c *autoscaler) put(h *slot, entries int) error {
	for i := 0; i < entries && h.agent != nil; i++ {
		key := h.pool.newKey()
		if err := h.agent.m.Write([]byte(key), []byte(key), 0); err != nil {
			return fmt.Errorf("program: %w", err)
		}
		h.pool.owed[key] = true
	}
	return nil
}

// launch boots a host in an empty slot, once the previous one is down.
func (c *autoscaler) launch(h *slot, name, address, disk int) error {
	if h.agent != nil {
		return nil
	}
	if _, err := c.await(time.Minute, func() error {
		if h.previous != nil && !h.previous.hasEnded() {
			return fmt.Errorf("ended: %s does not stop", h.name)
		}
		return nil
	}); err != nil {
		return err
	}
	if h.name == "" || name == launchNew && !h.kept {
		h.name, disk = fmt.Sprintf("%s%d-%d", h.pool.prefix(), h.index, len(c.agents)), launchNew
	}
	if disk == launchNew && !h.kept {
		h.disk, h.onDisk = fakefs.New(), nil
	} else {
		maps.DeleteFunc(h.pool.data, func(key string, _ bool) bool { return !h.onDisk[key] })
	}
	if !h.fixed {
		h.addr = c.allocate(h, address)
	}
	if h.seed {
		h.pool.directory.add(h.addr)
	}
	return c.start(h)
}

// allocate returns the address of the next host of a slot.
func (c *autoscaler) allocate(h *slot, address int) netip.AddrPort {
	for i, addr := range slices.Backward(c.freed) {
		listed := slices.ContainsFunc(c.pools, func(p *pool) bool { return p.directory.leadsTo(addr) })
		held := slices.ContainsFunc(c.slots, func(o *slot) bool { return o.addr == addr && o.previous != nil && !o.previous.hasEnded() })
		foreign := slices.ContainsFunc(c.pools, func(p *pool) bool { return p != h.pool && p.directory.leadsTo(addr) })
		if !held && (address == launchKept && addr == h.addr && !foreign || address == launchRecycled && addr != h.addr && !listed) {
			c.freed = slices.Delete(c.freed, i, i+1)
			return addr
		}
	}
	return poolAddress(0, 1+len(c.agents))
}

func (c *autoscaler) start(h *slot) error {
	transport, err := c.net.Listen(h.addr.String())
	if err != nil {
		return fmt.Errorf("start: %s: %w", h.name, err)
	}
	a := &poolAgent{kernel: fake.NewKernel(nil), ended: make(chan struct{}), met: make(map[string]time.Time)}
	a.kernel.LimitCapture(c.capture[h.index], "story")
	a.m = a.kernel.AddMap(mapwatch.Shape{Target: pin, MaxEntries: c.room})
	config := node.DefaultConfig()
	config.Node, config.Bind, config.Join = h.name, h.addr, h.pool.join
	config.Maps = []node.MapConfig{{Name: "flows", Target: pin}}
	config.Kernel, config.Transport = a.kernel, poolTransport{transport, h.pool.directory}
	config.StateFS = h.disk.Mount()
	config.SyncInterval, config.ScanInterval = c.sync, c.scan
	config.TombstoneMinAge, config.ForgetAfter = c.minAge, c.forget
	nodetest.Forgets(&config)
	config.Random = c.random(h.name, len(c.agents))
	config.Logger = c.log.With("on", h.name)
	if a.node, err = node.New(config); err != nil {
		return fmt.Errorf("start: %s: %w", h.name, err)
	}
	a.name = a.node.Members()[0].Name
	var ctx context.Context
	ctx, a.stop = context.WithCancel(context.Background())
	go func() {
		defer close(a.ended)
		a.err = a.node.Run(ctx)
	}()
	h.agent, h.kept, c.agents = a, false, append(c.agents, a)
	c.told("%s runs at %s, with %d entries on its disk", h.name, h.addr, len(h.onDisk))
	return c.pass(time.Millisecond) // the agent restores its state
}

// terminate takes a host away. Entries that only this host had are no longer owed, unless its disk
// is kept.
func (c *autoscaler) terminate(h *slot, goodbye bool) {
	if h.agent == nil {
		return
	}
	a, p := h.agent, h.pool
	h.onDisk = a.entries()
	if goodbye {
		h.agent, h.previous = nil, a
		a.stop()
	} else {
		c.kill(h)
	}
	p.directory.remove(h.addr)
	if !h.fixed {
		c.freed = append(c.freed, h.addr)
	}
	var others []keySet
	for _, o := range p.slots {
		if o.kept {
			others = append(others, o.onDisk)
		} else if o.agent != nil {
			keys := o.agent.entries()
			maps.Copy(keys, o.agent.elements())
			others = append(others, keys)
		}
	}
	hasData := func(keys keySet) bool { return len(keys.missing(p.settled)) == 0 }
	if h.kept = len(p.settled) > 0 && hasData(h.onDisk) && !slices.ContainsFunc(others, hasData); h.kept {
		others = append(others, h.onDisk)
		c.told("the disk of %s is kept", h.name)
	}
	maps.DeleteFunc(p.owed, func(key string, _ bool) bool {
		return !slices.ContainsFunc(others, func(keys keySet) bool { return keys[key] })
	})
}

// kill cuts the power of a host. What is left of its agent ends by itself.
func (c *autoscaler) kill(h *slot) {
	a := h.agent
	h.agent, h.previous, a.killed = nil, nil, true
	h.disk.Kill()
	c.net.Kill(h.addr.String())
	go func() { _ = a.node.Close() }()
}

// provide makes the premise of the law true: the directory works, and the kept disks, a seed and so
// many hosts run.
func (c *autoscaler) provide(p *pool, hosts int) error {
	p.directory.fail(outageEmpty, 0)
	for _, h := range p.slots {
		running := p.running()
		noSeed := !slices.ContainsFunc(running, func(o *slot) bool { return o.seed })
		if h.kept || h.seed && noSeed || len(running) < hosts {
			if err := c.launch(h, launchNew, launchNew, launchNew); err != nil {
				return err
			}
		}
	}
	return nil
}
