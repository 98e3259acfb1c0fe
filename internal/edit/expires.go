package edit

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/internal/keytext"
)

// An entry has no lifetime of its own, so a write ignores the member "expires" of its JSON. This file
// warns of that, unless the member is what a read has returned.

const ignoredExpires keytext.Doubt = `a write ignores "expires", because an entry has no lifetime of its own: ` +
	"set the map's option 'expire', or keep the end in a time field of the value"

// expiresSlack allows for clients that round times, and for the translation of time fields.
const expiresSlack = time.Second

// A Lifetime has the members "time" and "expires" of an entry in JSON. Each may be zero.
type Lifetime struct{ Written, Expires time.Time }

// CheckExpires returns the warning for a Put of an entry with that lifetime, or "". It writes nothing.
func (m *Map) CheckExpires(ctx context.Context, key, value string, given Lifetime) (string, error) {
	l, err := m.listOfOne(key, value, Options{})
	if err != nil {
		return "", err
	}
	l.doubts = nil // Put reports these.
	l.noteLifetime(given)
	err = m.checkExpires(ctx, l)
	return l.doubts.String(), err
}

// noteLifetime takes the lifetime of the entry that was added last. If the entry itself does not
// explain Expires, checkExpires compares it with the stored entry.
func (l *list) noteLifetime(given Lifetime) {
	if given.Expires.IsZero() || l.expiresAt(given.Expires, given.Written, l.valueAt(l.last)) {
		return
	}
	if l.unexplained == nil {
		l.unexplained = make(map[int]time.Time)
	}
	l.unexplained[l.last] = given.Expires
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

// checkExpires warns of each "expires" that is not that of the stored entry, either. A client may
// have left out "time", or changed the time field from which "expires" follows.
func (m *Map) checkExpires(ctx context.Context, l *list) error {
	indexes := slices.Sorted(maps.Keys(l.unexplained))
	reader := writer{Map: m, list: l}
	return reader.each(ctx, len(indexes), func(it Iteration, n int) {
		i := indexes[n]
		expires := l.unexplained[i]
		if slot, known := it.State.Store.Find(l.key(i)); known {
			stored, _ := it.State.Store.At(slot)
			written, found := stored.Version.Time.FoundAt()
			if !found {
				written = stored.Version.Time.Wall
			}
			if !stored.Deleted && l.expiresAt(expires, time.Unix(0, written), stored.Value) {
				return
			}
		}
		l.doubts.add(ignoredExpires, int(l.lines[i]), func() string { return "the time " + expires.Format(time.RFC3339) })
	})
}
