package hostmap

import (
	"errors"
	"fmt"
	"math/bits"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/counter"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// checkCounters returns an error if the number of count fields does not suit the map's type or options.
func checkCounters(c option.MapConfig, counters int, shape mapwatch.Shape) error {
	switch {
	case counters == 0 && c.PerCPU == option.PerCPUSum:
		return fmt.Errorf("%w: percpu=%s adds up the counters of all CPUs and hosts: say which these are, by fields of the kind count", option.ErrConfig, option.PerCPUSum)
	case counters == 0:
	case shape.IsPerCPU() && c.PerCPU != option.PerCPUSum:
		return fmt.Errorf("%w: with percpu=%s, each CPU's counters stay its own: make them local, or write percpu=%s", option.ErrConfig, c.PerCPU, option.PerCPUSum)
	case option.HasCopies(c):
		return fmt.Errorf("%w: count fields are for a single map, and %s stands for several or has into: make them local", option.ErrConfig, c.Target)
	case counters > mapwatch.CountersLimit:
		return fmt.Errorf("%w: the values have %d count fields, and at most %d are possible", option.ErrConfig, counters, mapwatch.CountersLimit)
	}
	return nil
}

// openTally returns the mapwatch.Tally that reads a map's counters and adds the counts of other
// hosts to them.
func (o *Opener) openTally(t *Translated, value layout.Layout) (mapwatch.Tally, error) {
	if t.noInPlace != nil { // Without in-place writes, the agent would overwrite the counters with stale values.
		return nil, fmt.Errorf("count fields: %w", t.noInPlace)
	}
	places := make([]mapwatch.Counter, len(t.counters))
	for i, c := range t.counters {
		places[i] = mapwatch.Counter(c)
	}
	if since := t.schema.Value.Since(); since.Bytes > 0 {
		return openWindows(t, mapwatch.Counter(since), places, value, o.Member, o.Kernel.Now)
	}
	if t.Map.Shape().Evicts() && bits.OnesCount16(t.schema.Value.Rising()) < len(places) {
		return nil, plainCountError{}
	}
	return t.Map.Tally(places, value)
}

// plainCountError refuses a counter that may fall in an LRU map. It is a mapwatch.ErrUnsupported,
// but lacks the text of that error, because no other kernel would help.
type plainCountError struct{}

func (plainCountError) Error() string {
	return "in an LRU map, the agent cannot tell an eviction from a subtraction, so a plain 'count' does not work: " +
		"write 'count up' if programs only add, 'count since' for a rate limit in windows, or 'local' for each host's own count"
}

func (plainCountError) Unwrap() error { return mapwatch.ErrUnsupported }

// Numbers returns how many counter values members exchange for each element.
func (m *Translated) Numbers() int {
	if m == nil {
		return 0
	}
	if m.Windows() != nil {
		return 2 * len(m.counters)
	}
	return len(m.counters)
}

// Counting describes the map's counters. The caller adds this host's part in them.
func (m *Translated) Counting() counter.Counting {
	how := counter.Counting{Rising: m.schema.Value.Rising(), Windows: m.Windows() != nil}
	how.Evicts = m.Map.Shape().Evicts() && !how.Windows
	how.Narrow = narrowOf(m.counters)
	return how
}

// narrowOf returns a bit for each counter of 4 bytes.
func narrowOf(counters []schema.Counter) (narrow uint16) {
	for i, c := range counters {
		if c.Bytes == 4 {
			narrow |= 1 << i
		}
	}
	return narrow
}

// ProvenanceAfter returns where the counters' numbers come from, if this host has replicated the map
// with another layout before. described is the String of that layout's Translated. counted has the
// count fields of all earlier layouts: a local field still holds the sum that it had as a counter.
func (m *Translated) ProvenanceAfter(described string, counted []string) []counter.Provenance {
	provenance := make([]counter.Provenance, len(m.counters))
	for i, c := range m.counters {
		provenance[i] = counter.FromShared
		if schema.WasLocal(described, c) && !schema.WasCounted(counted, c) {
			provenance[i] = counter.FromPrograms
		}
	}
	return provenance
}

// Noted calls mapwatch.Tally.Noted. The map must have count fields.
func (m *Translated) Noted() (counters uint16, found bool) { return m.tally.Noted() }

// KeepsNotes reports whether the kernel notes what other hosts add to the map's counters.
func (m *Translated) KeepsNotes() bool { return m != nil && m.tally != nil && m.Windows() == nil }

// Redeclare calls mapwatch.Tally.Redeclare. It does nothing in a map without counters.
func (m *Translated) Redeclare(counters uint16) {
	if m.tally != nil {
		m.tally.Redeclare(counters)
	}
}

// HasSum reports whether the count fields of a kernel element hold the totals in sum, one for each
// field. In a per-CPU map, the values of all CPUs are added first. A nil sum stands for zeros.
func (m *Translated) HasSum(element []byte, sum []uint64) bool {
	shape := m.Map.Shape()
	for i, c := range m.counters {
		left := uint64(0)
		if sum != nil {
			left = sum[i]
		}
		for cpu := range max(shape.CPUs, 1) {
			left -= c.Load(shape.Slot(element, cpu))
		}
		if left != 0 && (c.Bytes == 8 || uint32(left) != 0) {
			return false
		}
	}
	return true
}

// Counters returns the numbers in the count fields of one value, or nil if the value is nil.
func (m *Translated) Counters(value []byte) []uint64 {
	if value == nil {
		return nil
	}
	numbers := make([]uint64, len(m.counters))
	for i, c := range m.counters {
		numbers[i] = c.Load(value)
	}
	return numbers
}

// Exchange adds the counts of other hosts to the kernel element of each op, and reads what this host's
// programs have counted. It sets each Err. The keys are in shared form, as the store has them.
func (m *Translated) Exchange(ops []mapwatch.TallyOp) {
	if !m.schema.Key.Has() {
		m.tally.Exchange(ops)
		return
	}
	own := make([]mapwatch.TallyOp, 0, len(ops))
	of := make([]int, 0, len(ops))
	for i, op := range ops {
		key, err := m.HostKey(op.Key)
		if err != nil { // A key without a host form cannot be in the kernel map.
			ops[i].Err = errors.Join(mapwatch.ErrNotFound, err)
			continue
		}
		op.Key = key
		own = append(own, op)
		of = append(of, i)
	}
	m.tally.Exchange(own)
	for i, at := range of {
		ops[at].Err = own[i].Err
	}
}

// Forget discards the record of how much of an element's counts came from other hosts, so that a new
// element with this key starts afresh. Call it when the element is deleted. The key is in shared form.
func (m *Translated) Forget(key []byte) {
	if key, err := m.HostKey(key); err == nil {
		_ = m.tally.Forget(key) // After a failure, the key's bookkeeping is freed with the kernel map.
	}
}

// Author returns the random ID under which this host publishes what its programs have counted. The
// map must have count fields.
func (m *Translated) Author() uint64 { return m.tally.Author() }

// StoreSum writes the cluster-wide sums into the count fields of a value in shared form. A nil sum
// writes zeros.
func (m *Translated) StoreSum(value []byte, sum []uint64) {
	// A rate limiter resets its counters at different times on each host, so the hosts have no
	// common sum.
	if m.Windows() != nil {
		sum = nil
	}
	for i, counter := range m.counters {
		if sum == nil {
			counter.Store(value, 0)
		} else {
			counter.Store(value, sum[i])
		}
	}
}
