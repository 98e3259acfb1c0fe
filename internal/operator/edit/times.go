package edit

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
)

const (
	doubtWallClock  keytext.Doubt = "it looks like wall-clock time, but the field counts from this host's boot: write " + keytext.TimeForms
	doubtBeforeBoot keytext.Doubt = "this host's clock begins at its boot, and cannot hold an earlier time: write a later one, or write on a host that has been up for longer"
)

// timedValue parses a value into its host form, and converts its times in words by this host's clock.
func (l *list) timedValue(text string) ([]byte, error) {
	f := l.format
	value, err := keytext.TimedValue(text, f.Shape.ValueBytes, f.Value)
	switch {
	case err != nil && f.Fields.HasTimes():
		return nil, fmt.Errorf("%w; a time field takes %s", err, keytext.TimeForms)
	case err != nil || len(value.Times) == 0:
		return value.Bytes, err
	case !f.Fields.HasTimes():
		return nil, fmt.Errorf("%s is for %s, and %w", value.Times[0].Text, memberName(value.Times[0].At, value.Times[0].Bytes, &f.Value), schema.ErrNoTime)
	}
	now := f.Fields.Now()
	for _, word := range value.Times {
		moment, _ := keytext.ParseTime(word.Text, now) // TimedValue has checked the word.
		place := schema.Place{At: word.At, Bytes: word.Bytes}
		exact, err := f.Fields.Schema().Value.StoreTime(value.Bytes, place, moment, f.Fields.Host())
		if err != nil {
			return nil, fmt.Errorf("%s is for %s, and %w", word.Text, memberName(word.At, word.Bytes, &f.Value), err)
		}
		if !exact && !l.wasRead() { // A dump may be older than this host's boot.
			l.doubts.add(doubtBeforeBoot, 0, quoted("the time", word.Text))
		}
	}
	l.timed = value
	return value.Bytes, nil
}

// noteWallClock records a doubt if a time field has a number that was probably read from the wall
// clock. key is in shared form, and value is in host form or nil.
func (l *list) noteWallClock(key, value []byte, line int) {
	fields := l.format.Fields
	isNoted := func(c doubtCase) bool { return c.doubt == doubtWallClock }
	if value == nil || !fields.HasTimes() || slices.ContainsFunc(l.doubts, isNoted) {
		return
	}
	written := fields.Now()
	if l.wasRead() {
		written = l.source.Time
	}
	for r := range fields.Schema().Value.Readings(value, fields.Host()) {
		if looksLikeWallClock(r, written, l.wasRead()) && !l.wasInWords(value, r.Place) && !l.holdsAlready(key, value, r.Place) {
			l.doubts.add(doubtWallClock, line, func() string {
				return fmt.Sprintf("the number %d for %s", r.Ticks, memberName(r.At, r.Bytes, &l.format.Value))
			})
			return
		}
	}
}

// wasInWords reports whether timedValue has computed the number at a place of a value.
func (l *list) wasInWords(value []byte, place schema.Place) bool {
	atPlace := func(word layout.Replacement) bool { return word.At == place.At }
	return bytes.Equal(value, l.timed.Bytes) && slices.ContainsFunc(l.timed.Times, atPlace)
}

// holdsAlready reports whether the kernel map has the same number at that place, as it has if an entry
// is posted back.
func (l *list) holdsAlready(key, value []byte, place schema.Place) bool {
	element, err := l.format.Fields.Lookup(key)
	if err != nil || len(element) != l.valueBytes {
		return false
	}
	element = l.format.Fields.ShowValue(element)
	return bytes.Equal(element[place.At:][:place.Bytes], value[place.At:][:place.Bytes])
}

// looksLikeWallClock reports whether a field's number is a likely time since 1970, in any unit from
// seconds to nanoseconds, and is less likely on the field's own clock. A new value hardly has a
// time in the past, but one that was read may.
func looksLikeWallClock(r schema.Reading, now time.Time, wasRead bool) bool {
	const year = 365 * 24 * time.Hour
	const inTransit = 5 * time.Second // A writer's own reading of the clock is this old at most.
	for unit := time.Nanosecond; unit <= time.Second; unit *= 1000 {
		if r.Ticks > uint64(math.MaxInt64/unit) {
			break
		}
		asWall := time.Unix(0, int64(r.Ticks)*int64(unit)).Sub(now)
		if asWall < -year || asWall > 10*year {
			continue
		}
		asOwn := r.Moment.Sub(now)
		isPast := asOwn < -inTransit && !wasRead
		return isPast || asOwn.Abs() > max(asWall.Abs(), inTransit)
	}
	return false
}
