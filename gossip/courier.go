package gossip

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"

	"github.com/mapgossip/mapgossip/gossip/transport"
	"github.com/mapgossip/mapgossip/gossip/wire"
)

// courier carries rumors, anti-entropy and questions between this member and the others. A peer does so
// for each of them; what they share is here.
type courier struct {
	*knowledge

	replica   Replica
	transport *transport.Transport // nil with Config.Transport
	keys      *keyring             // nil without encryption
	current   atomic.Pointer[run]  // see me
	counters  counters

	ctx       context.Context // ends with Close
	cancel    context.CancelFunc
	wg        sync.WaitGroup // of launch
	errands   chan func()    // to runErrands, while that waits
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
	c := &courier{knowledge: k, replica: r, errands: make(chan func()), rounds: rounds{soon: make(chan *peer, 256), filling: make(chan struct{}, 1)}}
	c.writers.New = func() any { return new(wire.BatchWriter) }
	c.decoders.New = func() any { return new(wire.Decoder) }
	c.seq.Store(rand.Uint64() >> 16) // so that no acknowledgement of an earlier run fits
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

// launchSoon is launch for short work that a change waits for. If runErrands is free, it does the work:
// a new goroutine must first grow its stack, which takes as long as the merge of an entry.
func (c *courier) launchSoon(fn func()) {
	select {
	case c.errands <- fn:
	default:
		c.launch(fn)
	}
}

func (c *courier) runErrands() {
	for {
		select {
		case fn := <-c.errands:
			fn()
		case <-c.ctx.Done():
			return
		}
	}
}
