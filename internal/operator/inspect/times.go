package inspect

import (
	"iter"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/node/status"
)

// times is a status.Times that reads the shared form of a value.
type times struct {
	of     *schema.Part
	shared string // A string keeps an Entry comparable.
}

// timesOf returns nil for a map without time fields.
func (p *printer) timesOf(value []byte) status.Times {
	if !p.fields.HasTimes() {
		return nil
	}
	return times{&p.fields.Schema().Value, string(value)}
}

func (t times) All() iter.Seq[status.TimeField] {
	return func(yield func(status.TimeField) bool) {
		for place, at := range t.of.Times([]byte(t.shared)) {
			if !yield(status.TimeField{At: place.At, Bytes: place.Bytes, Time: at}) {
				return
			}
		}
	}
}

// datesOf returns the times in RFC 3339. t may be nil.
func datesOf(t status.Times) (dates []layout.Replacement) {
	if t == nil {
		return nil
	}
	for f := range t.All() {
		dates = append(dates, layout.Replacement{At: f.At, Bytes: f.Bytes, Text: f.Time.UTC().Format(time.RFC3339Nano)})
	}
	return dates
}

// valueJSON returns a value in hex as a JSON value, or nil if there is none.
func valueJSON(t *keytext.Types, inHex string, of status.Times) []byte {
	switch {
	case inHex == "":
		return nil
	case t.Dates:
		return t.TimedJSON(keytext.Timed{Bytes: bytesOf(inHex), Times: datesOf(of)})
	}
	return t.ValueJSON(bytesOf(inHex))
}
