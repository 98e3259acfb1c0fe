package node

import (
	"context"

	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/scan"
)

// Programs change elements in place, through the pointer that a lookup gave: a connection
// tracker notes so that a connection is established. No hook sees that. So each second the
// Node reads the maps with fields, and compares only what changed since the last time with
// the store. Times and local fields, which change with each packet, do not count.
//
// A BPF program could compare the elements inside the kernel. That would not be faster: most
// of the time goes into cache misses at the elements (200 ns an element in both ways, on
// Linux 6.18, with a program that changes all of them).

// inPlace is the feature that finds these changes.
type inPlace struct{ now func() int64 }

func (p inPlace) subscribe(on *hooks) { on.polling.add(p.poll) }

// poll passes the elements whose contents have changed to the map, like a scan, unless scans come as
// often. It does not look for keys that are missing.
func (p inPlace) poll(ctx context.Context, m lease) poller {
	b, t := m.b, m.kernel.Fields()
	if b.capture.scanInterval <= pollInterval {
		return nil
	}
	var changes []*hostmap.Changes // changes is empty before the first poll, and while polls are skipped.
	return func(index int) pollHooks {
		if index == 0 {
			if changes != nil { // The last round is over, and so is its pause.
				b.delays.compared(p.now())
			}
			if b.scansOutpacePolls() {
				changes = nil
			} else if changes == nil {
				for _, one := range m.kernel.Watched() {
					changes = append(changes, t.NewChanges(one.Shape()))
				}
			}
		}
		if changes == nil {
			return pollHooks{}
		}
		s, changed := b.state.BeginScan(p.now(), nil, false), changes[index]
		changed.Begin()
		return pollHooks{read: func(c scan.Chunk) error {
			keys, values, count := changed.In(c)
			if count == 0 {
				return nil
			}
			return m.call(ctx, func() { b.state.Scanned(s, keys, values, count, false, c.ReadAt, p.now()) })
		}}
	}
}

// scansOutpacePolls reports whether a map is so large that its next scan comes before a throttled poll could end.
// A poll does about half of the work of a full scan.
func (b *binding) scansOutpacePolls() bool { return b.scan.work.Typical()/2*pollRest > b.scansEvery() }
