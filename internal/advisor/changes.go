package advisor

import (
	"bytes"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

// A map's first scans do not show its purpose to an agent that may not read programs. Traffic may
// begin at any time, only one element of many may count, and a scan cannot tell this host's changes
// from those of other hosts. So a Monitor follows a few entries that this host changes.

const (
	followedEntries = 16 // followedEntries is how many entries of a map are sampled at a time.
	judgedTicks     = 5  // The samples are judged after this many ticks.
	keptTicks       = 40 // The samples are forgotten after this many ticks.
)

// changes is the sampling of the entries that this host changes.
type changes struct {
	entries []followedEntry
	sampler *Sampler // sampler is nil until a followed entry changes.
	ticks   int      // ticks counts the ticks since the samples were last forgotten.
	ended   bool     // ended is true once further samples cannot improve the judgement.
}

// followedEntry is an entry that this host has written.
type followedEntry struct {
	slot          crdt.Slot
	key, value    []byte // value is empty while the entry is deleted.
	before, after []byte // These are the values around this host's latest change in this tick, or empty.
	unsampled     bool   // A host has changed the entry in this tick.
	busy          bool   // A host has changed the entry since the samples were last judged.
}

// ForgetPurpose starts the judgement anew, because another program may use the map.
func (m *Monitor) ForgetPurpose() {
	m.changes = changes{}
	m.judgement = sample.Judgement{}
}

// Follow notes how the followed entries have changed, and follows more of the changed entries that
// the member self has written.
func (m *Monitor) Follow(store *crdt.Store, changed []crdt.Slot, self string) {
	c := &m.changes
	if c.ended {
		return
	}
	for i := range c.entries {
		was := &c.entries[i]
		switch e, _ := store.At(was.slot); {
		case !bytes.Equal(e.Key, was.key): // The store has released the slot.
			was.value = was.value[:0]
		case !bytes.Equal(e.Value, was.value):
			if e.Version.Member == self && !e.Deleted && len(was.value) > 0 {
				was.before, was.after = append(was.before[:0], was.value...), append(was.after[:0], e.Value...)
			}
			was.value = append(was.value[:0], e.Value...)
			was.unsampled = true
		}
	}
	for _, slot := range changed[:min(len(changed), followedEntries)] {
		if len(c.entries) == followedEntries {
			return
		}
		e, known := store.At(slot)
		isOwn := known && !e.Deleted && e.Version.Member == self
		if isOwn && !slices.ContainsFunc(c.entries, func(o followedEntry) bool { return o.slot == slot }) {
			c.entries = append(c.entries, followedEntry{slot: slot, key: bytes.Clone(e.Key), value: bytes.Clone(e.Value)})
		}
	}
}

// Tick samples the changes since the previous call. Now and then it judges the samples, and returns
// the advice if that rests on better evidence than the advice so far.
func (m *Monitor) Tick(config option.MapConfig, shape mapwatch.Shape, newSampler func() *Sampler) (advice status.Finding, isNew bool) {
	c := &m.changes
	if !c.sample(newSampler) {
		return advice, false
	}
	j := shown(c.sampler.Judge(config.Name, shape, false))
	if c.ticks >= keptTicks {
		c.sampler.samples = withoutSamples(c.sampler.samples)
		c.ticks = 0
	}
	advice, has := PurposeFinding(j, config, shape)
	if !has || weightOf(j) <= weightOf(m.judgement) {
		return advice, false
	}
	m.judgement = j
	m.types = withoutSamples(c.sampler.samples)
	mayBeLimit := j.Start != "" || j.Limit.Purpose != sample.Connections
	if j.Limit.Sure || !mayBeLimit {
		*c = changes{ended: true}
	}
	return advice, true
}

func withoutSamples(w *sample.Watched) *sample.Watched {
	return &sample.Watched{Key: w.Key, Value: w.Value, NoCounts: w.NoCounts}
}

// weightOf ranks judgements by their evidence. A window looks like a plain counter until its first
// reset is seen.
func weightOf(j sample.Judgement) int {
	switch {
	case j.Limit.Sure:
		return 3
	case j.Purpose == sample.Windows, j.Purpose == sample.TokenBuckets:
		return 2
	}
	return min(len(j.Counters), 1)
}

// sample records the changes of this tick, and reports whether a judgement is due. Before each
// judgement, it stops following the entries that do not change, so that others take their place.
func (c *changes) sample(newSampler func() *Sampler) (due bool) {
	if len(c.entries) == 0 {
		return false
	}
	for i := range c.entries {
		e := &c.entries[i]
		if !e.unsampled {
			continue
		}
		if c.sampler == nil {
			c.sampler = newSampler()
		}
		c.sampler.addEntry(e)
		e.after = e.after[:0]
		e.unsampled = false
		e.busy = true
	}
	c.ticks++
	if c.ticks%judgedTicks != 0 {
		return false
	}
	c.entries = slices.DeleteFunc(c.entries, func(e followedEntry) bool { return !e.busy })
	for i := range c.entries {
		c.entries[i].busy = false
	}
	return len(c.entries) > 0
}

// addEntry records an entry that has changed, in shared form.
func (s *Sampler) addEntry(e *followedEntry) {
	if s.view.Begin(false) != nil {
		return
	}
	now, err := s.view.Monotonic()
	if err == nil && len(e.value) > 0 {
		sample.AddShared(s.samples, e.key, e.value, now, s.view.Host())
	}
	if err == nil && len(e.after) > 0 {
		sample.AddChange(s.samples, e.key, e.before, e.after, now, s.view.Host())
	}
}
