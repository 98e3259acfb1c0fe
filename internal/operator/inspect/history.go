package inspect

import (
	"bytes"
	"context"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/history"
	"github.com/mapgossip/mapgossip/node/status"
)

// historyEntries limits status.History.Entries.
const historyEntries = 1000

// TypedHistory is a status.History whose keys and values are JSON values.
type TypedHistory struct {
	Begins  time.Time    `json:"begins"`
	Entries []TypedEntry `json:"entries"`
}

// History returns the entries that the key has had.
func (l Lookup) History(ctx context.Context, files *history.Files) (status.History, error) {
	p := l.printer()
	var entries []crdt.Entry
	add := func(e crdt.Entry) {
		if e.Version.Member == "" || e.IsDrop() {
			return
		}
		e.Key = l.Key
		e.Value = bytes.Clone(e.Value)
		if p.fields != nil && e.Value != nil {
			for _, c := range p.fields.Schema().Value.Counters() { // The sums have no history, and an entry's own numbers are stale.
				c.Store(e.Value, 0)
			}
		}
		last := len(entries) - 1
		if last < 0 || e.Version.Compare(entries[last].Version) > 0 {
			entries = append(entries[max(0, len(entries)+1-historyEntries):], e)
		} else if e.Version == entries[last].Version && lacksValue(entries[last]) {
			entries[last].Value = e.Value
		}
	}
	doubt, err := files.Read(ctx, history.Selection{Since: files.Begins, Until: files.Through}, func(c history.Change, _ bool) {
		if bytes.Equal(c.Is.Key, l.Key) {
			add(*c.Was)
			add(*c.Is)
		}
	})
	if l.Own.Known {
		add(l.Own.Entry)
	}
	h := status.History{Key: p.absent(l.Key).Key, Begins: time.Unix(0, files.Begins).UTC(), Entries: []status.Entry{}}
	for i, e := range entries {
		if lacksValue(e) && doubt == "" && i+1 < len(entries) { // Nothing is missing, so the next entry is a renewal.
			e.Value = entries[i+1].Value
		}
		shown := p.absent(l.Key)
		setVersion(&shown, e.Version)
		if !lacksValue(e) {
			shown = p.entry(policy.Copy{Entry: e})
		}
		h.Entries = append(h.Entries, shown)
	}
	return h, err
}

func lacksValue(e crdt.Entry) bool { return !e.Deleted && e.Value == nil }
