package fake

import (
	"bytes"
	"iter"
	"slices"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// Sizes of the real capture programs, where they affect behaviour.
const (
	recordHeader = 48       // bytes of a record without key and value
	scratchBytes = 32 << 10 // a larger record has only the key
)

// captureLocked runs the hooks after an operation of a program on m. failed
// operations are hooked as well.
func (m *Map) captureLocked(kind mapwatch.Kind, key, value []byte, cpu uint32, failed bool) {
	change := mapwatch.Change{Kind: kind, Key: key, Value: value, CPU: cpu, Context: mapwatch.Context(cpu + 1)}
	var hooks []hookRun
	for c, slot := range m.hookedLocked() {
		if failed && !m.blind(c.modes[slot], kind) {
			c.counts[slot].Failed++
		} else {
			hooks = append(hooks, hookRun{c, slot})
		}
	}
	if len(hooks) == 0 {
		return
	}
	// A fault affects a write once, however many captures there are.
	lost := strike(&m.faults.lose)
	reverse := !lost && strike(&m.faults.reverse)
	by, loss := m.writer, m.faults.loss
	record := func() {
		change.Captured = m.k.nowLocked()
		for _, h := range hooks {
			if lost {
				h.capture.loseLocked(h.slot, loss)
			} else {
				h.capture.submitLocked(h.slot, change, by, reverse)
			}
		}
	}
	if !strike(&m.faults.stall) {
		record()
		return
	}
	change.Key, change.Value = bytes.Clone(key), bytes.Clone(value)
	m.k.stallLocked(m.faults.stallFor, &change, record)
}

// hookRun is one run of a hook.
type hookRun struct {
	capture *capture
	slot    int
}

// appliedLocked runs the hooks after an apply. The write counts as ours if
// there is a watch, and as a write of others if there is none.
func (m *Map) appliedLocked(op mapwatch.Op, failed bool) {
	change := mapwatch.Change{Kind: mapwatch.Deleted, Key: op.Key}
	if !op.Delete {
		change.Kind, change.Value = m.recorded(op.Value)
	}
	for c, slot := range m.hookedLocked() {
		switch {
		case c.watch != nil:
			c.counts[slot].Own++
		case failed && !m.blind(c.modes[slot], change.Kind):
			c.counts[slot].Failed++
		default:
			change.Captured = m.k.nowLocked()
			c.submitLocked(slot, change, writer{}, false)
		}
	}
}

// blind reports whether hooks of that mode run before the operation and so do
// not see its result.
func (m *Map) blind(mode mapwatch.Mode, kind mapwatch.Kind) bool {
	return mode == mapwatch.ModeFentry && (kind == mapwatch.Updated || m.shape.IsArray())
}

// recorded returns what hooks report of an update: in a per-CPU map, the value that a program
// wrote for its CPU, or the first one of a system call.
func (m *Map) recorded(value []byte) (mapwatch.Kind, []byte) {
	value = value[:m.shape.ValueBytes]
	if m.absent(value) {
		return mapwatch.Deleted, nil
	}
	return mapwatch.Updated, value
}

// hookedLocked yields the captures that hook m, each with the index of m.
func (m *Map) hookedLocked() iter.Seq2[*capture, int] {
	return func(yield func(*capture, int) bool) {
		if m.k.silent != "" {
			return
		}
		for _, c := range m.k.captures {
			slot := slices.Index(c.maps, m)
			if slot >= 0 && c.modes[slot] != mapwatch.ModeScan && !yield(c, slot) {
				return
			}
		}
	}
}

func (c *capture) submitLocked(slot int, change mapwatch.Change, by writer, reverse bool) {
	change.Map = slot
	change.Key, change.Value = bytes.Clone(change.Key), bytes.Clone(change.Value)
	c.signLocked(&change, by)
	size := recordHeader + len(change.Key) + len(change.Value)
	if c.maps[slot].blind(c.modes[slot], change.Kind) || change.Kind == mapwatch.Updated && size > min(scratchBytes, c.ring) {
		change.Kind, change.Value = mapwatch.Touched, nil
		size = recordHeader + len(change.Key)
	}
	if change.Kind == mapwatch.Evicted {
		change.LastValue, change.Value = change.Value, nil
		if size > min(scratchBytes, c.ring) {
			size -= len(change.LastValue)
			change.LastValue = nil
		}
	}
	if c.used+size > c.ring {
		c.loseLocked(slot, Dropped)
		return
	}
	c.used += size
	c.counts[slot].Captured++
	switch start := c.reversed[slot]; {
	case reverse && start >= 0:
		c.records = slices.Insert(c.records, start, change)
		for other := range c.reversed {
			if other != slot && c.reversed[other] >= start {
				c.reversed[other]++
			}
		}
	case reverse:
		c.reversed[slot] = len(c.records)
		fallthrough
	default:
		c.records = append(c.records, change)
	}
	c.wakeLocked()
}

func (c *capture) loseLocked(slot int, loss Loss) {
	switch loss {
	case Silent:
		return
	case Dropped:
		c.counts[slot].Dropped++
		c.dropsEnd[slot] = c.read + len(c.records)
		c.rescan[slot] = true
	case Missed:
		for i, mode := range c.modes {
			if mode != mapwatch.ModeScan {
				c.counts[i].Missed++
				c.rescan[i] = true
			}
		}
	}
	c.wakeLocked()
}
