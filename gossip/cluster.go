package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/internal/swim"
	"github.com/mapgossip/mapgossip/gossip/transport"
	"github.com/mapgossip/mapgossip/gossip/wire"
	"github.com/mapgossip/mapgossip/internal/random"
)

// Replica is the store as the network sees it. All methods must be safe for
// concurrent use and may block; they should return soon after ctx ends.
type Replica interface {
	// Merge takes entries that a member sent, and returns once they are merged: this
	// slows down a member that sends too fast. The entries, their keys and their
	// values are valid during the call only, also when it returns early because ctx
	// ended; strings may be kept. deleted are the entries that had been deleted before
	// (crdt.ErrDeleted), as tombstones that win over them, with keys of their own: they
	// are sent to the member.
	Merge(ctx context.Context, mapName string, from Sender, entries []crdt.Entry) (deleted []crdt.Entry, err error)
	// Idle reports whether a Merge could begin at once. It does not block.
	Idle() bool
	// Read calls fn with the map's store. fn only reads, keeps nothing of the store,
	// and returns within some milliseconds: merges wait for it.
	Read(ctx context.Context, mapName string, fn func(*crdt.Store)) error
	// Store returns the map's store. Only Spread calls it, so the caller is the store's owner.
	Store(mapName string) *crdt.Store
	// Learn takes over a member's report of its Progress in the map. complete: the
	// store has all entries that the member's had at that moment, or newer ones
	// (crdt.Progress.Learn). If the floor rises, it has risen when Learn returns.
	Learn(ctx context.Context, mapName string, r crdt.Report, complete bool) error
	// Inspect is Read with a function that reports whether the kernel map does not
	// have the entry in a slot yet, or evicted it.
	Inspect(ctx context.Context, mapName string, fn func(s *crdt.Store, lacks func(crdt.Slot) (pending, evicted bool))) error
	// Copy returns what this member has of a key; the caller owns it. It returns an
	// error for a map that is not replicated here, and for a key of the wrong size.
	Copy(ctx context.Context, mapName string, key []byte) (Copy, error)
	// View describes all maps, always in the same order.
	View(ctx context.Context) ([]MapView, error)
}

// Sender is a member as a Replica has to know it.
type Sender struct {
	Node    string
	Joining bool // it has not completed an exchange of the map yet in this run
	// Merging: the receiver has taken over the ID of another cluster, and has yet to get that cluster's
	// entries. No entry counts as deleted before.
	Merging bool
}

// Cluster is this member's side of the network. All methods are safe for concurrent use.
//
// It is three layers, and each uses only what is below it. Cluster itself finds other members, and
// keeps itself among them. A courier carries entries and questions between this member and the others.
// At the bottom is what this member knows.
type Cluster struct {
	*courier

	netLog         *log.Logger // of memberlist and yamux
	started        int64       // wire.Meta.Start
	link           *link
	host           surroundings // nil if the address cannot change
	refusedSenders refusedSenders
	introductions  introductions
	calls          sync.Map // of *call, by the name in the address that it dials

	listPackets chan *memberlist.Packet // from readPackets to memberlist
	readerAway  atomic.Bool             // readPackets merges, and no other goroutine reads

	life    sync.Mutex    // held while a run begins or ends: memberlist must not leave after its end
	fatal   chan error    // ends Run
	hurry   chan struct{} // a token: join again at once
	telling chan struct{} // has a value while the others are told what this member says of the cluster
}

// Open binds the address and prepares the member. It sends nothing before Run, but
// may already answer other members. Errors: those of Config.Validate, ErrAddressInUse.
func Open(cfg Config, r Replica) (*Cluster, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("open cluster: %w", err)
	}
	if cfg.Boot == nil {
		cfg.Boot = func() int64 { return cfg.Now().UnixNano() }
	}
	cfg.rejoin = cmp.Or(cfg.rejoin, rejoinEvery)
	c := &Cluster{
		courier: newCourier(newKnowledge(cfg), r),
		started: cfg.Now().UnixNano(),
		fatal:   make(chan error, 1),
		hurry:   make(chan struct{}, 1),
		telling: make(chan struct{}, 1),

		listPackets: make(chan *memberlist.Packet),
	}
	if len(cfg.Keyring) > 0 {
		var err error
		if c.keys, err = swim.NewKeyring(cfg.Keyring); err != nil {
			return nil, fmt.Errorf("open cluster: keyring: %w", err)
		}
		c.keyring = &keyring{ring: c.keys, keep: cfg.KeepKeyring, kept: cfg.KeepKeyring != nil}
	}
	c.netLog = log.New(&logBridge{cluster: c, log: cfg.Logger, now: time.Now}, "", 0)
	if c.under = cfg.Transport; c.under == nil {
		var err error
		if c.transport, err = transport.Open(cfg.Bind, len(cfg.Keyring) > 0, c.netLog, cfg.Logger, c.random); err != nil {
			return nil, err
		}
		c.under = c.transport
	}
	c.host, _ = c.under.(surroundings)
	if r, ok := c.under.(resolver); ok {
		c.contacts.lookup = r.LookupHost
	}
	c.link = &link{NodeAwareTransport: c.translated()}
	at, err := c.chooseAddress(transport.Choice{})
	if err == nil {
		err = c.begin(at)
	}
	if err != nil {
		c.cancel()
		if c.transport != nil {
			_ = c.transport.Shutdown() // it may be closed already
		}
		return nil, fmt.Errorf("open cluster on %s: %w", cfg.Bind, err)
	}
	return c, nil
}

// newBootID returns a random ID for one run of a member.
func (c *Cluster) newBootID() string {
	return wire.NewBootID(random.Bytes(c.random, 4), c.cfg.Origin)
}

// Run joins, spreads and syncs. It returns nil when ctx ends or Close is called, and
// ErrDuplicateNode if this member finds during start-up that another one has its ID
// and was there first. After Run has returned, this member stays in the cluster until
// Close, so that Leave can hand over. Call it once.
func (c *Cluster) Run(ctx context.Context) error {
	c.findAddress()
	c.mu.Lock()
	if c.closed || !c.begun.CompareAndSwap(false, true) {
		c.mu.Unlock()
		return errors.New("run cluster: it was run or closed before")
	}
	if len(c.contacts.seeds) == 0 {
		close(c.ready)
	}
	c.greetLocked()
	c.launch(c.joinLoop)
	c.launch(c.addressLoop)
	c.launch(c.syncLoop)
	c.launch(c.proofLoop)
	c.launch(c.duplicatesLoop)
	c.launch(c.tellNews)
	c.launch(c.compareNews)
	c.launch(c.tellLoop)
	c.launch(c.introduceToGuests)
	for range exchangeWorkers {
		c.launch(func() { c.exchangeLoop(c.rounds.soon) })
	}
	c.launch(func() { c.exchangeLoop(c.rounds.slow) })
	c.mu.Unlock()

	select {
	case <-ctx.Done():
		return nil
	case <-c.ctx.Done():
		return nil
	case err := <-c.fatal:
		return err
	}
}

// greetLocked begins to handle frames. Members that are known already are asked what they have.
func (c *Cluster) greetLocked() {
	c.running.Store(true)
	wake(c.identityChanged) // it may have, while this run began
	c.fillAloneLocked()
	for _, p := range c.members.peers() {
		p.announcer.wake()
		p.requestExchange()
	}
}

// Close ends everything at once: to the others it looks like a crash, unless
// Leave came before. It waits for all goroutines. Idempotent.
func (c *Cluster) Close() error {
	c.mu.Lock()
	c.closed = true
	c.running.Store(false)
	c.mu.Unlock()
	c.launching.Lock()
	c.cancel()
	c.launching.Unlock()
	c.life.Lock()
	err := c.me().list.Shutdown()
	if c.transport != nil { // after a move that failed, no memberlist has it
		err = errors.Join(err, c.transport.Shutdown())
	}
	c.life.Unlock()
	c.wg.Wait()
	if err != nil {
		return fmt.Errorf("close cluster: %w", err)
	}
	return nil
}
