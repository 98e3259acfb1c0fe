package wire

import (
	"reflect"
	"testing"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/vmihailenco/msgpack/v5"
)

// Report.Origin, the time at which a store began, survives encoding. It travels as a special
// watermark, which must not appear among the members' watermarks.
func TestOriginTravels(t *testing.T) {
	for _, origin := range []int64{0, 1e9, 1_800_000_000e9} {
		sent := crdt.Report{Floor: 4, Origin: origin, Marks: []crdt.Mark{{Member: "host-a", Has: 5}}}
		w := &writer{}
		w.enc = msgpack.NewEncoder(&w.buf)
		w.report(sent)
		r := newReader(w.buf.Bytes())
		r.left = 1
		if got := r.report(); r.end() != nil || !reflect.DeepEqual(got, sent) {
			t.Errorf("sent %+v, got %+v: %v", sent, got, r.end())
		}
	}
}

// State of 0.3.0 or older can have the Origin of another member as an ordinary watermark.
// That watermark must not be sent as this store's Origin, or members that sync from this store
// would mistake older, deleted entries for new ones.
func TestSavedOriginMarkIsNotSent(t *testing.T) {
	w := &writer{}
	w.enc = msgpack.NewEncoder(&w.buf)
	w.report(crdt.Report{Marks: []crdt.Mark{{Member: originMark, Has: lastOrigin - 1_800_000_000}, {Member: "host-a", Has: 5}}})
	r := newReader(w.buf.Bytes())
	r.left = 1
	if got := r.report(); r.end() != nil || got.Origin != 0 || len(got.Marks) != 1 {
		t.Errorf("got %+v: %v", got, r.end())
	}
}
