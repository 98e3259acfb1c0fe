package wire

import (
	"errors"
	"math"
	"runtime"
	"testing"
)

// What the smallest maps of a state cost in memory is bounded by its bytes.
func TestStateOfManyMaps(t *testing.T) {
	s := State{Order: 1, Maps: make([]MapState, MaxMaps)}
	frame := s.Encode("s")
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, err := decodeAny(frame)
	runtime.ReadMemStats(&after)
	if spent := after.TotalAlloc - before.TotalAlloc; err != nil || spent > 64<<10+16*uint64(len(frame)) {
		t.Errorf("%d bytes of input cost %d bytes of memory: %v", len(frame), spent, err)
	}
}

// oneMap is a state frame about one map with these numbers.
func oneMap(sender string, order uint64, since, maxEntries, waiting int64) []byte {
	w := newFrame(KindState, sender, 6, 256)
	w.uint(0)
	w.flag(false)
	w.flag(true)
	w.uint(order)
	w.array(1)
	w.array(10)
	w.text("x")
	w.text("hash")
	w.number(4)
	w.number(4)
	w.flag(true)
	w.int(since)
	w.int(maxEntries)
	w.int(waiting)
	w.blob(nil)
	w.array(2)
	w.int(0)
	w.array(0)
	w.array(0)
	return w.finish()
}

// A state is taken whole or not at all.
func TestHostileStates(t *testing.T) {
	hostile := map[string][]byte{
		"since before 1970":     oneMap(sampleSender, 1, -1, 5, 6),
		"negative max_entries":  oneMap(sampleSender, 1, 1, -5, 6),
		"negative waiting":      oneMap(sampleSender, 1, 1, 5, -6),
		"max_entries too large": oneMap(sampleSender, 1, 1, MaxRoom+1, 6),
		"waiting too large":     oneMap(sampleSender, 1, 1, 5, math.MaxInt64),
		"too many maps":         State{Order: 1, Maps: make([]MapState, MaxMaps+1)}.Encode(sampleSender),
	}
	fields := newFrame(KindState, sampleSender, 6, 256)
	fields.uint(0)
	fields.flag(false)
	fields.flag(true)
	fields.uint(1)
	fields.array(1)
	fields.array(7) // a record without the newer fields
	for range 7 {
		fields.uint(0)
	}
	fields.array(0)
	hostile["too many lacking"] = State{Order: 1, Lacking: make([]string, MaxMaps+1)}.Encode(sampleSender)
	hostile["short record"] = fields.finish()
	for name, frame := range hostile {
		if _, err := decodeAny(frame); !errors.Is(err, ErrMalformed) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if decoded, err := decodeAny(oneMap(sampleSender, 1, 1, 5, 6)); err != nil || decoded.(State).Maps[0].Room != (Room{5, 6}) {
		t.Errorf("a good one: %+v, %v", decoded, err)
	}
}
