package overlay

import (
	"bytes"
	"container/list"
	"slices"
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/internal/wire"
)

const (
	// maxTableBytes bounds all summaries together, because anyone with the key can invent members.
	maxTableBytes = 128 << 20
	// answerBytes is the size at which an answer is full. The next query gets the rest.
	answerBytes = 512 << 10
)

// Record is the latest known summary of one member.
type Record struct {
	wire.SummaryID
	Made int64  // The member made the summary at this time or later.
	Body []byte // Body is an encoded wire.Summary, and never changes.
	Seq  uint64 // Seq numbers the records of one Table in order of arrival.
}

// Table holds summaries, also those of members that membership has not reported yet. The zero value
// is empty. Safe for concurrent use.
type Table struct {
	mu       sync.Mutex
	byMember map[uint64]*list.Element
	log      list.List // log has each Record, ordered by Seq.
	seq      uint64
	bytes    int
}

// Cursor records up to which Record.Seq this member's table and one neighbour's table have been
// compared.
type Cursor struct{ ours, theirs uint64 }

// Put stores a copy of a summary, unless the table has that version or a later one, or is full.
func (t *Table) Put(id wire.SummaryID, made int64, body []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if old := t.byMember[id.Member]; old != nil {
		if old.Value.(Record).Version >= id.Version {
			return
		}
		t.removeLocked(old)
	}
	if t.log.Len() >= wire.MaxSummaries || t.bytes+len(body) > maxTableBytes {
		return
	}
	if t.byMember == nil {
		t.byMember = make(map[uint64]*list.Element)
	}
	t.seq++
	t.bytes += len(body)
	t.byMember[id.Member] = t.log.PushBack(Record{id, made, bytes.Clone(body), t.seq})
}

func (t *Table) removeLocked(e *list.Element) {
	r := t.log.Remove(e).(Record)
	t.bytes -= len(r.Body)
	delete(t.byMember, r.Member)
}

// Get returns a member's record, or the zero Record.
func (t *Table) Get(member uint64) Record {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.byMember[member]; e != nil {
		return e.Value.(Record)
	}
	return Record{}
}

// Expire drops the records that were made before a time. A record may stay until those that arrived
// earlier have expired.
func (t *Table) Expire(before int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for e := t.log.Front(); e != nil && e.Value.(Record).Made < before; e = t.log.Front() {
		t.removeLocked(e)
	}
}

// Since returns the records that arrived after seq, in order, and the seq for the next call.
func (t *Table) Since(seq uint64) (records []Record, next uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for e := t.log.Back(); e != nil && e.Value.(Record).Seq > seq; e = e.Prev() {
		records = append(records, e.Value.(Record))
	}
	slices.Reverse(records)
	return records, t.seq
}

// Pull fetches the summaries that a neighbour has received since c, and advances c. The query lists
// what this table has received meanwhile, so that a summary does not come from every neighbour. The
// caller reads now before it calls Pull, so that network delay can only make a summary look older.
func (t *Table) Pull(c *Cursor, now int64, query func(wire.SummariesAsk) (wire.Summaries, error)) error {
	ask := wire.SummariesAsk{After: c.theirs}
	records, ours := t.Since(c.ours)
	for _, r := range records {
		ask.Have = append(ask.Have, r.SummaryID)
	}
	answer, err := query(ask)
	if err != nil {
		return err
	}
	for _, s := range answer.List {
		t.Put(s.SummaryID, now-int64(s.Age), s.Body)
	}
	*c = Cursor{ours, answer.Next}
	return nil
}

// Answer serves a neighbour's Pull.
func (t *Table) Answer(ask wire.SummariesAsk, now int64) wire.Summaries {
	have := make(map[uint64]uint64, len(ask.Have))
	for _, id := range ask.Have {
		have[id.Member] = id.Version
	}
	records, next := t.Since(ask.After)
	answer := wire.Summaries{Next: next}
	size := 0
	for _, r := range records {
		if have[r.Member] >= r.Version {
			continue
		}
		answer.List = append(answer.List, wire.RelayedSummary{SummaryID: r.SummaryID, Age: time.Duration(max(now-r.Made, 0)), Body: r.Body})
		size += len(r.Body)
		if size >= answerBytes {
			answer.Next = r.Seq
			break
		}
	}
	return answer
}
