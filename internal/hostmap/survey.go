package hostmap

import (
	"cmp"
	"errors"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// Connections outlive their backend server, so a missing table row is not always a fault of the host. These durations affect only
// the health verdicts, never the content of an element.
const (
	reloadTime  = 10 * time.Second // A row that returns within this time was only reloaded, not removed.
	removalTime = 2 * reloadTime   // All hosts should remove a row, and owners mark their entries, within this time.
	idleTime    = 2 * time.Minute  // An entry that is idle for longer is no evidence that its row is in use.
)

const surveySlots = 8 << 10 // surveySlots is how many store slots one Step visits, in a few milliseconds.

// Survey walks the entries of one map repeatedly and counts those that cannot be written to the kernel. This also works on
// standby, where no failed write reveals them. Survey also marks this member's entries whose table row was removed on this host,
// until the row returns. A host that has the row ignores the mark.
//
// Only the event loop may use a Survey. The zero value is ready.
type Survey struct {
	next          crdt.Slot
	running, last Obstacles
}

// Obstacles counts the entries that cannot be written, by cause. It omits those that reconcile.Backlog.Refused counts.
type Obstacles struct {
	Blocked Count // A takeover could not write these entries, so the host is unfit.
	Excused Count // These entries lack a row that seems unused, so the host is fit but not in sync.
	Removed Count // These entries lack a row that their owner has removed too.
}

// Unresolved returns how many entries wait for a row without making the host unfit, and names one of the rows.
func (o Obstacles) Unresolved() (entries int, row string) {
	if entries = o.Excused.Entries + o.Removed.Entries; entries > 0 {
		row = cmp.Or(o.Excused.Why, o.Removed.Why, errors.New("'mapgossip rehearse' names the rows")).Error()
	}
	return entries, row
}

// Count is a number of entries, and why one of them cannot be written.
type Count struct {
	Entries int
	Why     error
}

func (c *Count) add(why error) { c.Entries, c.Why = c.Entries+1, why }

// Obstacles returns the result of the last complete walk. Blocked is set only on standby, because on an active host failed writes
// reveal the blocked entries.
func (s *Survey) Obstacles(state *reconcile.Map) Obstacles {
	o := s.last
	o.Excused.Entries = max(o.Excused.Entries, state.Backlog.Excused()-state.Backlog.Ignorable()) // The walk of a large map takes minutes.
	if !state.Standby.On() {
		o.Blocked = Count{}
	}
	return o
}

// Step visits the next batch of entries. Call it each second. now is a time on the boot clock.
func (s *Survey) Step(b Bound, now int64) {
	t, slots := b.Fields(), b.State.Store.Slots()
	if t == nil || t.tables == nil && t.subset == nil {
		*s = Survey{}
		return
	}
	for end := min(s.next+surveySlots, slots); s.next < end; s.next++ {
		e, known := b.State.Store.At(s.next)
		if !known || e.Deleted {
			continue
		}
		s.count(b, e)
		if t.tables != nil && b.State.Numbers.MayAnnotate(s.next) {
			if marked, row := schema.MarkRemoved(t.schema, e.Key, e.Value, t.Host()); marked != nil && !t.tables.lostWithin(row, reloadTime) {
				b.State.Numbers.Annotate(s.next, marked, now)
			}
		}
	}
	if s.next >= slots {
		*s = Survey{last: s.running}
	}
}

// count classifies e if it waits for a table row, or if a private element occupies its key. A missing interface is not counted,
// because it may appear when the address fails over.
func (s *Survey) count(b Bound, e crdt.Entry) {
	held := b.State.Standby.On() && b.State.Backlog.HoldsBack(s.next)
	if pending, _ := b.State.Backlog.Lacks(s.next); !pending && !held {
		return
	}
	switch row := missingRow(cmp.Or(b.Fields().Untranslatable(e.Key, e.Value))); {
	case row == nil:
		if held && b.Fields().IsTaken(e.Key) {
			s.running.Blocked.add(ErrPrivate)
		}
	case !b.State.Numbers.Excuse(s.next, row):
		if held {
			s.running.Blocked.add(row)
		}
	case row.Unserved: // The user has left that service out, so there is nothing to report.
	case row.Removed:
		s.running.Removed.add(row)
	default:
		s.running.Excused.add(row)
	}
}

// missingRow returns the table row that err reports as missing, or nil.
func missingRow(err error) (row *schema.MissingRow) {
	if err == nil || !errors.As(err, &row) || row.Content == nil {
		return nil
	}
	return row
}

// names implements reconcile.Names.
type names struct{ m *Translated }

func (n names) Keep(value, before []byte) { schema.KeepNames(n.m.schema, value, before, n.m.Host()) }

func (n names) WithoutRows(value []byte) [][]byte { return schema.WithoutRows(n.m.schema, value) }

func (n names) LacksRow(err error, usedAt int64) (lacks, inUse, moot bool) {
	row := missingRow(err)
	if row == nil {
		return false, false, false
	}
	return true, !row.IsMoot() && !n.m.tables.lostWithin(row.Content, removalTime) && n.m.Now().Sub(time.Unix(0, usedAt)) < idleTime, row.IsMoot()
}
