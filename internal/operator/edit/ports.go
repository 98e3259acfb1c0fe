package edit

import (
	"bytes"
	"encoding/json"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
)

// notePorts checks the ports in the JSON of the entry that was added last. A read prints a port whose
// byte order is open as a number in host order. So such a number is plain if the entry has it already.
func (l *list) notePorts(line int) {
	if l.isDump && l.wasRead() {
		return
	}
	f := l.format
	e := l.source
	i := l.last
	ask := func(doubt keytext.Doubt, what string, input json.RawMessage, isPlain func(stored []byte) bool) {
		if doubt == "" {
			return
		}
		l.questions = append(l.questions, func(it Iteration) {
			if stored, known := it.State.Store.Get(l.key(i)); !known || !isPlain(stored.Value) {
				l.doubts.add(doubt, line, func() string { return what + " " + keytext.Shorten(string(input)) })
			}
		})
	}
	ask(f.Declared.OfKeyJSON(e.Key, &f.Shape, &f.Key), "key", e.Key, func([]byte) bool { return true })
	if l.valueAt(i) != nil && l.sourceNamesMembers() {
		hasPorts := func(stored []byte) bool { return samePorts(&f.Value, stored, l.valueAt(i)) }
		ask(keytext.OfPorts(string(e.Value), &f.Value), "value", e.Value, hasPorts)
	}
}

// samePorts reports whether two values agree in the ports whose byte order is open.
func samePorts(by *layout.Layout, a, b []byte) bool {
	if len(a) != len(b) {
		return false
	}
	for _, path := range layout.PlainPorts(*by) {
		port, _ := by.Find(path) // PlainPorts has found it.
		if !bytes.Equal(a[port.Offset/8:][:2], b[port.Offset/8:][:2]) {
			return false
		}
	}
	return true
}
