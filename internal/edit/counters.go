package edit

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/keytext"
	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// The sums of count fields are kept apart from the entries (reconcile.Counts), so a write leaves
// them alone unless it has Options.Counters. In an array, an element whose only nonzero bytes are
// counters has sums but no live entry.

// These warnings name a number that a write ignores. They pass --strict.
const (
	ignoredCounter keytext.Doubt = "a write ignores count fields: add --counters to set them"
	ignoredWindow  keytext.Doubt = "a write ignores 'count since' fields, because each host's program starts its own windows"
)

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

// noteIgnored records a warning if the write ignores a nonzero counter of a value. Omitted fields are
// zero, too, so a zero counts only in a value of all zeros, which is what people type for a reset,
// unless its text has named only other members.
func (l *list) noteIgnored(value []byte, line int) {
	if l.setsCounters || len(value) == 0 || len(l.counters) == 0 {
		return
	}
	i := noticedCounter(l.counters, value)
	if i < 0 || (l.omitsCounters && l.counters[i].Load(value) == 0) {
		return
	}
	l.warnOfCounter(l.counters[i], value, line)
}

// noticedCounter returns the index of the counter that noteIgnored warns of, or -1.
func noticedCounter(counters []schema.Counter, value []byte) int {
	if !slices.ContainsFunc(value, func(b byte) bool { return b != 0 }) {
		return 0
	}
	return slices.IndexFunc(counters, func(c schema.Counter) bool { return c.Load(value) != 0 })
}

// noteNamed records a warning if a text sets a counter to zero beside other members, which
// noteIgnored cannot see, and tells noteIgnored if the text omits all counters. value is the parsed
// text.
func (l *list) noteNamed(text string, value []byte) {
	if l.setsCounters || len(l.counters) == 0 {
		return
	}
	first, byName := firstNamed(l.counters, text, value, &l.format.Value)
	l.omitsCounters = byName && first < 0
	if first >= 0 && noticedCounter(l.counters, value) < 0 {
		l.warnOfCounter(l.counters[first], value, 0)
	}
}

// NamedCounter is noteNamed for a command that sends a value in hex, because the agent lacks its
// type. fields is that of the map's status. The Doubt is empty if there is nothing to warn of.
func NamedCounter(fields, text string, value []byte, by *layout.Layout) (subject string, _ keytext.Doubt) {
	var counters []schema.Counter
	windows := false
	for _, c := range schema.Describe(fields).Counters {
		if c.At+c.Bytes <= len(value) {
			counters = append(counters, c.Counter)
			windows = windows || c.Since
		}
	}
	i, _ := firstNamed(counters, text, value, by)
	if i < 0 || noticedCounter(counters, value) >= 0 {
		return "", ""
	}
	return counterSubject(counters[i], value, by), whyIgnored(windows)
}

// firstNamed returns the index of the first counter that a text names, or -1. byName is false for a
// text that names no members, such as hex.
func firstNamed(counters []schema.Counter, text string, value []byte, by *layout.Layout) (index int, byName bool) {
	if !strings.ContainsAny(text, "={[") {
		return -1, false
	}
	given := keytext.Given(text, by)
	if len(given) != len(value) {
		return -1, false
	}
	return slices.IndexFunc(counters, func(c schema.Counter) bool { return c.Load(given) != 0 }), true
}

func (l *list) warnOfCounter(c schema.Counter, value []byte, line int) {
	l.doubts.add(whyIgnored(l.format.hasWindows()), line, func() string { return counterSubject(c, value, &l.format.Value) })
}

func whyIgnored(hasWindows bool) keytext.Doubt {
	if hasWindows {
		return ignoredWindow
	}
	return ignoredCounter
}

func counterSubject(c schema.Counter, value []byte, by *layout.Layout) string {
	return fmt.Sprintf("the number %d for the counter %s", c.Load(value), memberName(c.At, c.Bytes, by))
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
// other fields, and the write replaces sum by numbers. A nil sum stands for zeros.
func (l *list) effectOnElement(onEntry reconcile.Effect, sum, numbers []uint64) reconcile.Effect {
	had := false
	has := false
	differs := false
	for i, c := range l.counters {
		var was uint64
		if sum != nil {
			was = sum[i] << (64 - 8*c.Bytes) >> (64 - 8*c.Bytes) // A counter of 4 bytes wraps.
		}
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
		if counted && !w.list.has(key) && it.State.PreviewEdit(key, reconcile.Content{}) == reconcile.EffectAbsent {
			w.writeKey(it, key, nil)
		}
	})
}
