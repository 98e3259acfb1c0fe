package chaos

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// pin is where the map of each host is.
const pin = "/sys/fs/bpf/flows"

// pass lets virtual time pass.
func pass(d time.Duration) {
	time.Sleep(d) // synctest's clock: nobody waits
	synctest.Wait()
}

// number makes an 8-byte key or value.
func number(n int) []byte { return binary.BigEndian.AppendUint64(nil, uint64(n)) }

// chaosHost is one host of a story: a kernel and a clock that stay, and an agent
// that comes and goes.
type chaosHost struct {
	index   int
	kernel  *fake.Kernel
	m       *fake.Map // at the pin path
	clock   chaosClock
	disk    chaosDisk
	booted  time.Time // when the monotonic clock was 0
	fields  bool      // see fieldValue
	flows   *fake.Map // see flows_test.go; nil: the story has none
	reverse *fake.Map
	binding *fake.Map
	nat     *nat             // see nat_test.go; nil: the story has none
	maps    []node.MapConfig // of a twin, in place of all others; see twin_test.go
	carries bool             // a packet of this host's flow has passed
	forgot  bool             // an agent has ended, and what it knew is on no disk
	begun   bool             // an agent has run here
	wrong   bool             // the clock was wrong when the first one started: until the host boots, its times mean something else on others
	addr    string           // of the agent, or of the next one
	runs    int              // agents that were started
	moves   int              // addresses left behind

	agent  *chaosAgent   // nil: none runs
	wanted bool          // an agent is to run
	out    time.Time     // when an agent left, or was removed
	quiet  func()        // waits until nobody runs any more
	losing int           // records of writes that will be lost, at most
	loss   fake.Loss     // how
	stall  time.Duration // how long writes that are preempted stand still, at most

	sights map[string]sight // by key
	blind  map[string]bool  // keys that a program wrote since the last glance, and only a scan may find that
	writes agentWrites      // since the last glance
	audit  audit

	diedStanding bool // see stands

	dropped  time.Time         // The configuration has lacked the map since then. It is zero otherwise.
	mapSince time.Time         // A loader or a reload last gave the agent the map then.
	loaded   map[string]string // loaded has what the loader last wrote under each key.
	observed time.Time         // The store was last seen then.

	held map[string]crdt.Entry   // what the agent's store held when last seen; what the disk has, between agents
	seen crdt.Digest             // of that store, when last seen
	let  map[string]crdt.Version // the newest tombstone of a key that the store let go of
}

// chaosAgent is one run of a Node.
type chaosAgent struct {
	node    *node.Node
	gate    *gate
	net     *simnet.Network
	began   time.Time
	stop    context.CancelFunc
	ended   chan error
	leaving bool                      // asked to; what is written from here on is as if no agent ran
	handing bool                      // and all is well, so that it must hand over what it knew
	left    int64                     // by the wall clock
	had     map[string]crdt.Entry     // its store at that time
	name    string                    // of this run, as members know it
	role    node.Role                 // that it got
	met     map[*chaosAgent]time.Time // other runs, since when this one has known them
}

// chaosClock is a host's wall clock, which may be wrong.
type chaosClock struct {
	mu    sync.Mutex
	skew  time.Duration // at since
	ppm   int
	since time.Time
	most  time.Duration // the largest skew since the beginning
	least time.Duration
}

func (c *chaosClock) skewLocked(now time.Time) time.Duration {
	return c.skew + now.Sub(c.since)*time.Duration(c.ppm)/1e6
}

// now is what the host takes for the time.
func (c *chaosClock) now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	skew := c.skewLocked(now)
	c.most, c.least = max(c.most, skew), min(c.least, skew)
	return now.Add(skew)
}

// drift is by how much the clock goes wrong in a time, at most.
func (c *chaosClock) drift(d time.Duration) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return d * time.Duration(max(c.ppm, -c.ppm)) / 1e6
}

// set steps the clock by so much and makes it run so much too fast.
func (c *chaosClock) set(step time.Duration, ppm int) {
	c.mu.Lock()
	now := time.Now()
	c.skew, c.ppm, c.since = c.skewLocked(now)+step, ppm, now
	c.mu.Unlock()
	c.now()
}

// right puts the clock right.
func (c *chaosClock) right() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.skew, c.ppm, c.since = 0, 0, time.Now()
}

// spread is how wrong the clock was at worst: behind and ahead.
func (c *chaosClock) spread() (behind, ahead time.Duration) {
	c.now()
	c.mu.Lock()
	defer c.mu.Unlock()
	return -c.least, c.most
}

// gate stands between a Node and its host's kernel: a Node that was killed
// writes nothing any more, though its goroutines end a little later.
type gate struct {
	*fake.Kernel
	writes  *agentWrites
	audit   *audit
	rebinds bool // Without it, the agent cannot open a map that replaces its own, and only the next agent can.
	killed  atomic.Bool
	slow    atomic.Int64 // how long an Apply takes
	linger  atomic.Int64 // how old a chunk of a scan is when the agent gets it

	answers atomic.Pointer[[]mapwatch.Op] // the writes to that map of the NAT that are in progress

	standing atomic.Bool  // the owner does, in the middle of a turn
	thawed   atomic.Int64 // Unix ns: when the owner's latest stall ends

	mu      sync.Mutex
	dice    *rand.Rand // nil: nothing freezes
	percent int
	most    time.Duration // that a freeze lasts
	left    int           // calls until the agent falls, and one more; 0: it does not
	die     func()        // kill -9 from within
	buried  chan struct{} // closed when what is left of a fallen agent may end
}

// freeze makes the owner stand still at a share of its calls to the kernel; for
// zero percent it does not.
func (g *gate) freeze(percent int, most time.Duration, seed uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.dice, g.percent, g.most = rand.New(rand.NewPCG(seed, 6)), percent, most
}

// fall kills the agent at one of the owner's next calls to the kernel.
func (g *gate) fall(calls int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.left = calls + 1
}

// frozen reports whether the owner may stand still.
func (g *gate) frozen() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.percent > 0 || g.left > 0 || g.slow.Load() > 0
}

// step is before and after each call of the owner to the kernel.
func (g *gate) step() {
	g.mu.Lock()
	var freeze time.Duration
	if g.dice != nil && g.dice.IntN(100) < g.percent {
		freeze = time.Duration(g.dice.Int64N(int64(g.most)))
	}
	falls := g.left == 1
	if g.left > 0 {
		g.left--
	}
	g.mu.Unlock()
	if freeze > 0 {
		g.thawed.Store(time.Now().Add(freeze).UnixNano())
	}
	g.standing.Store(freeze > 0)
	time.Sleep(freeze)
	g.standing.Store(false)
	if falls {
		g.die()
	}
	if g.killed.Load() {
		<-g.buried // nothing that the owner would do now has happened
	}
}

type gatedMap struct {
	mapwatch.Map
	gate *gate
}

func (g *gate) Open(target string) (mapwatch.Map, error) {
	m, err := g.Kernel.Open(target)
	if err != nil {
		return nil, err
	}
	return &gatedMap{m, g}, nil
}

func (g *gate) Reopen(old mapwatch.Map) (mapwatch.Map, error) {
	if !g.rebinds {
		return nil, errors.New("the story keeps the new map from this agent")
	}
	m, err := g.Kernel.Reopen(old.(*gatedMap).Map)
	if err != nil {
		return nil, err
	}
	return &gatedMap{m, g}, nil
}

func (g *gate) Watch(maps []mapwatch.Map, options mapwatch.Options) (mapwatch.Watch, error) {
	inner := make([]mapwatch.Map, len(maps))
	for i, m := range maps {
		inner[i] = m.(*gatedMap).Map
	}
	return g.Kernel.Watch(inner, options)
}

func (m *gatedMap) Lookup(key []byte) ([]byte, error) {
	m.gate.step()
	defer m.gate.step()
	return m.Map.Lookup(key)
}

func (m *gatedMap) Scan(ctx context.Context, fn func(keys, values []byte, n int) error) error {
	return m.Map.Scan(ctx, func(keys, values []byte, n int) error {
		time.Sleep(time.Duration(m.gate.linger.Load()))
		return fn(keys, values, n)
	})
}

func (m *gatedMap) Apply(ops []mapwatch.Op) {
	if m.Shape().Target == natPin+"answers" {
		m.gate.answers.Store(&ops)
		defer m.gate.answers.Store(nil)
	}
	m.gate.step()
	defer m.gate.step()
	if d := time.Duration(m.gate.slow.Load()); d > 0 {
		time.Sleep(d)
	}
	if m.gate.killed.Load() {
		for i := range ops {
			ops[i].Err = fmt.Errorf("the agent was killed: %w", mapwatch.ErrGone)
		}
		return
	}
	m.Map.Apply(ops)
	m.gate.audit.applied(m, ops)
	if m.Shape().Target == pin {
		m.gate.writes.note(ops)
	}
}

func newChaosHost(index int, s *chaosStory) *chaosHost {
	h := &chaosHost{index: index, held: make(map[string]crdt.Entry), let: make(map[string]crdt.Version),
		sights: make(map[string]sight), blind: make(map[string]bool)}
	h.clock.since, h.fields = time.Now(), s.fields
	h.boot(s, time.Now().Add(-time.Second-time.Duration(index)*17*time.Hour)) // what is older than the first one's boot has no time there
	h.newAddr()
	return h
}

// boot gives the host a new kernel, with empty maps.
func (h *chaosHost) boot(s *chaosStory, at time.Time) {
	h.kernel, h.booted, h.begun = fake.NewKernel(nil), at, false
	h.kernel.LimitCapture(s.capture[h.index], "story")
	h.newMap(s)
	if s.returns {
		h.kernel.AddMap(mapwatch.Shape{Target: sparePin, MaxEntries: 1})
	}
	if s.tracks {
		h.addFlows()
	}
	if s.nat != "" {
		h.addNAT(s)
	}
}

func (h *chaosHost) newMap(s *chaosStory) {
	shape := mapwatch.Shape{Target: pin, MaxEntries: s.room}
	if s.fields {
		shape.ValueBytes = len(h.fieldValue(number(0), 0))
	}
	h.m = h.kernel.AddMap(shape)
	h.losing = 0
}

// chaosFields are those of fieldValue.
const chaosFields = "value[8:16]: time\nvalue[16:20]: local"

// fieldValue is the number of a write and, if the story has fields, the time of it by the
// host's monotonic clock, and a counter of the host's own.
func (h *chaosHost) fieldValue(write []byte, counter uint32) []byte {
	if !h.fields {
		return write
	}
	value := binary.NativeEndian.AppendUint64(bytes.Clone(write), uint64(time.Since(h.booted)))
	return binary.NativeEndian.AppendUint32(value, counter)
}

// writeOf is the number of the write in a value.
func writeOf[V string | []byte](value V) string { return string(value[:8]) }

func (h *chaosHost) newAddr() {
	h.addr = fmt.Sprintf("10.0.%d.%d:7946", h.moves, h.index+1)
	h.moves++
}

func chaosID(index int) string { return fmt.Sprintf("n%d", index) }

// seedsOf returns the seeds of a host: the first address of each other host.
func (s *chaosStory) seedsOf(index int) (seeds []string) {
	for i := range s.members {
		if i != index {
			seeds = append(seeds, fmt.Sprintf("10.0.0.%d:7946", i+1))
		}
	}
	return seeds
}

// start runs an agent.
func (h *chaosHost) start(s *chaosStory, net *simnet.Network, log *slog.Logger) error {
	transport, err := net.Listen(h.addr)
	if err != nil {
		return err
	}
	if !h.begun {
		h.begun, h.wrong = true, time.Until(h.clock.now()).Abs() > time.Second
	}
	a := &chaosAgent{began: time.Now(), met: make(map[*chaosAgent]time.Time), net: net, ended: make(chan error, 1)}
	a.gate = &gate{Kernel: h.kernel, writes: &h.writes, audit: &h.audit, rebinds: s.returns, buried: make(chan struct{}), die: func() { h.strike(a) }}
	c := node.DefaultConfig()
	c.Node = chaosID(h.index)
	if s.zones > 0 {
		c.Zone = fmt.Sprint("zone-", h.index%s.zones)
	}
	c.Bind = netip.MustParseAddrPort(h.addr)
	c.Maps = []node.MapConfig{{Name: "flows", Target: pin}}
	if s.fields {
		c.Maps[0].Fields = chaosFields
	}
	if s.tracks {
		c.Maps = append(c.Maps, flowMap(h.index),
			node.MapConfig{Name: "reverse", Target: reversePin, MapOptions: node.MapOptions{Keeps: "binding=value"}}, node.MapConfig{Name: "binding", Target: bindingPin})
	}
	if s.nat != "" {
		c.Maps = append(c.Maps, natMaps(s, h.index)...)
	}
	if s.returns {
		c.Maps = h.configured()
	}
	if h.maps != nil {
		c.Maps = h.maps
	}
	booted := h.booted
	c.Host = func(bool) (node.HostFacts, error) { return node.HostFacts{Monotonic: time.Since(booted)}, nil }
	c.Kernel, c.Transport, c.Now = a.gate, transport, h.clock.now
	c.SyncInterval, c.ScanInterval = s.sync, s.scan
	c.TombstoneMinAge, c.ForgetAfter = s.minAge, s.forget
	if s.minAge < node.DefaultTombstoneMinAge && !s.lasts {
		nodetest.Forgets(&c)
	}
	c.Random = s.random(c.Node, h.runs)
	h.runs++
	c.Logger = log.With("on", c.Node)
	c.Join = s.seedsOf(h.index)
	if chaosFeatures.disks && s.disks {
		h.disk.use(&c, a)
	}
	if a.node, err = node.New(c); err != nil {
		return err
	}
	a.name = a.node.Members()[0].Name
	ctx, stop := context.WithCancel(context.Background())
	a.stop = stop
	go func() { a.ended <- a.node.Run(ctx) }()
	h.agent, h.seen, h.diedStanding = a, crdt.Digest{}, false
	return nil
}

// strike ends all that an agent does to its host and the others, as kill -9 does.
func (h *chaosHost) strike(a *chaosAgent) {
	if a.gate.killed.Swap(true) {
		return // a goroutine that stalled falls late: disk and address may be the next agent's
	}
	h.disk.kill()
	a.net.Kill(h.addr)
}

// kill ends the agent as kill -9 does; the kernel and its programs go on. What
// is left of the agent ends by itself.
func (h *chaosHost) kill() *chaosAgent {
	h.diedStanding = h.stands()
	a := h.agent
	h.agent = nil
	if !a.gate.killed.Load() {
		h.strike(a)
	}
	if ops := a.gate.answers.Load(); ops != nil {
		h.nat.interrupted(*ops)
	}
	if !a.leaving { // else it holds a mutex while it waits, and whoever waits for that stops virtual time
		go func() { _ = a.node.Close() }() // unlike stop, without a goodbye
	}
	return a
}

// entries are what the agent's store holds, once all that can happen at this
// moment has: nobody else runs then. nil while the agent starts, and while its owner
// stands still or once it fell: what it has merged may not be on its disk.
func (h *chaosHost) store() *crdt.Store {
	store, _ := h.storeAndStatus()
	return store
}

// storeAndStatus also returns the status that store has to query, which is costly.
func (h *chaosHost) storeAndStatus() (store *crdt.Store, status node.MapStatus) {
	h.quiet()
	if h.agent == nil || !h.dropped.IsZero() || h.agent.gate.killed.Load() || h.agent.gate.standing.Load() {
		return nil, status
	}
	if status = h.agent.status(); !status.Bound {
		return nil, status
	}
	ctx, cancel := soon()
	defer cancel()
	_ = h.agent.node.Read(ctx, "flows", func(s *crdt.Store) { store = s })
	return store, status
}

// soon ends when no goroutine has anything to do at this moment.
func soon() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), 1)
}

// status is what the agent says of its map; zero if its owner does not answer at once.
func (a *chaosAgent) status() node.MapStatus {
	ctx, cancel := soon()
	defer cancel()
	if maps, err := a.node.Maps(ctx); err == nil {
		if i := slices.IndexFunc(maps, func(m node.MapStatus) bool { return m.Name != "spare" }); i >= 0 {
			return maps[i]
		}
	}
	return node.MapStatus{}
}

// captures reports whether the hooks of an agent tell of each write to the map.
func (h *chaosHost) captures() bool {
	if h.agent == nil || h.agent.leaving || !h.dropped.IsZero() || h.agent.gate.killed.Load() {
		return false
	}
	s := h.agent.status()
	return s.Capture == string(mapwatch.ModeFexit) && s.ID == h.m.Shape().ID
}
