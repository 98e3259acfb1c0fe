package chaos

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
)

// TestTwinMoves holds the laws of moves and of ends while the packets move between hosts. It takes
// the same variables as TestChaos.
func TestTwinMoves(t *testing.T) { tellSeeds(t, drawMoves) }

// twinNotice is the time in which an agent notices a change by scan, and sends it. The slowest map
// is scanned every 8 s.
const twinNotice = 9 * time.Second

// drawMoves draws a story within the premises of the law of moves. The packets move to another host and
// back, with or without roles, while connections begin and end. The last move can be a failover.
func drawMoves(seed uint64) chaosStory {
	d := newTwinDraw(seed)
	d.disks, d.standby = true, d.IntN(2) == 0
	if seed%4 == 1 {
		d.scan = 0 // Only the default interval has quick scans.
	}
	first := d.start()
	d.steps = slices.DeleteFunc(d.steps, func(s chaosStep) bool { return s.verb == "stray" })
	d.length += 10 * time.Second // The agents meet and fill their maps.
	other := 1 + d.IntN(d.members-1)
	route := []int{other, 0, other}[:pick(d.Rand, 1, 2, 2, 2, 3)]
	for i, member := range route {
		d.length += twinNotice + d.upTo(2*twinTimeout)
		switch {
		case i == len(route)-1 && i != 1:
			d.add(d.length, "failover", member)
			d.twin.ending = ownerStays
		case d.standby && d.IntN(2) == 0:
			d.add(d.length, "switchover", member)
		default:
			d.add(d.length, "reroute", member)
		}
	}
	d.length += d.upTo(twinTimeout)
	d.traffic(first)
	d.steps = slices.DeleteFunc(slices.Clone(d.steps), d.reconnectsUnnoticed)
	d.sort()
	return d.chaosStory
}

// reconnectsUnnoticed reports whether a step lets a client reconnect on a host without hooks, while
// the old host's last refresh may still be on its way. The law excepts such a change, and
// testdata/limits has the story.
func (d *twinDraw) reconnectsUnnoticed(s chaosStep) bool {
	return s.verb == "close" && !d.standby && slices.ContainsFunc(d.steps, func(move chaosStep) bool {
		return move.verb == "reroute" && d.capture[move.args[0]] == mapwatch.ModeScan && move.at <= s.at && s.at < move.at+2*twinNotice
	})
}

// move sends all packets to another host, in the way that the verb of the step says.
//
// The law excepts what no agent has noticed and sent yet. So for twinNotice before the move, no
// connection begins or wakes up. Busy connections and the cleanups go on. A host that goes on
// standby sends its last changes, so it gets no such lull.
func (r *twinRun) move(verb string, to *chaosHost) error {
	from := r.active
	if from == to || from.agent == nil || to.agent == nil {
		return fmt.Errorf("bad story: %s needs two hosts with agents", verb)
	}
	r.audited = false
	if verb == "switchover" {
		handed, agent := make(chan error, 1), from.agent
		ctx, cancel := context.WithTimeout(context.Background(), twinTimeout)
		defer cancel()
		go func() {
			_, err := agent.node.Handover(ctx, chaosID(to.index))
			handed <- err
		}()
		for len(handed) == 0 {
			if err := r.pass(time.Second); err != nil {
				return err
			}
		}
		if err := <-handed; err != nil {
			return fmt.Errorf("handover failed: %w", err)
		}
	}
	r.lull = !r.standby || verb == "failover"
	if err := r.pass(twinNotice); err != nil {
		return err
	}
	r.lull, r.active = false, to
	r.told("%v the packets move to %s", time.Since(r.begin), chaosID(to.index))
	if verb == "failover" {
		r.kill(from)
		r.twins[from.index] = nil
	}
	r.giveRole(from)
	pass(50 * time.Millisecond) // The last entries are on their way.
	r.giveRole(to)
	for end := time.Now().Add(twinTimeout); r.standby && to.agent.role != node.RoleActive; {
		if time.Now().After(end) {
			return fmt.Errorf("takeover failed: %s is not active after %v", chaosID(to.index), twinTimeout)
		}
		if err := r.pass(time.Second); err != nil {
			return err
		}
	}
	return nil
}

// busy reports whether the client's connection is established, and has a packet every few seconds.
func (c *twinClient) busy() bool { return c.open && c.every <= 4 }
