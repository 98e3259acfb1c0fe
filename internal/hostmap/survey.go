package hostmap

import (
	"cmp"
	"errors"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/reconcile"
)

// Connections outlive their backend server. So if an entry refers to a server that is missing from
// this host's lookup table, the host is not always at fault. These durations decide only whether
// the host is reported as healthy, never what an element holds.
const (
	reloadTime  = 10 * time.Second // A row that returns within this time was only reloaded, not removed.
	removalTime = 2 * reloadTime   // Within this time, all hosts should remove a row and owners should flag its entries.
	idleTime    = 2 * time.Minute  // An entry that is idle for longer is no evidence that its row is in use.
)

const surveySlots = 8 << 10 // surveySlots is how many store slots one Step visits, in a few milliseconds.

// Survey walks the entries of one map repeatedly and counts those that cannot be written to the
// kernel. This also works on standby, where no failed write reveals them. If this member's own
// entry refers to a row of a lookup table that was removed here, such as a backend server, Survey
// marks the entry until the row returns. The mark tells other hosts that they need not have the
// row. A host that has the row ignores it.
//
// Only the event loop may use a Survey. The zero value is ready.
type Survey struct {
	next          crdt.Slot
	running, last Obstacles
}

// Obstacles counts the entries that cannot be written to the kernel map, by cause. Most refer to a
// row, such as a backend server, that is missing from this host's lookup table. Failed writes that
// count as faults are in policy.Backlog.Refused instead.
type Obstacles struct {
	Blocked Count // A takeover could not write these entries, so the host is unfit to take traffic.
	Excused Count // No traffic seems to use the missing row, so the host may take traffic, but is not in sync.
	Removed Count // These entries lack a row that their owner has removed too.
}

// Unresolved returns how many entries wait for a missing table row that does not keep the host from
// taking traffic. row describes one of the missing rows.
func (o Obstacles) Unresolved() (entries int, row error) {
	entries = o.Excused.Entries + o.Removed.Entries
	if entries > 0 {
		row = cmp.Or(o.Excused.Why, o.Removed.Why, errors.New("'mapgossip rehearse' names the rows"))
	}
	return entries, row
}

// Count is a number of entries, and why one of them cannot be written.
type Count struct {
	Entries int
	Why     error
}

func (c *Count) add(why error) {
	c.Entries++
	c.Why = why
}

// Obstacles returns the unwritable entries that the last complete walk over the store found. Blocked is
// set only on standby, because an active host learns of those entries from its failed writes.
func (s *Survey) Obstacles(state *reconcile.Map) Obstacles {
	o := s.last
	// The walk of a large map takes minutes, so the failed writes may already show more such entries.
	o.Excused.Entries = max(o.Excused.Entries, state.Backlog.Excused()-state.Backlog.Ignorable())
	if !state.Standby.On() {
		o.Blocked = Count{}
	}
	return o
}

// Step visits the next batch of entries. Call it each second. now is a time on the boot clock.
func (s *Survey) Step(b Bound, now int64) {
	t := b.Fields()
	slots := b.State.Store.Slots()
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
		if t.tables != nil && b.State.Conns.Numbers.MayAnnotate(s.next) {
			if marked, row := t.schema.MarkRemoved(e.Key, e.Value, t.Host()); marked != nil && !t.tables.lostWithin(row, reloadTime) {
				b.State.Conns.Numbers.Annotate(s.next, marked, now)
			}
		}
	}
	if s.next >= slots {
		*s = Survey{last: s.running}
	}
}

// count adds e to the running totals if e cannot be written: it refers to a missing table row, or
// an element that is excluded from replication has its key. A missing interface is not counted,
// because it may appear only when the service's IP address fails over to this host.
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
	case !b.State.Excuse(s.next, row):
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

// names implements policy.Names: it answers questions about the interface names and table rows
// that entries carry in place of this host's numbers.
type names struct{ m *Translated }

func (n names) Keep(value, before []byte) { n.m.schema.KeepNames(value, before, n.m.Host()) }

func (n names) WithoutRows(value []byte) [][]byte { return n.m.schema.WithoutRows(value) }

func (n names) LacksRow(err error, usedAt int64) (lacks, inUse, moot bool) {
	row := missingRow(err)
	if row == nil {
		return false, false, false
	}
	return true, !row.IsMoot() && !n.m.tables.lostWithin(row.Content, removalTime) && n.m.Now().Sub(time.Unix(0, usedAt)) < idleTime, row.IsMoot()
}
