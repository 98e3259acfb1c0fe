package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
)

// Neighbours are the hosts of another cluster of the same name on the same network. They get
// addresses that the story's members have used, and that some of these still have as seeds.

// neighbourKey is the key that all neighbours have and no host of a story.
const neighbourKey = 999_999

type neighbour struct {
	addr   string
	kernel *fake.Kernel
	node   *node.Node
	stop   context.CancelFunc
	ended  chan error
}

// neighbourhood is where the first of them is, whom the others join.
const neighbourhood = "10.9.0.1:7946"

// settleIn starts a neighbour.
func (c *chaosRun) settleIn(addr string) error {
	transport, err := c.net.Listen(addr)
	if err != nil {
		return err
	}
	n := &neighbour{addr: addr, kernel: fake.NewKernel(nil), ended: make(chan error, 1)}
	config := node.DefaultConfig()
	config.Node = fmt.Sprint("x", len(c.neighbours))
	config.Bind = netip.MustParseAddrPort(addr)
	config.Maps = []node.MapConfig{{Name: "flows", Target: pin}}
	config.Kernel, config.Transport, config.SyncInterval = n.kernel, transport, c.sync
	config.Random = c.random(config.Node, 0)
	config.Logger = c.log.With("on", config.Node)
	m := n.kernel.AddMap(mapwatch.Shape{Target: pin, MaxEntries: c.room, ValueBytes: c.hosts[0].m.Shape().ValueBytes})
	if addr == neighbourhood {
		if err := m.Write(number(neighbourKey), make([]byte, m.Shape().ValueBytes), 0); err != nil {
			return err
		}
	} else {
		config.Join = []string{neighbourhood}
	}
	if n.node, err = node.New(config); err != nil {
		return err
	}
	var ctx context.Context
	ctx, n.stop = context.WithCancel(context.Background())
	go func() { n.ended <- n.node.Run(ctx) }()
	c.neighbours = append(c.neighbours, n)
	return nil
}

// inherit gives the address of a host without an agent to a neighbour.
func (c *chaosRun) inherit(h *chaosHost) error {
	if h.agent != nil {
		return nil
	}
	if len(c.neighbours) == 0 {
		if err := c.settleIn(neighbourhood); err != nil {
			return err
		}
	}
	addr := h.addr
	h.newAddr()
	return c.settleIn(addr)
}

// seedLeadsAway reports whether a neighbour has the address of one of a host's seeds.
func (c *chaosRun) seedLeadsAway(h *chaosHost) bool {
	return slices.ContainsFunc(c.neighbours, func(n *neighbour) bool { return slices.Contains(c.seedsOf(h.index), n.addr) })
}

// apart returns an error if the two clusters have met.
func (c *chaosRun) apart() error {
	c.quiet()
	for i, n := range c.neighbours {
		alive := 0
		for _, m := range n.node.Members() {
			if !strings.HasPrefix(m.Node, "x") {
				return fmt.Errorf("merged: a neighbour knows %s", m.Node)
			}
			if m.State == "alive" {
				alive++
			}
		}
		ctx, cancel := soon()
		entries, has := 0, false
		_ = n.node.Read(ctx, "flows", func(s *crdt.Store) {
			live, _ := s.Len()
			_, has = s.Get(number(neighbourKey))
			entries = live
		})
		cancel()
		if alive != len(c.neighbours) || entries != 1 || !has {
			return fmt.Errorf("neighbours: x%d sees %d of %d, and has %d entries, want 1", i, alive, len(c.neighbours), entries)
		}
	}
	for _, h := range c.hosts {
		if store := h.store(); store != nil {
			if _, has := store.Get(number(neighbourKey)); has {
				return fmt.Errorf("merged: %s has an entry of a neighbour", chaosID(h.index))
			}
		}
	}
	return nil
}

func (c *chaosRun) endNeighbours() {
	for _, n := range c.neighbours {
		n.stop()
	}
	for _, n := range c.neighbours {
		<-n.ended
		n.kernel.Close()
	}
}

// drawNeighbours draws a story after which hosts swap, lose and inherit addresses. Members have
// state directories that keep their state: one without it is new, and joins whoever is at its seeds.
func drawNeighbours(seed uint64) chaosStory {
	story := drawChaosStory(seed)
	d := &chaosDraw{Rand: rand.New(rand.NewPCG(seed, 9)), chaosStory: story}
	d.disks, d.steps = true, nil
	last := time.Duration(0)
	for _, s := range story.steps {
		if s.verb != "badDisk" {
			d.steps = append(d.steps, s)
			last = max(last, s.at)
		}
	}
	at := last + 20*time.Second // all are up, and have written down which cluster they are of
	d.add(at-19*time.Second, "heal")
	for i := range d.members {
		d.add(at-19*time.Second, "resume", i)
		d.add(at-18*time.Second, "start", i)
	}
	for range 2 + d.IntN(4) {
		a := 1 + d.IntN(d.members-1) // one address of the first day stays
		down := d.upTo(30 * time.Second)
		d.add(at, "kill", a)
		if b := 1 + d.IntN(d.members-1); b != a && d.IntN(2) == 0 {
			d.add(at+d.upTo(time.Second), "kill", b)
			d.add(at+time.Second+down, "swap", a, b)
			d.add(at+time.Second+down, "start", b)
		} else {
			d.add(at+time.Second+down, "inherit", a)
		}
		d.add(at+time.Second+down+d.upTo(5*time.Second), "start", a)
		at += 8*time.Second + down + d.upTo(20*time.Second)
		d.add(at, "write", d.member(), d.IntN(d.keys))
	}
	d.sort()
	return d.chaosStory
}

// TestNeighbours tells stories of two clusters on one network.
func TestNeighbours(t *testing.T) {
	t.Parallel()
	first, end := chaosSeeds(t)
	for seed := first; seed < first+(end-first+2)/3; seed++ {
		story := drawNeighbours(seed)
		if _, err := chaosBubble(t, story, false); err != nil {
			t.Fatalf("seed %d: %v\n%s", seed, err, story)
		}
	}
}
