package chaos

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/node"
)

// In these stories, each host runs a twin (twin_program_test.go) with its cleanup, and the uptimes differ by hundreds of hours.
// Member 0 is the active host: it gets all packets. The agents have the configuration that the real advisor proposes for
// the twin, with the mistakes of the story (twin_config_test.go).
//
// Do no harm. While no host fails, the active host keeps every connection that it keeps without agents, with the same
// translation, and begins every connection that it begins without them. The oracle is the same twin, with the same
// packets, on a host that has no agent. The law holds with any mistake, whatever happens to the agents, and during a
// handover, as long as the address has not moved.
//
// Every connection ends. With the unchanged configuration, no host has an element or an entry of a connection twice
// the twin's timeout after the last packet, also if the owner has gone.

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

// TestTwins tells stories of twins, and holds the laws above. It takes the same variables as TestChaos.
// It leaves the stories of TestTwinsWithLeftovers to that test.
func TestTwins(t *testing.T) {
	tellSeedsIf(t, drawTwin, func(s chaosStory) bool { return !s.has("stray") })
}

// TestTwinsWithLeftovers holds the same laws in the stories where another host still has connections of its own, with the same
// clients and ports, when the agents first start. Some are red: docs/guarantees.md has the limits. It runs in the soak.
func TestTwinsWithLeftovers(t *testing.T) {
	if os.Getenv("MAPGOSSIP_CHAOS")+os.Getenv("MAPGOSSIP_CHAOS_SEED") == "" {
		t.Skip("set MAPGOSSIP_CHAOS, as the part twins of the soak does")
	}
	tellSeedsIf(t, drawTwin, func(s chaosStory) bool { return s.has("stray") })
}

// TestTwinsNeedOwnersDeletes shows that the first law can fail: with a missed time field and deletes: all, the
// other host's cleanup ends connections on the active host.
func TestTwinsNeedOwnersDeletes(t *testing.T) {
	for _, kind := range []string{twinNAT, twinFirewall, twinBalancer} {
		story := loadChaosStory(t, "twin-without-fields.txt")
		story.twin.kind = kind
		story.add(0, "falsify", int(deletesAll), 0)
		story.sort()
		if _, err := chaosBubble(t, story, false); err == nil || !strings.HasPrefix(err.Error(), "connection harmed:") {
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
	active  *chaosHost // the host whose agent is to have that role
	handing bool       // a handover has begun, and the address has not moved
	clients map[int]*twinClient
	graves  []*chaosAgent
}

// twinClient is the client of one connection.
type twinClient struct {
	every, next int    // in ticks: the time between two packets, and the next one
	translation string // that the active host gave the last packet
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
	r.active = r.hosts[0]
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
	if err := r.run(); err != nil {
		return fmt.Errorf("%w (%v after the beginning)%s", err, time.Since(r.begin), describeMaps(config))
	}
	return nil
}

// boot returns a host on which the twin runs.
func (r *twinRun) boot(index int) (*chaosHost, *twin) {
	uptime := time.Hour + 400*time.Hour*time.Duration(r.members-1-(index+r.members-r.twin.oldest)%r.members) + time.Duration(index)*313*time.Millisecond
	h := &chaosHost{index: index}
	h.clock.since = time.Now()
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
		r.twins[0].close(s.args[0])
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

// giveRole tells an agent whether its host has the address. An agent that restarts with its state during a handover is not told.
func (r *twinRun) giveRole(h *chaosHost) {
	switch {
	case !r.standby, r.handing && r.disks && h.runs > 1:
	case h == r.active:
		h.give(node.RoleActive)
	default:
		h.give(node.RoleStandby)
	}
}

// supervise does what systemd and keepalived do: it starts an agent that is wanted, and gives it its role.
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
	for _, connection := range slices.Sorted(maps.Keys(r.clients)) {
		if c := r.clients[connection]; c.next <= r.ticks {
			c.next = r.ticks + c.every
			if err := r.send(connection, c); err != nil {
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

// send passes one packet through the active host and through the oracle, and holds the first law.
func (r *twinRun) send(connection int, c *twinClient) error {
	want, got := r.oracle.packet(connection), r.twins[0].packet(connection)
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
		c.translation = got.translation
		return nil
	}
	return fmt.Errorf("connection harmed: %d (%x), with a packet each %d s: %s", connection, flowKey(connection), c.every, harm)
}

// endTraffic ends all packets, takes the owner away as the story says, and holds the second law.
func (r *twinRun) endTraffic() error {
	r.told("%v the traffic ends, and the owner %s", time.Since(r.begin), r.twin.ending)
	clear(r.clients)
	owner, successor := r.hosts[0], r.hosts[1]
	switch r.twin.ending {
	case ownerLeaves:
		r.leave(owner)
		r.active = successor
	case ownerDies, ownerRemoved:
		r.kill(owner)
		r.active, r.twins[0] = successor, nil
	}
	removed := r.twin.ending != ownerRemoved
	for end := time.Now().Add(2 * twinTimeout); time.Now().Before(end); {
		removed = removed || r.remove(owner, successor) == nil
		if err := r.pass(min(time.Second, time.Until(end))); err != nil {
			return err
		}
	}
	for i, program := range r.twins {
		if program != nil {
			if err := leftovers(r.hosts[i], program); err != nil {
				return err
			}
		}
	}
	return nil
}

// leftovers returns an error if a host still has a part of a connection, in a kernel map or waiting for a takeover.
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
