package node

import (
	"context"
	"hash/maphash"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/reconcile"
	"github.com/mapgossip/mapgossip/node/schema"
)

// Programs change elements in place, through the pointer that a lookup gave: a connection
// tracker notes so that a connection is established. No hook sees that. So each second the
// Node reads the maps with fields, and compares only what changed since the last time with
// the store. Times and local fields, which change with each packet, do not count.
//
// A BPF program could compare the elements inside the kernel. That would not be faster: most
// of the time goes into cache misses at the elements (200 ns an element in both ways, on
// Linux 6.18, with a program that changes all of them).

const (
	inPlaceInterval = time.Second // between the beginnings of two comparisons of a map
	// A comparison takes inPlaceRest times as long as its work, once that is more than an interval.
	// So it uses 3 % of one CPU.
	inPlaceRest = 40
)

// pace lets one comparison rest. It counts the time of each part.
type pace struct{ began, spent int64 }

// rest comes after a part that was read from some time (boot) on.
func (p *pace) rest(ctx context.Context, kernel mapwatch.Kernel, from int64) error {
	now := kernel.Now()
	p.spent += min(now-from, int64(maxScanRest/inPlaceRest)) // more was not work, see maxScanRest
	if due := p.began + inPlaceRest*p.spent; due-now >= int64(inPlaceInterval) {
		return sleep(ctx, time.Duration(due-now))
	}
	return ctx.Err()
}

func (n *observer) subscribeInPlace(on *hooks) { on.polling.add(n.watchInPlace) }

// watchInPlace starts to look for changes in place, unless scans come as often.
func (n *observer) watchInPlace(ctx context.Context, b *binding) {
	if b.translation() == nil || b.comparing || b.stage != live || b.scanInterval <= inPlaceInterval {
		return
	}
	b.comparing = true
	kernel, rebinds := b.kernel, b.rebinds
	maps := kernel.watched()
	n.scans.Go(func() {
		last := make([]contents, len(maps))
		seed := maphash.MakeSeed()
		var err error
		for err == nil {
			began := n.kernel.Now()
			for i := range maps {
				t := *kernel.fields()
				t.Map = maps[i]
				last[i].seed, last[i].part, last[i].shape = seed, &t.schema.Value, t.Map.Shape()
				if err == nil {
					err = n.compare(ctx, b, kernel, &t, rebinds, &last[i])
				}
			}
			if err == nil {
				err = sleep(ctx, inPlaceInterval-time.Duration(n.kernel.Now()-began))
			}
		}
		_ = n.call(ctx, func() { b.comparing = false }) // if the map cannot be read, its next scan says why
	})
}

// compare passes the elements of t whose contents have changed to the owner, like a scan. It does
// not look for keys that are missing. t is kernel or a part of it.
func (n *observer) compare(ctx context.Context, b *binding, kernel hostMap, t *translated, rebinds uint64, last *contents) error {
	began := n.kernel.Now()
	var s *reconcile.Scan
	if err := n.callBound(ctx, b, kernel, rebinds, func() { s = b.BeginScan(began, nil, false) }); err != nil {
		return err
	}
	last.begin()
	at, pace := began, pace{began: began}
	return t.scan(ctx, last.changed, func(keys, values []byte, count int) error {
		if count > 0 {
			if err := n.callBound(ctx, b, kernel, rebinds, func() {
				b.Scanned(s, keys, values, count, false, at, n.kernel.Now())
			}); err != nil {
				return err
			}
		}
		err := pace.rest(ctx, n.kernel, at)
		at = n.kernel.Now()
		return err
	})
}

// contents remembers what each element held when the map was last read, in 32 bytes an
// element. If two hashes are equal by chance, the next scan finds the change.
//
// A map is read in the same order each time, but for the few elements of a bucket. So the
// memory is read in order, too, which is several times as fast as a Go map.
type contents struct {
	seed        maphash.Seed
	part        *schema.Part
	shape       mapwatch.Shape
	before, now []content // the last time, and this time
	next        int       // where in before the next element should be
	state       []byte    // memory for changed
}

// content has hashes of a key and its value.
type content struct{ key, value uint64 }

// contentsNear is how far from its place an element is searched for. One that is not found
// is compared with the store. That happens to many once many others were deleted.
const contentsNear = 32

// begin starts to read the map again.
func (c *contents) begin() {
	c.before, c.now, c.next = c.now, c.before[:0], 0
}

// changed reports whether the next element, in host form, holds something else than the last
// time.
func (c *contents) changed(key, value []byte) bool {
	c.state = c.state[:0]
	for cpu := range max(c.shape.CPUs, 1) {
		c.state = c.part.State(c.state, c.shape.Slot(value, cpu))
	}
	now := content{maphash.Bytes(c.seed, key), maphash.Bytes(c.seed, c.state)}
	c.now = append(c.now, now)
	for i := c.next; i < min(c.next+contentsNear, len(c.before)); i++ {
		if c.before[i].key == now.key {
			c.next = i + 1
			return c.before[i].value != now.value
		}
	}
	for i := c.next - 1; i >= max(0, c.next-contentsNear); i-- {
		if c.before[i].key == now.key {
			return c.before[i].value != now.value
		}
	}
	return true
}
