// Every step that a story can have is here, one switch with what it does, so that a
// transcript can be read beside it.

package chaos

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/simnet"
)

const (
	chaosGlance  = time.Second          // stores are looked at so often
	chaosSlack   = 5 * time.Millisecond // between a write and what its hook's time becomes
	chaosSettles = 2 * time.Second      // after the last record, until a key is settled on a host that stands still now and then
	chaosHeal    = 100 * time.Second    // for all to be equal once all is well
	chaosRevive  = time.Second          // after which an agent that gave up is started again
	chaosTold    = 2 * time.Second      // until an agent says that it is in doubt what its kernel has
	chaosFreeze  = 30 * time.Second     // for how long hook and owner may stand still, together
)

// chaosRun is a story while it is told.
type chaosRun struct {
	chaosStory
	harm       firstHarm
	net        *simnet.Network
	hosts      []*chaosHost
	history    *chaosHistory
	promises   map[string]promise // by key, see returns_test.go
	log        *slog.Logger
	begin      time.Time
	link       simnet.Link // at this moment
	whole      bool        // the network is, at this moment
	stalled    int
	broken     time.Time         // since when the network is not whole, or a member stalled; zero: all is well
	trouble    time.Duration     // how long it was not, in all
	late       []crdt.Version    // that members made while they were leaving
	aways      []time.Time       // when members were cut off or killed
	guest      *simnet.Transport // a stranger
	neighbours []*neighbour
	graves     []*chaosAgent // killed, ending by themselves
	crashed    []*fake.Kernel
	healing    bool
	packetAt   time.Time          // when packets last passed, see flows_test.go
	idle       bool               // no more do
	traffic    map[int]*chaosHost // where the packets of each connection of the NATs come; nil: they have ended
	active     *chaosHost         // to which the packets of all NATs come, if the others are on standby
	told       func(format string, args ...any)
	took       time.Duration // from the healing until all were equal
}

// tellChaos tells a story, in a bubble of its own, and returns the first rule
// that it broke. The error begins with the rule's name.
func tellChaos(s chaosStory, log *slog.Logger, told func(string, ...any)) (took time.Duration, err error) {
	if s.pool.kind != "" {
		return tellAutoscaler(s, log, told)
	}
	if s.twin.kind != "" {
		return 0, tellTwin(s, log, told)
	}
	c := &chaosRun{chaosStory: s, net: simnet.New(s.seed, s.link), history: newChaosHistory(), log: log, link: s.link, whole: true, told: told,
		traffic: make(map[int]*chaosHost), promises: make(map[string]promise)}
	for i := range s.members {
		h := newChaosHost(i, &c.chaosStory)
		h.quiet = c.quiet
		c.hosts = append(c.hosts, h)
	}
	c.active = c.hosts[0]
	defer c.end()
	if err = c.run(); err == nil {
		err = c.harm.err
	}
	return c.took, err
}

func (c *chaosRun) end() {
	for _, h := range c.hosts {
		if h.agent != nil {
			c.graves = append(c.graves, h.kill())
		}
	}
	for _, a := range c.graves {
		a.gate.slow.Store(0)
		a.gate.freeze(0, 0, 0)
		close(a.gate.buried)
		<-a.ended
		a.stop()
	}
	for _, h := range c.hosts {
		h.kernel.Close()
	}
	for _, k := range c.crashed {
		k.Close()
	}
	c.endNeighbours()
	if c.guest != nil {
		c.guest.Shutdown()
	}
	pass(time.Minute) // memberlist's probes outlive its Shutdown
}

// chaosEvent is a step, or a part of one.
type chaosEvent struct {
	at   time.Duration
	step chaosStep
	do   func() error
}

func (c *chaosRun) run() error {
	for _, h := range c.hosts {
		if !slices.Contains(c.absent, h.index) {
			if err := c.start(h); err != nil {
				return err
			}
		}
	}
	c.begin = time.Now()
	if err := c.pass(3 * time.Second); err != nil {
		return err
	}
	c.begin = time.Now()
	var events []chaosEvent
	for _, s := range c.steps {
		if s.verb == "burst" {
			events = append(events, c.burst(s)...)
		} else {
			events = append(events, chaosEvent{s.at, s, func() error { return c.do(s) }})
		}
	}
	slices.SortStableFunc(events, func(a, b chaosEvent) int { return int(a.at - b.at) })
	for _, e := range events {
		if err := c.pass(e.at - time.Since(c.begin)); err != nil {
			return err
		}
		if e.step.verb != "" {
			c.told("%v %s", time.Since(c.begin), e.step)
		}
		if err := e.do(); err != nil {
			return fmt.Errorf("%w (in %s)", err, e.step)
		}
		if e.step.verb != "" {
			if err := c.glance(); err != nil {
				return err
			}
		}
	}
	return c.finish()
}

// pass lets time pass, and looks at the stores meanwhile.
func (c *chaosRun) pass(d time.Duration) error {
	for end := time.Now().Add(d); ; {
		left := min(time.Until(end), chaosGlance)
		if left <= 0 {
			return nil
		}
		c.release()
		pass(left)
		if err := c.packets(); err != nil {
			if err := c.harm.holdBack(fmt.Errorf("%w (%v after the beginning)", err, time.Since(c.begin))); err != nil {
				return err
			}
			c.endPackets() // Further packets would only show the same harm again.
		}
		if err := c.glance(); err != nil {
			return err
		}
	}
}

// quiet waits until nobody runs any more: then the owners' stores may be read.
func (c *chaosRun) quiet() {
	c.release()
	synctest.Wait()
}

// release tells the race detector that what was read of the owners' memory was
// read before they go on: each owner asks its kernel for the time first.
func (c *chaosRun) release() {
	for _, h := range c.hosts {
		h.kernel.Now()
	}
}

// glance buries agents that ended and looks at all stores.
func (c *chaosRun) glance() error {
	c.quiet()
	for _, h := range c.hosts {
		if err := c.reap(h); err != nil {
			return err
		}
		c.meet(h)
		if err := c.observe(h); err != nil {
			return fmt.Errorf("%w (seen on %s %v after the beginning)", err, chaosID(h.index), time.Since(c.begin))
		}
	}
	if err := c.honest(); err != nil {
		return fmt.Errorf("%w (%v after the beginning)", err, time.Since(c.begin))
	}
	return nil
}

// meet takes note of which agents a host's agent takes for alive.
func (c *chaosRun) meet(h *chaosHost) {
	unmet := func(other *chaosHost) bool {
		return other.agent != nil && other.dropped.IsZero() && h.agent.met[other.agent].IsZero()
	}
	if h.agent == nil || !slices.ContainsFunc(c.hosts, unmet) || h.store() == nil {
		return
	}
	alive := make(map[string]bool)
	for _, m := range h.agent.node.Members() {
		alive[m.Name] = m.State == gossip.StateAlive
	}
	for _, other := range c.hosts {
		if unmet(other) && alive[other.agent.name] {
			h.agent.met[other.agent] = time.Now()
		}
	}
}

// horizon is the latest time that any host's clock had.
func (c *chaosRun) horizon() int64 {
	worst := time.Duration(0)
	for _, h := range c.hosts {
		_, ahead := h.clock.spread()
		worst = max(worst, ahead)
	}
	return time.Now().Add(worst + chaosSlack).UnixNano()
}

func (c *chaosRun) start(h *chaosHost) error {
	h.wanted = true
	if h.agent != nil {
		return nil
	}
	if h.disk.spoilt {
		c.history.behind[chaosID(h.index)] = h.clock.now().UnixNano()
	}
	if err := h.start(&c.chaosStory, c.net, c.log); err != nil {
		return fmt.Errorf("start: %s: %w", chaosID(h.index), err)
	}
	c.told("run %d of %s is %s", h.runs, chaosID(h.index), h.agent.name)
	return h.checkRestored()
}

// reap takes note of an agent that ended.
func (c *chaosRun) reap(h *chaosHost) error {
	if h.agent == nil {
		if h.wanted {
			return c.start(h)
		}
		return nil
	}
	if h.agent.gate.killed.Load() { // it fell, and what its store has may not be on the disk
		return c.kill(h)
	}
	select {
	case err := <-h.agent.ended:
		a := h.agent
		if errors.Is(err, node.ErrStuck) && c.hasOnly("badDisk", "kill", "leave", "start", "burst", "write", "delete", "poke") {
			a.ended <- nil
			return fmt.Errorf("waits for the disk: %s: %w", chaosID(h.index), err)
		}
		if errors.Is(err, node.ErrStuck) { // the program around the Node ends then
			a.ended <- nil
			return c.kill(h)
		}
		if err != nil && !errors.Is(err, gossip.ErrDuplicateNode) {
			return fmt.Errorf("ended: %s: %w", chaosID(h.index), err)
		}
		if err := errors.Join(c.observe(h), h.checkStopped()); err != nil {
			a.ended <- nil
			return err
		}
		h.agent = nil
		a.gate.killed.Store(true) // its process has ended
		h.disk.kill()
		a.ended <- nil
		c.graves = append(c.graves, a)
		return c.bury(h, a)
	default:
		return nil
	}
}

// kill ends a host's agent as kill -9 does.
func (c *chaosRun) kill(h *chaosHost) error {
	if !h.agent.gate.killed.Load() {
		if err := c.observe(h); err != nil {
			return err
		}
	}
	a := h.kill()
	a.handing, c.aways = false, append(c.aways, time.Now())
	c.graves = append(c.graves, a)
	return c.bury(h, a)
}

// bury says that a host's agent has ended, and what only it knew is lost,
// unless it is on a disk.
func (c *chaosRun) bury(h *chaosHost, a *chaosAgent) error {
	c.history.unwatched(h.index)
	if c.disks && h.disk.keeps() {
		return nil
	}
	return c.loseStore(h, a)
}

// loseStore says that a host's next store begins empty. a is the agent that had the last one.
func (c *chaosRun) loseStore(h *chaosHost, a *chaosAgent) error {
	held := h.held
	h.forgot = true
	h.held, h.let = make(map[string]crdt.Entry), make(map[string]crdt.Version)
	c.history.sunk(c.floor(), c.newest)
	for key, e := range held {
		rest := c.newest(key)
		if rest != nil && rest.Compare(e) >= 0 {
			continue
		}
		if was := c.history.key(key).collected; was != nil && e.Version.Compare(*was) <= 0 {
			continue // the others let go of it before
		}
		if a.handing && e.Version.Time.Wall < a.left && (e.Version.Time.Wall > 0 || a.had[key].Version == e.Version) { // a found version does not say when it was made
			return fmt.Errorf("not handed over: key %x, version %v of %s, by %s", key, e.Version.Time, e.Version.Member, chaosID(h.index))
		}
		c.history.lost(key, rest)
	}
	return nil
}

// floor is the highest that any agent knows.
func (c *chaosRun) floor() (floor int64) {
	for _, h := range c.hosts {
		if store := h.store(); store != nil {
			floor = max(floor, store.Progress().Floor())
		}
	}
	return floor
}

// calm reports whether an agent that leaves now must get rid of what it knows.
func (c *chaosRun) calm(leaving *chaosHost) bool {
	if !c.whole || c.stalled > 0 || c.link.Loss > 0.05 || c.link.Hold > 0 {
		return false
	}
	others := 0
	for _, h := range c.hosts {
		if behind, ahead := h.clock.spread(); behind+ahead > time.Second {
			return false
		}
		switch {
		case h == leaving || h.agent == nil:
		case h.agent.leaving || h.agent.gate.frozen() || h.store() == nil:
			return false
		default:
			others++
			for _, m := range h.agent.node.Members() {
				if m.Node == chaosID(leaving.index) && m.State != gossip.StateAlive {
					return false
				}
			}
		}
	}
	return others > 0 && leaving.store() != nil && !leaving.agent.gate.frozen() && len(leaving.agent.node.Members()) == others+1
}

// do takes one step.
func (c *chaosRun) do(s chaosStep) error {
	arg := func(i int) int { return s.args[i] }
	var h *chaosHost
	if names := chaosVerbs[s.verb]; len(names) > 0 && names[0] == "member" {
		h = c.hosts[arg(0)]
	}
	ms := func(i int) time.Duration { return time.Duration(arg(i)) * time.Millisecond }
	switch s.verb {
	case "write", "delete", "poke":
		return c.program(h, s.verb, arg(1))
	case "fill":
		for i := range arg(1) {
			if err := c.program(h, "write", c.filler(h, i)); err != nil {
				return err
			}
		}
		return nil
	case "route":
		return c.route(arg(0), c.hosts[arg(1)])
	case "hangUp":
		c.hangUp(arg(0))
		return nil
	}
	defer c.watchNetwork()
	for _, h := range c.hosts { // the calm is over
		if h.agent != nil {
			h.agent.handing = false
		}
	}
	if slices.Contains([]string{"kill", "crash", "leave", "replace", "load", "drop"}, s.verb) {
		c.excuse(h)
	}
	switch s.verb {
	case "load":
		return c.load(h, arg(1), arg(2), arg(3), rand.New(rand.NewPCG(uint64(arg(4)), 7)))
	case "drop":
		return c.drop(h)
	case "restore":
		return c.restore(h)
	case "link":
		share := func(i int) float64 { return float64(arg(i)) / 100 }
		c.link = simnet.Link{Loss: share(0), Duplicate: share(1), Reorder: share(2), Hold: ms(3), Delay: ms(4), Jitter: ms(5)}
		c.net.SetLink(c.link)
	case "cut":
		c.net.Cut(c.hosts[arg(0)].addr, c.hosts[arg(1)].addr)
		c.whole = false
	case "part":
		var sides [2][]string
		for i, h := range c.hosts {
			sides[arg(0)>>i&1] = append(sides[arg(0)>>i&1], h.addr)
		}
		c.net.Partition(sides[:]...)
		c.whole = false
	case "heal":
		c.net.Heal()
		c.whole = true
	case "stall":
		c.net.Stall(h.addr)
		c.stalled++
	case "resume":
		c.net.Resume(h.addr)
		c.stalled = max(0, c.stalled-1)
	case "remove":
		if by := c.hosts[arg(1)]; by.agent != nil {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			h.out = time.Now()
			_ = by.agent.node.Remove(ctx, chaosID(h.index)) // which may be alive to it
		}
	case "poison":
		c.poison(h, arg(1), arg(2))
	case "alien":
		c.alien(h, c.hosts[arg(1)], arg(2), arg(3))
	case "kill":
		h.wanted = false
		if h.agent != nil {
			return c.kill(h)
		}
	case "crash":
		return c.crash(h)
	case "takeOver":
		return c.takeOver(h)
	case "leave":
		h.wanted = false
		if h.agent != nil && !h.agent.leaving {
			h.agent.handing = c.calm(h)
			h.out = time.Now()
			if err := c.observe(h); err != nil {
				return err
			}
			h.agent.leaving, h.agent.left, h.agent.had = true, h.clock.now().UnixNano(), maps.Clone(h.held)
			h.agent.stop()
		}
	case "start":
		return c.start(h)
	case "move":
		if h.agent == nil {
			h.newAddr()
		}
		return c.start(h)
	case "swap":
		if by := c.hosts[arg(1)]; h.agent == nil && by.agent == nil {
			h.addr, by.addr = by.addr, h.addr
		}
	case "inherit":
		return c.inherit(h)
	case "clock":
		c.history.moved |= 1 << h.index
		h.clock.set(ms(1), 0)
		if ms(1) < 0 {
			c.history.stepped(h.index, -ms(1))
		}
	case "drift":
		c.history.moved |= 1 << h.index
		h.clock.set(0, arg(1))
		c.history.stepped(h.index, h.clock.drift(chaosFreeze)) // records of before are converted with it
	case "badDisk":
		return c.setDisk(h, arg(1))
	case "lose":
		h.losing, h.loss = max(h.losing, arg(1)), fake.Loss(arg(2))
		h.m.Lose(arg(1), fake.Loss(arg(2)))
	case "reverse":
		h.m.Reverse(arg(1))
	case "misread":
		h.m.Misread(arg(1))
	case "refuse":
		h.m.FailApply(arg(1), []error{mapwatch.ErrBusy, mapwatch.ErrFull}[arg(2)])
	case "slow":
		if h.agent != nil {
			h.agent.gate.slow.Store(int64(ms(1)))
		}
	case "linger":
		if h.agent != nil {
			h.agent.gate.linger.Store(int64(ms(1)))
		}
	case "preempt":
		h.m.Stall(arg(1), ms(2))
		h.stall = max(h.stall, ms(2)) // a write of an earlier step may still stand
	case "freeze":
		if h.agent != nil {
			h.agent.gate.freeze(arg(1), max(1, ms(2)), uint64(arg(3)))
		}
	case "fall":
		if h.agent != nil {
			h.agent.gate.fall(arg(1))
		}
	case "replace":
		c.history.unwatched(h.index)
		h.newMap(&c.chaosStory)
	default:
		return fmt.Errorf("no such step: %s", s.verb)
	}
	return nil
}

// watchNetwork measures how long the network is not whole.
func (c *chaosRun) watchNetwork() {
	switch well := c.whole && c.stalled == 0 && c.link.Loss < 0.5; {
	case !well && c.broken.IsZero():
		c.broken, c.aways = time.Now(), append(c.aways, time.Now())
	case well && !c.broken.IsZero():
		c.trouble += time.Since(c.broken)
		c.broken = time.Time{}
	}
}

// filler is a key that only one host's program uses.
func (c *chaosRun) filler(h *chaosHost, i int) int { return 1000*(h.index+1) + i }

// program does what a program of a host does to one key, as far as the map lets
// it, and writes it into the history.
func (c *chaosRun) program(h *chaosHost, verb string, key int) error {
	store := h.store()
	k := number(key)
	held, there := h.m.Get(k)
	w := chaosWrite{host: h.index, key: string(k), deleted: verb == "delete", at: time.Now(), least: 0}
	w.hooked = verb != "poke" && h.captures() && h.losing == 0
	w.counts = w.hooked
	if w.counts {
		w.least = c.earliest(h).Add(-chaosSlack).UnixNano()
	}
	e, known := c.lookup(store, k)
	if known && w.hooked {
		if there != e.Deleted && (e.Deleted || writeOf(e.Value) == writeOf(held)) {
			w.before = &e.Version
		}
		if w.deleted && e.Deleted { // it deletes what is about to be deleted: the same, by another name
			w.counts, w.hooked = false, false
		}
	}
	cpu := uint32(len(c.history.writes) % 3)
	var err error
	if there && h.fields { // a packet: a change that no other host needs to know
		packet := bytes.Clone(held)
		packet[16]++
		if err := h.m.Poke(k, packet); err != nil {
			return fmt.Errorf("program: count a packet of %d: %w", key, err)
		}
	}
	switch value := h.fieldValue(c.history.next(), uint32(cpu)); {
	case verb == "write":
		err = h.m.Write(k, value, cpu)
	case !there:
		return nil
	case verb == "poke":
		err = h.m.Poke(k, value)
	default:
		err = h.m.Remove(k, cpu)
	}
	if errors.Is(err, mapwatch.ErrFull) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("program: %s %d: %w", verb, key, err)
	}
	if verb == "poke" || c.capture[h.index] == mapwatch.ModeScan || h.losing > 0 && h.loss == fake.Silent || h.m.Stalled() {
		h.blind[string(k)] = true
	}
	if verb != "poke" && h.losing > 0 && h.captures() {
		h.losing--
	}
	if h.m.Stalled() {
		settles := chaosSettles
		if c.has("freeze", "slow", "fall") {
			settles = chaosFreeze
		}
		w.crossed = time.Now().Add(h.stall + settles)
	}
	c.history.add(w)
	c.promiseLast(h, e, known)
	return nil
}

// earliest is the least time that a host may stamp a write of this moment with:
// that of its own clock; where any was wrong, and members correct each other by
// what they last heard through the network, that of the slowest there was.
func (c *chaosRun) earliest(h *chaosHost) time.Time {
	// A record's time is converted when it is processed, which can be later.
	least, wrong := h.clock.now().Add(-h.clock.drift(chaosFreeze)), time.Duration(0)
	for _, other := range c.hosts {
		behind, ahead := other.clock.spread()
		wrong = max(wrong, behind, ahead)
	}
	if chaosFeatures.timekeeper && wrong > time.Second {
		return least.Add(-2*wrong - node.DefaultMaxClockSkew)
	}
	return least
}

func (c *chaosRun) lookup(store *crdt.Store, key []byte) (crdt.Entry, bool) {
	if store == nil {
		return crdt.Entry{}, false
	}
	return store.Get(key)
}

// burst is many operations of a program.
func (c *chaosRun) burst(s chaosStep) (events []chaosEvent) {
	h, ops, every, first, keys := c.hosts[s.args[0]], s.args[1], time.Duration(s.args[2])*time.Millisecond, s.args[3], s.args[4]
	dice := rand.New(rand.NewPCG(uint64(s.args[5]), 5))
	for i := range ops {
		verb := []string{"write", "write", "write", "write", "write", "delete", "delete", "poke"}[dice.IntN(8)]
		key := first + dice.IntN(keys)
		e := chaosEvent{at: s.at + time.Duration(i)*every, do: func() error { return c.program(h, verb, key) }}
		if i == 0 {
			e.step = s
		}
		events = append(events, e)
	}
	return events
}
