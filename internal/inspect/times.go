package inspect

import (
	"time"

	"github.com/mapgossip/mapgossip/internal/keytext"
	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
)

// times keeps the shared form of a value that has time fields. The host form cannot replace it,
// because it has no number for a moment before this host's boot.
type times struct {
	of     *schema.Part // of is nil without time fields.
	shared string       // A string keeps an Entry comparable.
}

func (p *printer) timesOf(value []byte) times {
	if !p.fields.HasTimes() {
		return times{}
	}
	return times{&p.fields.Schema().Value, string(value)}
}

// dates returns the times in RFC 3339, except those that mean never.
func (t times) dates() (dates []layout.Replacement) {
	if t.of == nil {
		return nil
	}
	for place, at := range schema.Times(t.of, []byte(t.shared)) {
		dates = append(dates, layout.Replacement{At: place.At, Bytes: place.Bytes, Text: at.UTC().Format(time.RFC3339Nano)})
	}
	return dates
}

// valueJSON returns a value in hex as a JSON value, or nil if there is none.
func valueJSON(t *keytext.Types, inHex string, of times) []byte {
	switch {
	case inHex == "":
		return nil
	case t.Dates:
		return t.TimedJSON(keytext.Timed{Bytes: bytesOf(inHex), Times: of.dates()})
	}
	return t.ValueJSON(bytesOf(inHex))
}
