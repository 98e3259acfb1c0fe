package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// In these stories, each host runs a twin (twin_program_test.go) with its cleanup, and the uptimes
// differ by hundreds of hours. One host at a time gets all packets, at first member 0. The agents
// have the configuration that the real advisor proposes for the twin, with the mistakes of the
// story (twin_config_test.go). The stories hold the laws of docs/guarantees.md:
//
// No interference. Until the packets move, the agent of member 0 changes no connection on its host
// (twin_audit_test.go).
//
// Moves. The host with the packets keeps every connection with the same translation, and begins
// every new one. The oracle is the same twin, with the same packets, on a single host that has no
// agent (twin_move_test.go).
//
// Ends. With the unchanged configuration, no host has an element or an entry of a connection twice
// the twin's timeout after the last packet, also if the owner has gone.
//
// Outside the premises of these laws (premises_test.go), harmed stories are counted. The stores
// must converge in every story.

// twinStory is what only these stories have.
type twinStory struct {
	kind   string // of twin; empty: the story has none
	oldest int    // the member with the longest uptime; each next one has 400 hours less
	ending string // what happens to the active host when the traffic ends
}

const (
	ownerStays   = "stays"
	ownerDies    = "dies"
	ownerLeaves  = "leaves"  // its agent does
	ownerRemoved = "removed" // it dies, and an operator removes its member as soon as that is possible
)

// TestTwins holds the laws above in the stories within their premises. It takes the same variables
// as TestChaos.
func TestTwins(t *testing.T) {
	tellSeedsIf(t, drawTwin, func(s chaosStory) bool { return s.withinPremises() })
}

// TestTwinsBestEffort runs the stories that TestTwins leaves out.
func TestTwinsBestEffort(t *testing.T) {
	tellSeedsIf(t, drawTwin, func(s chaosStory) bool { return !s.withinPremises() })
}

// TestTwinsNeedOwnersDeletes shows that the first law can fail: with a missed time field and
// deletes: all, the other host's cleanup ends connections on the active host.
func TestTwinsNeedOwnersDeletes(t *testing.T) {
	for _, kind := range []string{twinNAT, twinFirewall, twinBalancer} {
		story := loadChaosStory(t, "twin-without-fields.txt")
		story.twin.kind = kind
		story.add(0, "falsify", int(deletesAll), 0)
		story.sort()
		if _, err := chaosBubble(t, story, false); err == nil || ruleOf(err) != "interference" {
			t.Errorf("%s with deletes: all: %v, want interference", kind, err)
		}
		story.add(0, "stray", 1, 1000) // Outside the premises, only the packets show the harm.
		story.sort()
		if _, err := chaosBubble(t, story, false); err == nil || ruleOf(err) != "connection harmed" {
			t.Errorf("%s with deletes: all: %v, want a harmed connection", kind, err)
		}
	}
}

// twinRun is a story of a twin while it is told.
type twinRun struct {
	chaosStory
	net     *simnet.Network
	log     *slog.Logger
	told    func(format string, args ...any)
	begin   time.Time
	ticks   int // seconds in which the twins have run
	hosts   []*chaosHost
	twins   []*twin // by host; nil: the host has died
	oracle  *twin
	active  *chaosHost // the host that gets the packets
	handing bool       // a handover has begun, and the address has not moved
	clients map[int]*twinClient
	graves  []*chaosAgent
	audited bool // The law of no interference applies.
	lull    bool // Only busy clients send, see move.
	harm    firstHarm
}

// twinClient is the client of one connection.
type twinClient struct {
	every, next int    // in ticks: the time between two packets, and the next one
	translation string // that the active host gave the last packet
	open        bool   // A packet has passed since the connection was last closed.
}

// tellTwin is tellChaos for a story of a twin.
func tellTwin(s chaosStory, log *slog.Logger, told func(string, ...any)) error {
	config, err := suggestFor(s.twin.kind, s.standby)
	if err != nil {
		return fmt.Errorf("suggest: %w", err)
	}
	r := &twinRun{chaosStory: s, net: simnet.New(s.seed, s.link), log: log, told: told, begin: time.Now(), clients: make(map[int]*twinClient)}
	defer r.end()
	for i := range s.members {
		h, program := r.boot(i)
		r.hosts, r.twins = append(r.hosts, h), append(r.twins, program)
	}
	_, r.oracle = r.boot(0)
	r.active, r.audited = r.hosts[0], s.withinPremises()
	if len(config) != len(r.oracle.tables) {
		return fmt.Errorf("suggest: it shares %d of %d tables:%s", len(config), len(r.oracle.tables), describeMaps(config))
	}
	for _, step := range s.steps {
		if step.verb == "falsify" {
			config = falsify(config, r.oracle, mistake(step.args[0]), rand.New(rand.NewPCG(uint64(step.args[1]), 45)))
		}
	}
	for _, h := range r.hosts {
		h.maps = config
	}
	told("the configuration:%s", describeMaps(config))
	if err = r.verdict(r.run()); err == nil {
		err = r.verdict(r.converge())
	}
	if err = cmp.Or(err, r.harm.err); err != nil {
		return fmt.Errorf("%w%s", err, describeMaps(config))
	}
	return nil
}

// verdict adds the time to an error. It returns nil for harm, so that the story goes on.
func (r *twinRun) verdict(err error) error {
	if err == nil {
		return nil
	}
	r.told("%v %v", time.Since(r.begin), err)
	return r.harm.holdBack(fmt.Errorf("%w (%v after the beginning)", err, time.Since(r.begin)))
}

// boot returns a host on which the twin runs.
func (r *twinRun) boot(index int) (*chaosHost, *twin) {
	uptime := time.Hour + 400*time.Hour*time.Duration(r.members-1-(index+r.members-r.twin.oldest)%r.members) + time.Duration(index)*313*time.Millisecond
	h := &chaosHost{index: index}
	h.clock.since, h.audit.log = time.Now(), r.log.With("on", chaosID(index))
	h.boot(&r.chaosStory, time.Now().Add(-uptime))
	h.newAddr()
	program, _ := loadTwin(r.twin.kind, h.kernel, h.booted) // suggestFor has loaded this kind
	return h, program
}

func (r *twinRun) end() {
	for _, h := range r.hosts {
		r.kill(h)
	}
	for _, a := range r.graves {
		close(a.gate.buried)
		<-a.ended
		a.stop()
	}
	for _, h := range r.hosts {
		h.kernel.Close()
	}
	r.oracle.kernel.Close()
	pass(time.Minute) // memberlist's probes outlive its Shutdown
}

func (r *twinRun) run() error {
	for _, step := range r.steps {
		if err := r.pass(step.at - time.Since(r.begin)); err != nil {
			return err
		}
		r.told("%v %s", time.Since(r.begin), step)
		if err := r.do(step); err != nil {
			return err
		}
	}
	r.told("%v all is well", time.Since(r.begin))
	r.net.Heal()
	r.recall()
	for _, h := range r.hosts {
		h.wanted = true
	}
	if err := r.pass(twinTimeout + twinTimeout/2); err != nil { // each client sends again
		return err
	}
	switch {
	case r.twin.kind == twinNumbered:
		return r.failOver()
	case r.has("falsify"):
		return nil
	}
	return r.endTraffic()
}

func (r *twinRun) do(s chaosStep) error {
	var h *chaosHost
	if names := chaosVerbs[s.verb]; len(names) > 0 && names[0] == "member" {
		h = r.hosts[s.args[0]]
	}
	switch s.verb {
	case "falsify": // tellTwin has done it
	case "send":
		r.clients[s.args[0]] = &twinClient{every: s.args[1]}
	case "hangUp":
		delete(r.clients, s.args[0])
	case "close":
		r.oracle.close(s.args[0])
		r.twins[r.active.index].close(s.args[0])
		if c := r.clients[s.args[0]]; c != nil {
			c.open = false
		}
	case "reroute", "switchover", "failover":
		return r.move(s.verb, h)
	case "stray":
		r.twins[h.index].packet(s.args[1])
	case "renumber":
		r.renumber(h, s.args[1])
	case "handover":
		r.handOver(h)
	case "recall":
		r.recall()
	case "start":
		h.wanted = true
		return r.supervise(h)
	case "linger":
		if h.agent != nil {
			h.agent.gate.linger.Store(int64(time.Duration(s.args[1]) * time.Millisecond))
		}
	case "kill":
		r.kill(h)
	case "leave":
		r.leave(h)
	case "remove":
		_ = r.remove(h, r.hosts[s.args[1]]) // the member may be alive
	case "part":
		var sides [2][]string
		for i, h := range r.hosts {
			sides[s.args[0]>>i&1] = append(sides[s.args[0]>>i&1], h.addr)
		}
		r.net.Partition(sides[:]...)
	case "heal":
		r.net.Heal()
	default:
		return fmt.Errorf("no such step: %s", s.verb)
	}
	return nil
}

func (r *twinRun) kill(h *chaosHost) {
	if h.wanted = false; h.agent != nil {
		r.graves = append(r.graves, h.kill())
	}
}

func (r *twinRun) leave(h *chaosHost) {
	if h.wanted = false; h.agent != nil {
		h.agent.leaving = true
		h.agent.stop()
	}
}

func (r *twinRun) remove(h, by *chaosHost) error {
	if by.agent == nil {
		return errors.New("no agent runs")
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	return by.agent.node.Remove(ctx, chaosID(h.index))
}

// handOver begins a handover. The story goes on meanwhile, also if the handover is refused.
func (r *twinRun) handOver(to *chaosHost) {
	a := r.active.agent
	if a == nil {
		return
	}
	r.handing = true
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), twinTimeout)
		defer cancel()
		_, err := a.node.Handover(ctx, chaosID(to.index))
		r.log.Info("the handover has returned", "err", err)
	}()
}

// recall has the active host take over again. The other host must follow by itself.
func (r *twinRun) recall() {
	if a := r.active.agent; a != nil && r.handing {
		a.role = ""
	}
	r.handing = false
}

// giveRole tells an agent whether its host has the address. An agent that restarts with its state
// during a handover is not told.
func (r *twinRun) giveRole(h *chaosHost) {
	switch {
	case !r.standby, r.handing && r.disks && h.runs > 1:
	case h == r.active:
		h.give(node.RoleActive)
	default:
		h.give(node.RoleStandby)
	}
}

// supervise does what systemd and keepalived do: it starts an agent that is wanted, and gives it
// its role.
func (r *twinRun) supervise(h *chaosHost) error {
	if a := h.agent; a != nil {
		select {
		case err := <-a.ended:
			a.ended <- nil
			if h.agent, r.graves = nil, append(r.graves, a); !a.leaving {
				return fmt.Errorf("ended: %s: %w", chaosID(h.index), err)
			}
		default:
			r.giveRole(h)
		}
	}
	if h.agent == nil && h.wanted {
		if err := h.start(&r.chaosStory, r.net, r.log); err != nil {
			return fmt.Errorf("start: %s: %w", chaosID(h.index), err)
		}
	}
	return nil
}

// pass lets time pass. Each second, packets come and the cleanups run.
func (r *twinRun) pass(d time.Duration) error {
	end := time.Now().Add(d)
	for {
		next := r.begin.Add(time.Duration(r.ticks+1) * time.Second)
		if next.After(end) {
			pass(time.Until(end))
			return nil
		}
		pass(time.Until(next))
		if err := r.tick(); err != nil {
			return err
		}
	}
}

func (r *twinRun) tick() error {
	r.ticks++
	if change := r.hosts[0].audit.first.Load(); r.audited && change != nil {
		return fmt.Errorf("interference: the agent of the only host with traffic %s", *change)
	}
	for _, connection := range slices.Sorted(maps.Keys(r.clients)) {
		if c := r.clients[connection]; c.next <= r.ticks && (!r.lull || c.busy()) {
			c.next = r.ticks + c.every
			if err := r.verdict(r.send(connection, c)); err != nil {
				return err
			}
		}
	}
	r.oracle.clean()
	for i, program := range r.twins {
		if program == nil {
			continue
		}
		program.clean()
		if err := r.supervise(r.hosts[i]); err != nil {
			return err
		}
	}
	if r.twin.kind == twinNumbered {
		return r.checkServers()
	}
	return nil
}

// send passes one packet through the active host and through the oracle, and compares the results.
func (r *twinRun) send(connection int, c *twinClient) error {
	want, got := r.oracle.packet(connection), r.twins[r.active.index].packet(connection)
	if got.begun || !c.busy() {
		r.log.Debug(fmt.Sprintf("packet of %x, translated to %x", flowKey(connection), got.translation), "on", chaosID(r.active.index), "begun", got.begun)
	}
	var harm string
	switch {
	case want.dropped != "":
		return fmt.Errorf("bad story: without agents, connection %d is dropped: %s", connection, want.dropped)
	case got.dropped != "":
		harm = got.dropped
	case !want.begun && got.begun:
		harm = "it was deleted"
	case !want.begun && got.translation != c.translation:
		harm = fmt.Sprintf("its translation was %x and is %x", c.translation, got.translation)
	default:
		c.translation, c.open = got.translation, true
		return nil
	}
	return fmt.Errorf("connection harmed: %d (%x), with a packet each %d s: %s", connection, flowKey(connection), c.every, harm)
}

// endTraffic ends all packets, takes the owner away as the story says, and holds the law of ends.
func (r *twinRun) endTraffic() error {
	r.told("%v the traffic ends, and the owner %s", time.Since(r.begin), r.twin.ending)
	clear(r.clients)
	owner, successor := r.active, r.hosts[(r.active.index+1)%r.members]
	switch r.twin.ending {
	case ownerLeaves:
		r.leave(owner)
		r.active = successor
	case ownerDies, ownerRemoved:
		r.kill(owner)
		r.active, r.twins[owner.index] = successor, nil
	}
	removed := r.twin.ending != ownerRemoved
	for end := time.Now().Add(2 * twinTimeout); time.Now().Before(end); {
		removed = removed || r.remove(owner, successor) == nil
		if err := r.pass(min(time.Second, time.Until(end))); err != nil {
			return err
		}
	}
	for i, program := range r.twins {
		// After a move, elements have the agent's timers, and only a running agent deletes what
		// these elements keep.
		if program != nil && (r.hosts[i].agent != nil || !r.has("reroute", "switchover")) {
			if err := leftovers(r.hosts[i], program); err != nil {
				return err
			}
		}
	}
	return nil
}

// converge ends all packets, and waits until the stores of the running agents are equal.
func (r *twinRun) converge() error {
	clear(r.clients)
	for end := time.Now().Add(2 * twinTimeout); ; {
		if err := r.differ(); err == nil || time.Now().After(end) {
			return err
		}
		if err := r.pass(time.Second); err != nil {
			return err
		}
	}
}

// differ returns an error unless the running agents have equal stores.
func (r *twinRun) differ() error {
	for _, m := range r.active.maps {
		digests := make(map[crdt.Digest]string)
		for _, h := range r.hosts {
			if h.agent == nil {
				continue
			}
			if err := h.agent.node.Read(context.Background(), m.Name, func(s *crdt.Store) { digests[s.Digest()] = chaosID(h.index) }); err != nil {
				return fmt.Errorf("differ: %s has no store of %s: %w", chaosID(h.index), m.Name, err)
			}
		}
		if len(digests) > 1 {
			return fmt.Errorf("differ: the stores of %s on %v", m.Name, slices.Sorted(maps.Values(digests)))
		}
	}
	return nil
}

// leftovers returns an error if a host still has a part of a connection, in a kernel map or waiting
// for a takeover.
func leftovers(h *chaosHost, program *twin) error {
	for _, name := range slices.Sorted(maps.Keys(program.tables)) {
		for key := range program.tables[name].Content() {
			if name != twinUsers {
				return fmt.Errorf("connection left: %s has %d elements in %s, such as %x: %s", chaosID(h.index), program.tables[name].Len(), name, key, h.tellElement(name, []byte(key)))
			}
		}
	}
	if h.agent == nil {
		return nil
	}
	all, err := h.agent.node.Maps(context.Background())
	for _, m := range all {
		if m.Name != twinUsers && m.Entries > 0 {
			return fmt.Errorf("connection left: the agent of %s has %d entries of %s", chaosID(h.index), m.Entries, m.Name)
		}
	}
	return err
}
