package sample

import (
	"encoding/binary"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/schema"
)

// TestNoteKeeper checks that an element is not idle while packets use an element that refers to it.
func TestNoteKeeper(t *testing.T) {
	const now = time.Hour
	advice := Advice{Fields: []Advised{{Field: schema.Field{Name: "value[0:8]", Kind: schema.Time}}}}
	// sampled returns a map with one element, whose value has the time of its last use and the key
	// that it refers to.
	sampled := func(key, refersTo uint32, idle time.Duration) *Watched {
		w := &Watched{Key: schema.Type{Bytes: 4}, Value: schema.Type{Bytes: 12}}
		value := binary.NativeEndian.AppendUint32(binary.NativeEndian.AppendUint64(nil, uint64(now-idle)), refersTo)
		w.Add(binary.NativeEndian.AppendUint32(nil, key), value, 1, now, now, busyHost())
		w.EndRead(true)
		return w
	}
	for name, test := range map[string]struct {
		keepers []Keeper
		want    time.Duration
	}{
		"no keeper":             {nil, 10 * time.Minute},
		"used later":            {[]Keeper{{sampled(2, 1, time.Minute), "value[8:12]"}}, time.Minute},
		"used earlier":          {[]Keeper{{sampled(2, 1, 20*time.Minute), "value[8:12]"}}, 10 * time.Minute},
		"the latest use counts": {[]Keeper{{sampled(2, 1, time.Minute), "value[8:12]"}, {sampled(3, 1, 5*time.Minute), "value[8:12]"}}, time.Minute},
		"refers to another key": {[]Keeper{{sampled(2, 9, time.Minute), "value[8:12]"}}, 10 * time.Minute},
		"invalid reference":     {[]Keeper{{sampled(2, 1, time.Minute), "value[12:16]"}}, 10 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			w := sampled(1, 0, 10*time.Minute)
			for _, k := range test.keepers {
				w.NoteKeeper(k, advice)
			}
			if got := w.Life(advice).Idle; got != test.want {
				t.Errorf("the element is idle for %v, want %v", got, test.want)
			}
		})
	}
}
