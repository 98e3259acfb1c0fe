package chaos

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// autoscalerDraw draws a story with a pool: the first hosts get the data, and some episodes of
// scaling follow.
type autoscalerDraw struct {
	chaosDraw
	now  time.Duration
	runs []bool // by slot. A step "settle" may launch more hosts
}

func drawAutoscaler(seed uint64) chaosStory {
	d := &autoscalerDraw{chaosDraw: chaosDraw{Rand: rand.New(rand.NewPCG(seed, 17))}}
	d.seed = seed
	own := 3 + d.IntN(4)
	d.pool = poolStory{kind: []string{poolAddresses, poolName, poolVirtual}[seed%3], seeds: 1 + d.IntN(2), strangers: oneOf(d, 0, 0, 3)}
	if d.pool.kind != poolAddresses {
		d.pool.seeds = oneOf(d, own, own, own, d.pool.seeds)
		d.pool.lag = oneOf(d, 0, 0, 2*time.Second, 20*time.Second)
	}
	d.members = own + d.pool.strangers
	d.runs = make([]bool, d.members)
	d.keys, d.room = oneOf(d, 5, 50), 1000
	d.scan, d.sync = 5*time.Second, oneOf(d, 3*time.Second, 10*time.Second)
	d.forget = oneOf(d, time.Minute, time.Minute, 3*time.Minute)
	d.minAge = oneOf(d, 25*time.Second, d.forget-time.Second)
	d.link = simnet.Link{Delay: oneOf(d, time.Millisecond, poolGlance, 2*poolGlance), Jitter: d.upTo(5 * time.Millisecond), Loss: oneOf(d, 0, 0, 0.02)}
	for range d.members {
		d.capture = append(d.capture, oneOf(d, mapwatch.ModeFexit, mapwatch.ModeFexit, mapwatch.ModeScan))
	}

	pools := [][]int{sequence(0, own)}
	if d.pool.strangers > 0 {
		pools = append(pools, sequence(own, d.members))
	}
	for _, slots := range pools {
		d.launch(slots[:1+d.IntN(3)])
		d.add(d.now, "put", slots[0], d.keys)
	}
	d.add(d.now, "settle", 0)
	d.now += time.Second // age counts in seconds, and the data is older than the hosts that follow
	for range 1 + d.IntN(4) {
		d.now += d.pause()
		d.scale(pools[0])
		if d.pool.strangers > 0 {
			d.replace(pools[1])
		}
		if d.IntN(2) == 0 {
			d.add(d.now, "settle", 0)
		}
	}
	if d.IntN(3) == 0 {
		d.add(d.now, "retire", d.IntN(own), d.IntN(2))
	}
	return d.chaosStory
}

func oneOf[T any](d *autoscalerDraw, choices ...T) T { return choices[d.IntN(len(choices))] }

func sequence(from, to int) (numbers []int) {
	for i := from; i < to; i++ {
		numbers = append(numbers, i)
	}
	return numbers
}

// pause is shorter than it takes to meet, to believe a member dead or to forget it, or longer.
func (d *autoscalerDraw) pause() time.Duration {
	return d.upTo(oneOf(d, 200*time.Millisecond, 3*time.Second, 30*time.Second, 90*time.Second))
}

// shuffled returns the slots that have a host, or those that have none, in a random order.
func (d *autoscalerDraw) shuffled(slots []int, running bool) []int {
	slots = slices.DeleteFunc(slices.Clone(slots), func(i int) bool { return d.runs[i] != running })
	d.Shuffle(len(slots), func(i, j int) { slots[i], slots[j] = slots[j], slots[i] })
	return slots
}

// some returns at least one of the slots, if there is one.
func (d *autoscalerDraw) some(slots []int) []int {
	if len(slots) == 0 {
		return nil
	}
	return slots[:1+d.IntN(len(slots))]
}

// scale adds one episode.
func (d *autoscalerDraw) scale(slots []int) {
	if d.pool.kind != poolAddresses && d.IntN(3) == 0 {
		d.add(d.now, "outage", slots[0], d.IntN(outageKinds), int(d.pause().Milliseconds()))
	}
	switch d.IntN(6) {
	case 0, 1:
		d.replace(slots)
	case 2: // new hosts come before the old ones go
		old := d.shuffled(slots, true)
		d.launch(d.shuffled(slots, false))
		d.now += d.pause()
		d.terminate(d.some(old))
	case 3:
		d.launch(d.some(d.shuffled(slots, false)))
	case 4:
		d.terminate(d.some(d.shuffled(slots, true)[1:]))
	case 5: // to zero. New hosts start before the one with the disk
		old := d.shuffled(slots, true)
		last := old[len(old)-1]
		d.terminate(old)
		d.now += d.pause()
		d.launch(d.some(slices.DeleteFunc(d.shuffled(slots, false), func(i int) bool { return i == last })))
		d.now += d.pause()
		d.launch([]int{last})
	}
	if len(d.shuffled(slots, true)) == 0 {
		d.launch(slots[:1])
	}
}

// replace terminates any hosts but one, and launches as many or more.
func (d *autoscalerDraw) replace(slots []int) {
	old := d.some(d.shuffled(slots, true)[1:])
	d.terminate(old)
	d.now += d.pause()
	d.launch(old)
	if len(old) == 0 || d.IntN(2) == 0 {
		d.launch(d.some(d.shuffled(slots, false)))
	}
}

// launch starts hosts at once or one by one. The programs of some write at once.
func (d *autoscalerDraw) launch(slots []int) {
	apart := oneOf(d, time.Millisecond, time.Second, 15*time.Second)
	for _, i := range slots {
		d.now += d.upTo(apart)
		d.add(d.now, "launch", i, oneOf(d, launchKept, launchNew, launchNew), oneOf(d, launchKept, launchNew, launchRecycled, launchRecycled), oneOf(d, launchKept, launchNew))
		if d.runs[i] = true; d.IntN(2) == 0 {
			d.add(d.now, "put", i, 1+d.IntN(3))
		}
	}
}

func (d *autoscalerDraw) terminate(slots []int) {
	apart := oneOf(d, time.Millisecond, time.Second, 15*time.Second)
	for _, i := range slots {
		d.now += d.upTo(apart)
		d.add(d.now, "terminate", i, d.IntN(2))
		d.runs[i] = false
	}
}
