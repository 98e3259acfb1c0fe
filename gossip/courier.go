package gossip

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/gossip/internal/swim"
	"github.com/mapgossip/mapgossip/gossip/transport"
	"github.com/mapgossip/mapgossip/gossip/wire"
)

// courier carries rumors, anti-entropy and questions between this member and the others. A peer does so
// for each of them; what they share is here.
type courier struct {
	*knowledge

	replica   Replica
	under     memberlist.Transport // transport, or Config.Transport
	transport *transport.Transport // nil with Config.Transport
	keys      *swim.Keyring        // nil without encryption
	keyring   *keyring             // nil without encryption
	current   atomic.Pointer[run]  // see me
	counters  counters

	ctx       context.Context // ends with Close
	cancel    context.CancelFunc
	wg        sync.WaitGroup // of launch
	launching sync.Mutex     // held while ctx ends, and while a goroutine starts
	running   atomic.Bool    // from Run to Close, but while the member moves: frames are handled
	leaving   atomic.Bool    // Leave was called

	seq        atomic.Uint64 // of the last batch
	writers    sync.Pool     // of *wire.BatchWriter
	decoders   sync.Pool     // of *wire.Decoder
	inboxBytes atomic.Int64  // that wait, see inbox

	rounds  rounds
	states  waiting[wire.State]  // digests that other members were asked for
	answers waiting[wire.Answer] // to all other asks
}

func newCourier(k *knowledge, r Replica) *courier {
	c := &courier{knowledge: k, replica: r, rounds: rounds{soon: make(chan *peer, 256), slow: make(chan *peer, 256), filling: make(chan struct{}, 1)}}
	c.writers.New = func() any { return new(wire.BatchWriter) }
	c.decoders.New = func() any { return new(wire.Decoder) }
	c.seq.Store(c.random.Uint64() >> 16) // so that no acknowledgement of an earlier run fits
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c
}

// me returns the present run. A caller that uses it twice may see two.
func (c *courier) me() *run { return c.current.Load() }

// launch starts a goroutine that Close waits for; it must end with c.ctx. After Close it starts
// none. It may be called with mu held.
func (c *courier) launch(fn func()) {
	c.launching.Lock()
	defer c.launching.Unlock()
	if c.ctx.Err() == nil {
		c.wg.Go(fn)
	}
}
