package chaos

import (
	"math/rand/v2"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// twinDraw draws a story of a twin.
type twinDraw struct {
	*rand.Rand
	chaosStory
	length time.Duration
}

// newTwinDraw draws the hosts and the settings of a story. Each four seeds in a row have all twins.
func newTwinDraw(seed uint64) *twinDraw {
	d := &twinDraw{Rand: rand.New(rand.NewPCG(seed, 44))}
	d.seed, d.members = seed, pick(d.Rand, 2, 2, 3)
	d.twin = twinStory{
		kind:   []string{twinNAT, twinFirewall, twinBalancer, twinTimerNAT}[seed%4],
		oldest: d.IntN(d.members),
		ending: pick(d.Rand, ownerStays, ownerDies, ownerLeaves, ownerRemoved),
	}
	d.scan, d.sync = pick(d.Rand, 2*time.Second, node.DefaultScanInterval), pick(d.Rand, 3*time.Second, 10*time.Second)
	d.minAge, d.forget = node.DefaultTombstoneMinAge, node.DefaultForgetAfter
	if d.IntN(3) > 0 {
		d.minAge, d.forget = 25*time.Second, 40*time.Second
	}
	d.disks, d.standby = d.IntN(2) == 0, d.IntN(3) == 0
	d.link = simnet.Link{Delay: time.Millisecond, Jitter: d.upTo(5 * time.Millisecond)}
	for range d.members {
		d.capture = append(d.capture, pick(d.Rand, mapwatch.ModeFexit, mapwatch.ModeScan))
	}
	return d
}

// drawTwin draws a story in which member 0 gets all packets. Every third seed has the unchanged
// configuration.
func drawTwin(seed uint64) chaosStory {
	d := newTwinDraw(seed)
	if seed%3 != 0 {
		for range 1 + d.IntN(4) {
			d.add(0, "falsify", 1+d.IntN(int(mistakes)-1), d.IntN(1000))
		}
	}
	first := d.start()
	for range d.IntN(3) {
		d.episode()
	}
	d.length += d.upTo(twinTimeout)
	d.traffic(first)
	if d.standby && d.IntN(3) > 0 { // at any time, also while an agent is away
		at := 8*time.Second + d.upTo(d.length)
		d.add(at, "handover", 1)
		d.add(at+pick(d.Rand, d.upTo(time.Second), d.upTo(3*twinTimeout), 2*twinTimeout), "recall")
	}
	d.sort()
	return d.chaosStory
}

func (d *twinDraw) upTo(limit time.Duration) time.Duration {
	return time.Duration(d.Int64N(int64(limit)))
}

// start starts the agents in any order, and returns when the traffic begins: before the first
// agent, or after the last.
func (d *twinDraw) start() (traffic time.Duration) {
	d.length = 8 * time.Second
	for _, member := range d.Perm(d.members) {
		d.add(d.length, "start", member)
		d.length += pick(d.Rand, 0, d.upTo(time.Second), d.upTo(15*time.Second))
	}
	d.length += 5 * time.Second
	switch d.IntN(4) {
	case 0:
		return d.length
	case 1: // another host carried the traffic before, and gave the same clients other translations
		for _, connection := range d.Perm(6) {
			d.add(0, "stray", 1, connection)
		}
	}
	return 2 * time.Second
}

// episode takes an agent away for some time, most often that of the active host, and for longer
// than members wait for it.
func (d *twinDraw) episode() {
	from := d.length + d.upTo(twinTimeout)
	d.length = from + pick(d.Rand, d.upTo(5*time.Second), 15*time.Second+d.upTo(20*time.Second), 70*time.Second+d.upTo(30*time.Second), 70*time.Second+d.upTo(30*time.Second))
	member := pick(d.Rand, 0, 0, d.IntN(d.members))
	switch verb := pick(d.Rand, "kill", "leave", "part"); verb {
	case "part":
		d.add(from, verb, 1<<member)
		d.add(d.length, "heal")
	default:
		d.add(from, verb, member)
		d.add(d.length, "start", member)
	}
	if d.length-from > 20*time.Second && d.IntN(4) == 0 {
		d.add(from+20*time.Second, "remove", member, (member+1)%d.members)
	}
}

// traffic adds long connections, from busy ones to those that end between two packets, and short
// ones that use up the ports.
func (d *twinDraw) traffic(first time.Duration) {
	gaps := []int{1, 1, 4, 13, 28, 28, 33, 45}
	for connection, at := range d.Perm(len(gaps)) {
		d.add(first+d.upTo(5*time.Second), "send", connection, gaps[at])
		if d.IntN(4) == 0 { // the client connects again from the same port
			d.add(first+d.upTo(d.length), "close", connection)
		}
	}
	for connection, at := len(gaps), first; at < d.length; connection++ {
		at += d.upTo(8 * time.Second)
		d.add(at, "send", connection, pick(d.Rand, 1, 4, 13))
		end := at + d.upTo(twinTimeout)
		d.add(end, "hangUp", connection)
		if d.IntN(3) == 0 {
			d.add(end, "close", connection)
		}
	}
}
