package hostmap

import (
	"cmp"
	"errors"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/schema"
)

const (
	surveySlots = 8 << 10 // in one step, which takes some milliseconds
	// A row that returns within reloadTime was not removed: its table was loaded again.
	reloadTime = int64(10 * time.Second)
	// Hosts remove a row at about the same time, so the owner gets markTime to mark its entries.
	markTime = 2 * reloadTime
)

// Survey walks the entries of one map again and again, to find what no refused write shows:
//
//   - Entries that wait for a takeover, which could not write them.
//   - Entries of this member whose row it has removed. Connections outlive their server, and no host is unfit for
//     lacking them. So these entries get a mark, and lose it if the row returns. A host that has the row ignores the mark.
//
// Only the event loop may use a Survey. The zero value is ready.
type Survey struct {
	next          crdt.Slot
	running, last surveyPass
}

// surveyPass is what one walk over all entries has found.
type surveyPass struct {
	blocked int
	why     error
	lacking map[string]int64 // boot: since when, by the content of a row
}

// Blocked returns how many entries a takeover could not write, and one of the reasons.
func (s *Survey) Blocked() (entries int, why error) {
	return max(s.running.blocked, s.last.blocked), cmp.Or(s.running.why, s.last.why)
}

// Step takes the next entries. Call it each second. now is boot.
func (s *Survey) Step(b Bound, now int64) {
	t, slots := b.Fields(), b.State.Store.Slots()
	if t == nil || t.tables == nil && t.subset == nil {
		*s = Survey{}
		return
	}
	for end := min(s.next+surveySlots, slots); s.next < end; s.next++ {
		switch e, known := b.State.Store.At(s.next); {
		case !known || e.Deleted:
		case b.State.Standby.On() && b.State.Backlog.HoldsBack(s.next):
			if err := s.obstacle(t, e, now); err != nil {
				s.running.blocked, s.running.why = s.running.blocked+1, err
			}
		case t.tables != nil && b.State.Numbers.MayAnnotate(s.next):
			if marked, row := schema.MarkRemoved(t.schema, e.Value, t.Host()); marked != nil && (row == nil || s.lacks(row, now) >= reloadTime) {
				b.State.Numbers.Annotate(s.next, marked, now)
			}
		}
	}
	if s.next >= slots {
		*s = Survey{last: s.running}
	}
}

// lacks notes that a row is missing, and returns for how long it has been.
func (s *Survey) lacks(row []byte, now int64) int64 {
	if s.running.lacking == nil {
		s.running.lacking = make(map[string]int64)
	}
	since := cmp.Or(s.last.lacking[string(row)], s.running.lacking[string(row)], now)
	s.running.lacking[string(row)] = since
	return now - since
}

// obstacle returns why Apply would refuse an entry. A missing interface does not count: it may come with the address.
func (s *Survey) obstacle(m *Translated, e crdt.Entry, now int64) error {
	keyErr, valueErr := m.Untranslatable(e.Key, e.Value)
	var row *schema.MissingRow
	if errors.As(cmp.Or(keyErr, valueErr), &row) && row.Content != nil && !row.Removed && (!row.Gone || s.lacks(row.Content, now) >= markTime) {
		return row
	}
	if m.IsTaken(e.Key) {
		return ErrPrivate
	}
	return nil
}
