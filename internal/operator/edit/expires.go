package edit

import (
	"time"

	"github.com/mapgossip/mapgossip/internal/option/keytext"
)

const doubtExpires keytext.Doubt = `an entry has no lifetime of its own: leave "expires" out, and set the map's option 'expire', or keep the end in a time field of the value`

// expiresSlack allows for clients that round times, and for the translation of time fields.
const expiresSlack = time.Second

// noteExpires checks that "expires" of the entry that was added last is what a read has returned.
func (l *list) noteExpires(line int) {
	e := l.source
	expires := e.Expires
	if expires.IsZero() || l.expiresAt(expires, e.Time, l.valueAt(l.last)) {
		return
	}
	// A dump may come from a map with another lifetime. A read has added that lifetime to "time" or
	// to a time field, so an edit shows in the fraction of the second.
	keepsFraction := expires.Nanosecond() == e.Time.Nanosecond()
	if l.isDump && l.wasRead() && (keepsFraction || l.format.Fields.HasTimes()) {
		return
	}
	i := l.last
	// The client may have left out "time", or changed the time field from which "expires" follows.
	l.questions = append(l.questions, func(it Iteration) {
		stored, known := it.State.Store.Get(l.key(i))
		written, found := stored.Version.Time.FoundAt()
		if !found {
			written = stored.Version.Time.Wall
		}
		if !known || stored.Deleted || !l.expiresAt(expires, time.Unix(0, written), stored.Value) {
			l.doubts.add(doubtExpires, line, func() string { return "the time " + expires.Format(time.RFC3339) })
		}
	})
}

// expiresAt reports whether a read can print that "expires" for an entry. value is in shared form, or nil.
func (l *list) expiresAt(expires, written time.Time, value []byte) bool {
	if l.options.Expire == 0 {
		return false
	}
	near := func(t time.Time) bool { return expires.Sub(t).Abs() <= expiresSlack }
	if near(written.Add(l.options.Expire)) {
		return true
	}
	if value == nil {
		return false
	}
	latest, _ := l.format.Fields.LatestTime(value)
	return near(latest)
}
