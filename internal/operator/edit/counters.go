package edit

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/internal/reconcile"
)

// The sums of count fields are kept apart from the entries (counter.Counts), so a write leaves
// them alone unless it has Options.Counters. In an array, an element whose only nonzero bytes are
// counters has sums but no live entry.

const doubtCounter keytext.Doubt = "a write leaves count fields alone: add --counters to set them, or leave them out"

// counters returns the places of the map's count fields.
func (f *Format) counters() []schema.Counter {
	if f.Fields == nil {
		return nil
	}
	return f.Fields.Schema().Value.Counters()
}

// hasWindows reports whether the map's counters are of the kind 'count since'.
func (f *Format) hasWindows() bool {
	return f.Fields != nil && f.Fields.Schema().Value.Since().Bytes > 0
}

// memberName returns a name that the option "fields" accepts for some bytes of the value.
func memberName(at, bytes int, by *layout.Layout) string {
	for _, member := range by.Fields {
		if member.Offset == 8*at && member.Layout.Bytes == bytes && member.Name != "" {
			return "value." + member.Name
		}
	}
	return fmt.Sprintf("value[%d:%d]", at, at+bytes)
}

// checkCounters returns an error if this member cannot set the map's counters.
func (m *Map) checkCounters() error {
	switch unfilled := cmp.Or(m.Unfilled, m.CountsUnfilled); {
	case len(m.Format.counters()) == 0:
		return fmt.Errorf("map %s has no count fields: leave out --counters, or declare the counters in the map's option 'fields'", m.Name)
	case m.Format.hasWindows():
		return fmt.Errorf("map %s has 'count since' fields, which cannot be set, because each host's program starts its own windows: leave out --counters", m.Name)
	case unfilled != "":
		return fmt.Errorf("map %s: this member cannot tell yet which counts --counters must replace (%s): run 'mapgossip status --wait 5m' first", m.Name, unfilled)
	}
	return nil
}

// noteCounters checks the counters in the value that was added last, which the write leaves alone.
// Each number that the input gives must equal its sum, as a zero does for a new key, unless a read
// has returned the entry.
func (l *list) noteCounters(value []byte, line int) {
	if l.setsCounters || len(value) == 0 || len(l.counters) == 0 {
		return
	}
	// Hex has a zero for each counter that it omits. But a value of all zeros is how people type a reset.
	isReset := l.given == nil && len(bytes.TrimLeft(value, "\x00")) == 0
	key := l.last
	for i, c := range l.counters {
		number := c.Load(value)
		isNamed := l.given != nil && c.Load(l.given) != 0
		if l.wasRead() {
			if l.isDump && number != 0 {
				l.noteLeftOut(memberName(c.At, c.Bytes, &l.format.Value))
			}
			continue
		}
		if number == 0 && !isNamed && !isReset {
			continue
		}
		l.questions = append(l.questions, func(it Iteration) {
			if number != l.sumOf(i, it.Counts.Sum(l.key(key))) {
				l.doubts.add(doubtCounter, line, func() string { return counterSubject(c, number, &l.format.Value) })
			}
		})
	}
}

// noteMembers records which members the text of a value names, or the JSON from which the text comes.
func (l *list) noteMembers(text string, value []byte) {
	if l.setsCounters || len(l.counters) == 0 {
		return
	}
	if l.sourceNamesMembers() {
		l.given = keytext.Given(string(l.source.Value), &l.format.Value)
		return
	}
	l.given = keytext.Given(text, &l.format.Value)
	// A script must not pass while its keys are new, and fail once they have counted.
	subject, doubt := NamedCounter(l.counters, text, value, &l.format.Value)
	l.doubts.add(doubt, 0, func() string { return subject })
}

// NamedCounter returns the doubt about the text of a value that names one of the counters, or "".
func NamedCounter(counters []schema.Counter, text string, value []byte, by *layout.Layout) (subject string, _ keytext.Doubt) {
	given := keytext.Given(text, by)
	for _, c := range counters {
		if c.At+c.Bytes <= len(given) && c.Load(given) != 0 {
			return counterSubject(c, c.Load(value), by), doubtCounter
		}
	}
	return "", ""
}

func counterSubject(c schema.Counter, number uint64, by *layout.Layout) string {
	return fmt.Sprintf("the number %d for the counter %s", number, memberName(c.At, c.Bytes, by))
}

// sumOf returns the sum of one counter as its field holds it. A nil sum stands for zeros.
func (l *list) sumOf(counter int, sum []uint64) uint64 {
	if sum == nil {
		return 0
	}
	unused := 64 - 8*l.counters[counter].Bytes // A counter of 4 bytes wraps.
	return sum[counter] << unused >> unused
}

// addCounters adds the counters of another CPU's value to those of sum.
func (l *list) addCounters(sum, value []byte) {
	for _, c := range l.counters {
		c.Store(sum, c.Load(sum)+c.Load(value))
	}
}

// numbers returns the counters of a value, or nil if the write leaves the element's sums alone. A
// nil value is a delete, which drops the sums by itself, except in an array.
func (l *list) numbers(value []byte) []uint64 {
	if !l.setsCounters || value == nil && !l.format.Shape.IsArray() {
		return nil
	}
	numbers := make([]uint64, len(l.counters))
	if value != nil {
		for i, c := range l.counters {
			numbers[i] = c.Load(value)
		}
	}
	return numbers
}

// effectOnElement returns the effect of a write on the whole element. onEntry is its effect on the
// other fields, and the write replaces sum by numbers.
func (l *list) effectOnElement(onEntry reconcile.Effect, sum, numbers []uint64) reconcile.Effect {
	had := false
	has := false
	differs := false
	for i := range l.counters {
		was := l.sumOf(i, sum)
		had = had || was != 0
		has = has || numbers[i] != 0
		differs = differs || was != numbers[i]
	}
	existed := onEntry != reconcile.EffectAbsent && onEntry != reconcile.EffectAdded || had && l.format.Shape.IsArray()
	exists := onEntry != reconcile.EffectAbsent && onEntry != reconcile.EffectDeleted || has
	switch {
	case !existed && !exists:
		return reconcile.EffectAbsent
	case !existed:
		return reconcile.EffectAdded
	case !exists:
		return reconcile.EffectDeleted
	case !differs && (onEntry == reconcile.EffectRenewed || onEntry == reconcile.EffectAbsent):
		return reconcile.EffectRenewed
	}
	return reconcile.EffectChanged
}

// zeroUnlisted sets the counters to zero in those elements of an array that the list lacks, and
// that deleteUnlisted does not find because they have no live entry.
func (w *writer) zeroUnlisted(ctx context.Context) error {
	if !w.list.setsCounters || !w.Format.Shape.IsArray() {
		return nil
	}
	return w.each(ctx, w.Format.Shape.MaxEntries, func(it Iteration, index int) {
		key := binary.NativeEndian.AppendUint32(nil, uint32(index))
		counted := slices.ContainsFunc(it.Counts.Sum(key), func(n uint64) bool { return n != 0 })
		if counted && !w.list.has(key) && it.State.PreviewEdit(key, engine.Content{}) == reconcile.EffectAbsent {
			w.writeKey(it, key, nil)
		}
	})
}
