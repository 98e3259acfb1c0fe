package edit

import (
	"math"
	"slices"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
)

// A put replaces a whole value. But one that names some struct members may be meant to change just
// these, and it does not reach the local bytes of an existing element.

const doubtLocal keytext.Doubt = "a write does not change the local bytes of an existing element: leave them out, and change them on each host, as with bpftool"

// checkMembers doubts the value of a put, which was added last, if the map has its key and would not
// store what the value seems to mean. text and value are that value as given and in host form.
func (l *list) checkMembers(text string, value []byte) {
	f := l.format
	if l.sourceNamesMembers() {
		text = string(l.source.Value)
	}
	put := PartialValue{Layout: &f.Value, Counters: l.counters, SetsCounters: l.setsCounters,
		Given: keytext.Given(text, &f.Value), Value: keytext.Timed{Bytes: value, Times: l.timed.Times}}
	local := make([]byte, len(value))
	if f.Fields != nil {
		f.Fields.Schema().Value.MarkLocal(local, value)
	}
	key := l.last
	l.questions = append(l.questions, func(it Iteration) {
		existing := it.valuesOf(l.key(key))
		ignored := intersect(value, local)
		at := slices.IndexFunc(ignored, func(b byte) bool { return b != 0 })
		if at >= 0 && len(existing) > 0 && !l.wasRead() {
			name := memberName(at, 1, &f.Value)
			if path, _ := layout.FirstMember(&f.Value, ignored); path != "" {
				name = "value" + path
			}
			l.doubts.add(doubtLocal, 0, func() string { return "the number in " + name })
		}
		for _, before := range existing {
			if subject, doubt := put.OmittedMember(f.Fields.ShowValue(before), local); doubt != "" {
				l.doubts.add(doubt, 0, func() string { return subject })
				return
			}
		}
	})
}

// sourceNamesMembers reports whether the latest value comes from an object or an array in JSON.
func (l *list) sourceNamesMembers() bool {
	return l.source != nil && len(l.source.Value) > 0 && (l.source.Value[0] == '{' || l.source.Value[0] == '[')
}

// valuesOf returns the values that a write of a key would replace, in shared form and the newest
// first. The kernel map may have a change that the agent has not scanned yet.
func (it Iteration) valuesOf(key []byte) (values [][]byte) {
	var ours policy.Copy
	slot, known := it.State.Store.Find(key)
	if known {
		ours = it.State.Backlog.Copy(slot)
	}
	if !ours.Pending { // A pending entry replaces the element anyway.
		cpus, _ := it.Kernel.Contents(key) // A map that cannot be read has only its entries to lose.
		for _, element := range cpus {
			if element.Present {
				values = append(values, element.Value)
			}
		}
	}
	if known && !ours.Deleted {
		values = append(values, ours.Value)
	}
	return values
}

// PartialValue is the value of a put in host form, which may name only some struct members.
type PartialValue struct {
	Layout       *layout.Layout
	Counters     []schema.Counter
	SetsCounters bool   // SetsCounters is Options.Counters.
	Given        []byte // Given is the result of keytext.Given.
	Value        keytext.Timed
}

// OmittedMember returns a doubt if the value omits a member that is replicated, and is not zero in the
// value before it. Otherwise it returns "". local marks the bits of local fields.
func (p PartialValue) OmittedMember(before, local []byte) (subject string, _ keytext.Doubt) {
	if p.Given == nil || len(before) != len(p.Given) {
		return "", ""
	}
	counted := make([]byte, len(before))
	for _, c := range p.Counters {
		c.Store(counted, math.MaxUint64)
	}
	lost := make([]byte, len(before))
	whole := make([]byte, len(before))
	for i := range before {
		lost[i] = before[i] &^ (p.Given[i] | local[i] | counted[i])
		whole[i] = p.Value.Bytes[i] | lost[i]
	}
	path, found := layout.FirstMember(p.Layout, lost)
	if !found {
		return "", ""
	}
	writable := *p.Layout
	if !p.SetsCounters {
		writable = layout.Hide(writable, counted)
	}
	advice := layout.FormatInput(writable, whole, p.Value.Times)
	return "the value omits value" + path, keytext.Doubt("that would become zero. Give it as 0, or to keep it, write '" + advice + "'")
}

// intersect returns the bits that both a and b have.
func intersect(a, b []byte) []byte {
	both := slices.Clone(a)
	for i := range both {
		both[i] &= b[i]
	}
	return both
}
