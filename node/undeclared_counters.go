package node

import (
	"bytes"
	"context"
	"log/slog"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/finding"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

const (
	followedEntries = 16 // followedEntries is how many entries of a map are sampled at a time.
	judgedTicks     = 5  // The samples are judged after this many ticks.
	keptTicks       = 40 // The samples are forgotten after this many ticks.
)

// undeclaredCounters is the feature that notices counters without a field. Traffic may begin at any
// time, and only one element of many may count, so the first scans that the feature sampling uses
// would not do. Instead, this feature follows a few entries that this host's programs change, and
// passes one change of each in a tick to package advisor. It reads no kernel map and no program.
type undeclaredCounters struct {
	log        *slog.Logger
	self       string
	newSampler func(*feature.Map) *advisor.Sampler
	maps       map[*feature.Map]*counterSearch
}

// counterSearch is the state of one map. The search ends when it has found counters.
type counterSearch struct {
	entries []followedEntry
	sampler *advisor.Sampler // sampler is nil until a followed entry changes.
	ticks   int              // ticks counts the ticks since the sampler was last reset.
	found   []string         // found has the names of the counters.
}

// followedEntry is an entry that this host has written.
type followedEntry struct {
	slot          crdt.Slot
	key, value    []byte // value is empty while the entry is deleted.
	before, after []byte // These are the values around this host's latest change in this tick, or empty.
	unsampled     bool   // A host has changed the entry in this tick.
	busy          bool   // A host has changed the entry since the samples were last judged.
}

func (f *undeclaredCounters) Subscribe(on *feature.Hooks) {
	f.maps = make(map[*feature.Map]*counterSearch)
	restart := func(b *feature.Map) { f.maps[b] = &counterSearch{} }
	on.Added.Add(restart)
	on.Redefined.Add(restart)
	on.Rebound.Add(restart)
	on.Removed.Add(func(b *feature.Map) { delete(f.maps, b) })
	on.Executed.Add(f.follow)
	on.Maintain.Add(f.maintain)
}

// follow notes how the followed entries have changed, and follows more of those in r.Save.
func (f *undeclaredCounters) follow(b *feature.Map, r reconcile.Ready) {
	s := f.maps[b]
	if s == nil || s.found != nil || len(r.Save) == 0 || b.HasBuiltInProfile() || b.Shape.ValueBytes > sample.MostJudged {
		return
	}
	for i := range s.entries {
		was := &s.entries[i]
		switch e, _ := b.State.Store.At(was.slot); {
		case !bytes.Equal(e.Key, was.key): // The store has released the slot.
			was.value = was.value[:0]
		case !bytes.Equal(e.Value, was.value):
			if e.Version.Member == f.self && !e.Deleted && len(was.value) > 0 {
				was.before, was.after = append(was.before[:0], was.value...), append(was.after[:0], e.Value...)
			}
			was.value, was.unsampled = append(was.value[:0], e.Value...), true
		}
	}
	for _, slot := range r.Save[:min(len(r.Save), followedEntries)] {
		if len(s.entries) == followedEntries {
			return
		}
		e, known := b.State.Store.At(slot)
		if known && !e.Deleted && e.Version.Member == f.self && !slices.ContainsFunc(s.entries, func(o followedEntry) bool { return o.slot == slot }) {
			s.entries = append(s.entries, followedEntry{slot: slot, key: bytes.Clone(e.Key), value: bytes.Clone(e.Value)})
		}
	}
}

// maintain samples the changes of this tick. Now and then it judges the samples, and makes room for
// other entries in place of those that do not change.
func (f *undeclaredCounters) maintain(_ context.Context, b *feature.Map, _ int64) {
	s := f.maps[b]
	if s == nil || len(s.entries) == 0 || b.Kernel == nil {
		return
	}
	for i := range s.entries {
		if e := &s.entries[i]; e.unsampled {
			if s.sampler == nil {
				s.sampler = f.newSampler(b)
			}
			s.sampler.AddEntry(e.key, e.value, e.before, e.after)
			e.after, e.unsampled, e.busy = e.after[:0], false, true
		}
	}
	if s.ticks++; s.ticks%judgedTicks != 0 {
		return
	}
	s.entries = slices.DeleteFunc(s.entries, func(e followedEntry) bool { return !e.busy })
	for i := range s.entries {
		s.entries[i].busy = false
	}
	if len(s.entries) > 0 {
		if found := s.sampler.Counters(); found != nil {
			*s = counterSearch{found: found}
			f.log.Warn(advisor.UndeclaredCounters(b.MapConfig, b.Shape, found).String(), "map", b.Name)
		}
	}
	if s.ticks >= keptTicks && s.sampler != nil {
		s.sampler.Reset()
		s.ticks = 0
	}
}

// addFindings appends a finding for each of the maps that has undeclared counters, unless the
// list has one already. An audit returns no other finding of the kind Question.
func (f *undeclaredCounters) addFindings(list finding.List, maps []*feature.Map) finding.List {
	for _, b := range maps {
		if s := f.maps[b]; s != nil && s.found != nil && len(list.OfMap(b.Name).OfKind(finding.Question)) == 0 {
			list = append(list, advisor.UndeclaredCounters(b.MapConfig, b.Shape, s.found))
		}
	}
	return list
}

// without removes the counters of b from fields, which has the format of advisor.FieldsText. The
// status would otherwise ask to make these counters local, right beside the finding with the choice.
func (f *undeclaredCounters) without(b *feature.Map, fields string) string {
	s := f.maps[b]
	return strings.Join(slices.DeleteFunc(strings.Split(fields, ", "), func(line string) bool {
		name, _, _ := strings.Cut(line, ": ")
		return s != nil && slices.Contains(s.found, name)
	}), ", ")
}
