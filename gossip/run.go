package gossip

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/gossip/internal/transport"
	"github.com/mapgossip/mapgossip/internal/wire"
)

// run is this member under one name at one address. In memberlist a name keeps its address, so a
// member that moves begins a new run, under a new boot ID and with a new memberlist. To the others
// it looks like a restart. Entries, maps, keys and contacts
// outlive a run. Peers end with it, and with them what is in flight: anti-entropy with the new
// peers brings what that would have brought.
//
// Cluster.changing is held while one run takes the place of another one.
type run struct {
	wire.Meta
	name  string                 // in memberlist
	list  *memberlist.Memberlist // this and began are set before the run is that of Cluster
	began time.Time              // when memberlist's timers began
}

// maxFormer is how many names of earlier runs a member remembers. Others forget them within
// minutes.
const maxFormer = 64

// link is the transport that all runs use, one after the other.
type link struct {
	memberlist.NodeAwareTransport
	kept atomic.Bool // the end of a run does not shut it down
}

func (l *link) Shutdown() error {
	if l.kept.Load() {
		return nil
	}
	return l.NodeAwareTransport.Shutdown()
}

// beginFirst begins the first run, at the best address that is known before any seed is resolved.
func (c *Cluster) beginFirst() error {
	at, err := c.address.chooseAddress(transport.Choice{})
	if err != nil {
		return err
	}
	c.address.choice = at
	waits := at.Basis == transport.Nowhere && c.cfg.interfaceName() != ""
	if err := c.address.confine(waits); err != nil {
		return err
	}
	c.address.noteOutage(waits, nil)
	return c.begin(at)
}

// begin begins a run.
func (c *Cluster) begin(at transport.Choice) error {
	r := &run{Meta: wire.Meta{Protocol: wire.Protocol, Node: c.cfg.Node, BootID: c.newBootID(),
		Start: c.started, Version: c.cfg.Version, Zone: c.cfg.Zone}}
	r.name = r.Name()
	c.mu.Lock()
	c.members.self, c.address.choice = r.name, at
	c.mu.Unlock()
	var err error
	if r.list, err = memberlist.Create(c.listConfig(r, at.Addr)); err != nil {
		return err
	}
	r.began = time.Now()
	c.net.current.Store(r)
	return nil
}

// move ends the present run, and begins one at another address.
func (c *Cluster) move(to transport.Choice) {
	c.changing.Lock()
	defer c.changing.Unlock()
	if c.life.ctx.Err() != nil || c.life.leaving.Load() {
		return
	}
	c.mu.Lock()
	from, there := c.members.ownAddr(), c.address.choice.Addr == to.Addr
	ran := !there && c.life.running.Swap(false) // frames of the new run wait until it has begun
	c.mu.Unlock()
	if there { // two callers of Address, before Run
		return
	}
	if c.net.transport != nil {
		c.net.transport.Redial()
	}
	old := c.net.me()
	if ran {
		_ = old.list.Leave(listTimeout) // the others find out by themselves if they do not hear it
	}
	c.link.kept.Store(true)
	err := old.list.Shutdown()
	c.link.kept.Store(false)
	c.endPeers()
	if err == nil {
		err = c.begin(to)
	}
	if err != nil {
		c.life.fail(fmt.Errorf("move to %s: %w", to.Addr, err))
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	own := c.members.ownAddr()
	c.mu.logLater(c.log.Info, "address changed; other members dial the new one from now on", "addr", own, "addr_from", to.Why, "before", from)
	if ran && !c.life.closed {
		c.greetLocked()
		wake(c.contacts.hurry)
	}
}

// endPeers ends what serves other members, and has joinLoop look for them. From now on, what the
// present run hears does not count.
func (c *Cluster) endPeers() {
	now := c.cfg.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	own := c.members.ownAddr()
	c.members.former = append(c.members.former, c.members.self)
	c.members.former = c.members.former[max(0, len(c.members.former)-maxFormer):]
	c.members.self = ""
	for name, r := range c.members.byName {
		if r.self {
			delete(c.members.byName, name)
		}
		if r.peer == nil {
			continue
		}
		c.address.movedFrom = own // before the next run can meet a member
		r.peer.end()
		r.peer, r.state, r.since = nil, StateDead, now
		c.contacts.lose(r)
	}
	c.readiness.reviewLocked()
}
