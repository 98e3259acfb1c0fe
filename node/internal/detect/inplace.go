package detect

import (
	"context"

	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// Programs change elements in place, through the pointer that a lookup returned. For example, a connection tracker marks a
// connection as established that way. No hook sees such a write. So each second the Node reads the maps that have the option
// "fields". It finds the elements that have changed since the last read, and compares them with the store. Times and local fields
// change with each packet, so the Node ignores their changes.
//
// A BPF program could compare the elements inside the kernel. That would not be faster: most
// of the time goes into cache misses at the elements (200 ns an element in both ways, on
// Linux 6.18, with a program that changes all of them).

// inPlace is the feature that finds changes that programs make through a pointer.
type inPlace struct{ sc *Scanner }

func (p inPlace) Subscribe(on *feature.Hooks) { on.Polling.Add(p.poll) }

// poll returns a Poller that compares changed elements with the store, or nil if scans come as often as polls. The Poller does
// not look for missing keys.
func (p inPlace) poll(ctx context.Context, lease feature.Lease) feature.Poller {
	m, t := p.sc.byView[lease.Map], lease.Kernel.Fields()
	if m.Scans.Interval <= PollInterval {
		return nil
	}
	// changes remembers the last poll of each kernel map. It is nil before the first poll, and while polls are skipped.
	var changes []*hostmap.Changes
	return func(index int) feature.PollHooks {
		if index == 0 {
			if changes != nil { // A new round of polls begins, so the previous round has compared all values.
				m.delays.compared(p.sc.host.Now())
			}
			if m.scansOutpacePolls() {
				changes = nil
			} else if changes == nil {
				for _, one := range lease.Kernel.Watched() {
					changes = append(changes, t.NewChanges(one.Shape()))
				}
			}
		}
		if changes == nil {
			return feature.PollHooks{}
		}
		s := m.State.BeginScan(p.sc.host.Now(), nil, false)
		return feature.PollHooks{Read: onlyChanged(changes[index], func(e elements) error {
			return lease.Call(ctx, func() { m.State.Scanned(s, e.keys, e.values, e.n, false, e.readAt, p.sc.host.Now()) })
		})}
	}
}

// scansOutpacePolls reports whether polling a map is pointless. A poll is throttled, so on a very large map it would end later
// than the next regular scan comes. The estimate assumes that a poll does half of the work of a full scan.
func (m *Map) scansOutpacePolls() bool { return m.work.Typical()/2*pollRest > m.ScansEvery() }
