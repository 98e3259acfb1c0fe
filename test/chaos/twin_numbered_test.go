package chaos

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
)

// In these stories, a balancer names the server of a connection by a number that each host's daemon
// assigns.
//
// The agent never makes a connection go to another server. On the active host, that holds for each
// packet. On another host, it holds once the agent has read the table, if the agent has its state:
// without that, it cannot know what its numbers meant. At the end, another host takes over, and
// must have every connection.

const (
	twinServers = 7
	twinNumbers = 12
	tableRead   = 3 * time.Second // the agent reads a table each second
)

// TestNumberedTwin holds the law above. It takes the same variables as TestChaos.
func TestNumberedTwin(t *testing.T) { tellSeeds(t, drawNumbered) }

// TestNumberedTwinNeedsItsField shows that the law can fail.
func TestNumberedTwinNeedsItsField(t *testing.T) {
	story := drawNumbered(0)
	story.add(0, "falsify", int(noFields), 0)
	story.sort()
	if _, err := chaosBubble(t, story, false); err == nil || !strings.HasPrefix(err.Error(), "another server:") {
		t.Errorf("got %v, want a connection with another server", err)
	}
}

// drawNumbered draws a story of a twin with the right configuration, and adds changes of the tables.
func drawNumbered(seed uint64) chaosStory {
	s, dice := drawTwin(seed), rand.New(rand.NewPCG(seed, 46))
	s.twin.kind = twinNumbered
	s.steps = slices.DeleteFunc(s.steps, func(s chaosStep) bool { return s.verb == "falsify" || s.verb == "stray" })
	length := s.steps[len(s.steps)-1].at
	for member := range s.members {
		s.add(0, "renumber", member, dice.IntN(1000))
	}
	for range 4 + dice.IntN(12) {
		s.add(time.Duration(dice.Int64N(int64(length))), "renumber", dice.IntN(s.members), dice.IntN(1000))
	}
	s.sort()
	return s
}

func numberedMaps(takeover bool) []node.MapConfig {
	o := node.MapOptions{IdleTimeout: twinTimeout,
		Fields: "value.last_second: time s\nvalue.bytes: local\nvalue.backend: number in " + twinPin + "servers by value"}
	if takeover {
		o.Apply = node.ApplyTakeover
	}
	return []node.MapConfig{{Name: "flows", Target: twinPin + "flows", MapOptions: o}}
}

// numberedTwin is a balancerTwin with a table of servers.
type numberedTwin struct {
	*balancerTwin
	servers *fake.Map
	changed time.Time               // when the table last changed, or the host had no agent
	chosen  map[int]map[string]bool // the servers that each connection has had here
	reused  time.Time               // when a number last got another server
	retired map[string]bool         // the servers that these numbers had before
}

func newNumberedTwin(t *twin) *numberedTwin {
	n := &numberedTwin{balancerTwin: newBalancerTwin(t), chosen: make(map[int]map[string]bool),
		servers: t.kernel.AddMap(mapwatch.Shape{Target: twinPin + "servers", KeyBytes: 4, ValueBytes: 4})}
	n.choose = func(turn int) []byte {
		numbers := slices.Sorted(maps.Keys(n.servers.Content()))
		return []byte(numbers[turn%len(numbers)])
	}
	n.assign(0, twinNumbers)
	return n
}

// assign replaces the table. Some servers get several numbers and, with few rows, some get none.
func (n *numberedTwin) assign(dice, rows int) {
	for number, row := range rand.New(rand.NewPCG(uint64(dice), 47)).Perm(twinNumbers) {
		if _ = n.servers.Remove(u32(1+number), 0); row < rows {
			_ = n.servers.Write(u32(1+number), serverAddress(row+dice), 0)
		}
	}
	n.changed = time.Now()
}

func serverAddress(n int) []byte { return []byte{10, 1, 0, byte(1 + n%twinServers)} }

// reuse ends the connections of one number, also in the oracle, and gives the number to another server.
func (n *numberedTwin) reuse(dice int, oracle *numberedTwin) {
	number := u32(1 + dice%twinNumbers)
	each(n.flows, func(key, value []byte) {
		if slices.Equal(value[4:8], number) {
			_, _ = n.flows.Remove(key, 0), oracle.flows.Remove(key, 0)
		}
	})
	before, _ := n.servers.Get(number)
	if time.Since(n.reused) > tableRead {
		n.retired = make(map[string]bool)
	}
	n.reused, n.retired[string(before)] = time.Now(), true
	_ = n.servers.Write(number, serverAddress(dice), 0)
}

func (n *numberedTwin) packet(connection int) delivery {
	d := n.balancerTwin.packet(connection)
	d.translation = n.serverOf(connection)
	if n.chosen[connection] == nil {
		n.chosen[connection] = make(map[string]bool)
	}
	n.chosen[connection][d.translation] = true
	if d.begun && time.Since(n.reused) < tableRead { // Other hosts use the old row until they read the table again.
		maps.Copy(n.chosen[connection], n.retired)
	}
	return d
}

// serverOf returns where a packet would go; "": the program would choose anew.
func (n *numberedTwin) serverOf(connection int) string {
	value, known := n.flows.Get(flowKey(connection))
	if !known {
		return ""
	}
	server, _ := n.servers.Get(value[4:8])
	return string(server)
}

func (t *twin) numbered() *numberedTwin { return t.twinProgram.(*numberedTwin) }

// renumber changes a table. The daemon of the active host never moves a number that its connections
// have.
func (r *twinRun) renumber(h *chaosHost, dice int) {
	if h.index > 0 {
		r.twins[h.index].numbered().assign(dice, 4+dice%(twinNumbers-3))
		return
	}
	r.twins[0].numbered().reuse(dice, r.oracle.numbered())
}

// checkServers holds the law on the hosts without traffic. They may lag, so any earlier server of a
// connection will do.
func (r *twinRun) checkServers() error {
	chosen := r.twins[0].numbered().chosen
	for _, h := range r.hosts[1:] {
		n := r.twins[h.index].numbered()
		if h.agent == nil || h.agent.leaving {
			n.changed = time.Now()
		}
		for connection, servers := range chosen {
			if got := n.serverOf(connection); r.disks && time.Since(n.changed) > tableRead && got != "" && !servers[got] {
				return fmt.Errorf("another server: connection %d would go to %x on %s", connection, got, chaosID(h.index))
			}
		}
	}
	return nil
}

// failOver gives member 1 all servers, lets it take over, and holds the law there.
func (r *twinRun) failOver() error {
	active, successor := r.twins[0].numbered(), r.twins[1].numbered()
	successor.assign(1, twinNumbers)
	maps.DeleteFunc(r.clients, func(connection int, _ *twinClient) bool { return active.serverOf(connection) == "" })
	for _, c := range r.clients {
		c.every, c.next = 1, 0
	}
	if err := r.pass(twinTimeout / 2); err != nil {
		return err
	}
	r.kill(r.active)
	clients := r.clients
	r.active, r.clients = r.hosts[1], nil // No packet comes before the takeover.
	if err := r.pass(tableRead); err != nil {
		return err
	}
	for connection, c := range clients {
		if got := successor.serverOf(connection); got != c.translation {
			return fmt.Errorf("another server: after the failover, connection %d goes to %q instead of %x", connection, fmt.Sprintf("%x", got), c.translation)
		}
	}
	return nil
}
