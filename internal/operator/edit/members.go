package edit

import (
	"bytes"
	"slices"

	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
)

// A put replaces a whole value. But one that names some struct members may be meant to change just
// these, and it does not reach the local bytes of an existing element.

const doubtLocal keytext.Doubt = "a write does not change the local bytes of an existing element: leave them out, and change them on each host, as with bpftool"

// checkMembers doubts the value of a put, which was added last, if the map has its key and would not
// store what the value seems to mean. text and value are that value as given and in host form.
func (l *list) checkMembers(text string, value []byte) {
	f := l.format
	if l.source != nil && bytes.HasPrefix(l.source.Value, []byte("{")) {
		text = string(l.source.Value)
	}
	given := GivenBits(text, &f.Value)
	own := make([]byte, len(value))
	if f.Fields != nil {
		f.Fields.Schema().Value.MarkLocal(own, value)
	}
	key := l.last
	l.questions = append(l.questions, func(it Iteration) {
		stored, known := it.State.Store.Get(l.key(key))
		if !known || stored.Deleted {
			return
		}
		if at := firstOverlap(value, own); at >= 0 && !l.wasRead() {
			l.doubts.add(doubtLocal, 0, func() string { return "the number in " + memberAround(at, &f.Value) })
		}
		subject, doubt := OmittedMember(&f.Value, l.counters, own, given, f.Fields.ShowValue(stored.Value), value)
		l.doubts.add(doubt, 0, func() string { return subject })
	})
}

// GivenBits marks the bits of the members that the text of a value names. It returns nil for a text
// that names none, such as hex.
func GivenBits(text string, by *layout.Layout) []byte {
	given := keytext.Given(text, by)
	if given == nil {
		return nil
	}
	timed, _ := keytext.TimedValue(text, by.Bytes, *by) // The caller has parsed the text before.
	for _, time := range timed.Times {
		copy(given[time.At:], bytes.Repeat([]byte{0xff}, time.Bytes))
	}
	return given
}

// OmittedMember returns the doubt about a value that has only the given bits, if the value before it
// has another member that is replicated and not zero. local marks the bits of local fields.
func OmittedMember(by *layout.Layout, counters []schema.Counter, local, given, before, value []byte) (subject string, _ keytext.Doubt) {
	if len(given) != len(value) || len(before) != len(value) || len(local) != len(value) {
		return "", ""
	}
	omitted := make([]byte, len(value))
	whole := slices.Clone(value)
	for i, ofMembers := range GivenBits(by.Format(before), by) {
		omitted[i] = ofMembers &^ given[i] &^ local[i]
	}
	writable := *by
	for _, c := range counters {
		clear(omitted[c.At:][:c.Bytes])
		writable.Fields = slices.DeleteFunc(slices.Clone(writable.Fields), func(f layout.Field) bool { return f.Offset == 8*c.At && f.Layout.Bytes == c.Bytes })
	}
	at := firstOverlap(before, omitted)
	if at < 0 {
		return "", ""
	}
	for i := range whole {
		whole[i] |= before[i] & omitted[i]
	}
	return "the value omits " + memberAround(at, by), keytext.Doubt("that would become zero. Give it as 0, or to keep it, write '" + writable.Format(whole) + "'")
}

// firstOverlap returns the index of the first byte that has a bit in both a and b, or -1.
func firstOverlap(a, b []byte) int {
	for i := range min(len(a), len(b)) {
		if a[i]&b[i] != 0 {
			return i
		}
	}
	return -1
}

// memberAround returns the name of the struct member that has a byte of the value.
func memberAround(at int, by *layout.Layout) string {
	for _, member := range slices.Backward(by.Fields) {
		if member.Offset/8 <= at && member.Name != "" {
			return "value." + member.Name
		}
	}
	return memberName(at, 1, by)
}
