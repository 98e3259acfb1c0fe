package chaos

import (
	"math/rand/v2"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// Each episode of a story of returns has so many keys of its own.
const episodeKeys = 10

// drawReturns draws episodes in which a host, its map or its entries come back. They follow each
// other, so that the cluster is whole when a host returns.
func drawReturns(seed uint64) chaosStory {
	d := &chaosDraw{Rand: rand.New(rand.NewPCG(seed, 109))}
	episodes := 1 + d.IntN(3)
	d.chaosStory = chaosStory{seed: seed, members: 3 + d.IntN(2), keys: (episodes + 1) * episodeKeys, room: 80,
		disks: true, returns: true, minAge: 25 * time.Second, forget: 100 * time.Second}
	d.scan = []time.Duration{2 * time.Second, 5 * time.Second, 20 * time.Second}[d.IntN(3)]
	d.sync = []time.Duration{time.Second, 3 * time.Second}[d.IntN(2)]
	d.link.Delay = time.Millisecond
	d.fields = d.Float64() < 0.3
	for range d.members {
		d.capture = append(d.capture, []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeScan}[d.IntN(2)])
	}
	for i := range episodes {
		m, first := d.member(), (i+1)*episodeKeys
		for key := first; key < first+episodeKeys-1; key++ { // The last key is for a later write.
			d.add(d.length, "write", d.member(), key)
		}
		d.letScansPass()
		[]func(m, first int){d.reboot, d.reboot, d.dropMap, d.dropMap, d.lateEntries, d.lateEntries, d.newLoader}[d.IntN(7)](m, first)
		d.length += 15 * time.Second
		d.letScansPass()
	}
	for range d.IntN(4) { // Other keys change at any time, also on a host that is away.
		d.add(d.upTo(d.length), "burst", d.member(), 1+d.IntN(20), 1+d.IntN(3000), 0, episodeKeys, d.IntN(1<<20))
	}
	d.sort()
	return d.chaosStory
}

// letScansPass waits until each write has a version, and each host has read its map since.
func (d *chaosDraw) letScansPass() { d.length += 2*(d.scan+chaosSettles) + d.upTo(time.Second) }

// absence takes a member away by a step, while the others delete, change and insert keys.
func (d *chaosDraw) absence(m, first int, how string, lasts time.Duration) {
	d.add(d.length, "delete", d.other(m), first) // The member's state gets this tombstone.
	d.length += d.scan + chaosSettles + d.upTo(d.sync)
	d.maybeSlow(3 * time.Second)
	d.add(d.length, how, m)
	for i, verb := range []string{"delete", "delete", "write", "poke"} {
		d.add(d.length+time.Second+d.upTo(3*time.Second), verb, d.other(m), first+1+i)
	}
	d.add(d.length+time.Second, "write", d.other(m), first+episodeKeys-1)
	d.length += lasts
	d.maybeSlow(10 * time.Second)
}

// maybeSlow may delay all messages for a time. At a stop, the others then hear the member after its
// last watermark. At a return, its new watermark can arrive before its entries.
func (d *chaosDraw) maybeSlow(lasts time.Duration) {
	if d.IntN(2) == 0 {
		d.add(d.length-time.Second, "link", 0, 0, 0, 0, 100+d.IntN(500), d.IntN(400))
		d.add(d.length+lasts, "link", 0, 0, 0, 0, 1, 0)
	}
}

// reboot stops a host, mostly until the others have collected the tombstones of its absence.
func (d *chaosDraw) reboot(m, first int) {
	how, lasts := "leave", 10*time.Second+d.upTo(80*time.Second)
	if d.IntN(3) == 0 { // Tombstones wait for a dead member until it is forgotten.
		how, lasts = "kill", lasts+d.forget
	}
	d.absence(m, first, how, lasts)
	if d.IntN(2) == 0 {
		d.add(d.length, "crash", m)
	}
	if d.IntN(4) > 0 {
		d.load(m, first)
	}
	d.add(d.length+d.upTo(time.Second), "start", m)
}

// dropMap takes the map out of a member's configuration for less than ForgetAfter.
func (d *chaosDraw) dropMap(m, first int) {
	d.absence(m, first, "drop", 10*time.Second+d.upTo(70*time.Second))
	if d.IntN(4) == 0 {
		d.add(d.length-4*time.Second, []string{"kill", "leave"}[d.IntN(2)], m)
		d.add(d.length-time.Second, "start", m)
	}
	if d.IntN(4) == 0 {
		d.load(m, first)
	}
	d.add(d.length, "restore", m)
}

// newLoader replaces the map beside a running agent.
func (d *chaosDraw) newLoader(m, first int) {
	d.add(d.length, "delete", d.other(m), first)
	d.length += d.scan + chaosSettles
	d.load(m, first)
}

func (d *chaosDraw) load(m, first int) {
	d.add(d.length, "load", m, first, episodeKeys, 1+d.IntN(3), d.IntN(1<<20))
}

// lateEntries holds a member's writes back. The others write the same keys as the entries arrive.
func (d *chaosDraw) lateEntries(m, first int) {
	d.add(d.length, "part", 1<<m)
	for key := first; key < first+episodeKeys; key++ {
		d.add(d.length, []string{"write", "write", "delete"}[d.IntN(3)], m, key)
	}
	d.letScansPass()
	if d.IntN(2) == 0 {
		d.add(d.length-time.Second, "kill", m)
		d.add(d.length+time.Second, "start", m)
	}
	d.length += time.Second
	d.add(d.length, "heal")
	for key := first; key < first+episodeKeys; key++ {
		d.add(d.length-time.Second+d.upTo(3*time.Second), []string{"write", "poke", "poke", "delete"}[d.IntN(4)], d.other(m), key)
	}
}
