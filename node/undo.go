package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/history"
	"github.com/mapgossip/mapgossip/internal/operator/edit"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/node/status"
)

// historyTimeout is how long a command waits for the disk to take the latest changes.
const historyTimeout = 10 * time.Second

var errHistoryStalled = errors.New("the disk of the state directory does not answer: ask another member")

// UndoOptions select the changes that Undo takes back, by the clocks of their writers.
type UndoOptions struct {
	Since  time.Time // Since is required.
	Until  time.Time // A zero Until sets no limit.
	By     []string  // By has node IDs. If it is empty, the changes of all members are selected.
	DryRun bool      // DryRun checks and counts, and writes nothing.
	Force  bool      // Force accepts a history that may be incomplete.
}

// UndoReport says what Undo did. See [status.UndoReport].
type UndoReport = status.UndoReport

// History has the entries that a key has had. See [status.History].
type History = status.History

// Undo restores, on all hosts, what the selected writes and deletes have replaced. It leaves keys alone
// that were written later. Its errors are those of Put, and wrap ErrInput if this member's history may
// be incomplete, or if the entries do not fit.
func (n *Node) Undo(ctx context.Context, mapName string, o UndoOptions) (UndoReport, error) {
	m, err := n.editable(ctx, mapName)
	if err != nil {
		return UndoReport{}, err
	}
	if err := n.endRest(ctx, mapName); err != nil {
		return UndoReport{}, err
	}
	files, notRestored, err := n.historyOf(ctx, mapName)
	if err != nil {
		return UndoReport{}, err
	}
	done, err := m.Undo(ctx, files, edit.UndoOptions(o), n.cluster.Knew)
	if done.Map == "" {
		return UndoReport{}, err
	}
	r := done.UndoReport
	r.NotRestored = notRestored
	if !done.Last.IsZero() {
		r.Revert = finding.UndoCommand(mapName, done.First, []string{n.config.Node}) + " --until " + done.Last.UTC().Format(time.RFC3339Nano)
		n.log.Info("changes undone", "map", mapName, "added", r.Added, "changed", r.Changed, "deleted", r.Deleted, "revert", r.Revert)
	}
	warnings := slices.DeleteFunc([]string{r.Warnings, n.unreachedWarning(), idleWarning(o.By, r.Authors)}, func(w string) bool { return w == "" })
	r.Warnings = strings.Join(warnings, "\n")
	r.WriteReport, err = n.noteWrite(ctx, r.WriteReport, err)
	return r, err
}

// History returns the entries that a key has had on this member in the last day. The key is as for
// Entry. History fails for a map that Undo cannot restore, and with ErrUnknownKey if there is no entry.
func (n *Node) History(ctx context.Context, mapName string, key []byte) (History, error) {
	l, err := n.lookUpHostKey(ctx, mapName, key)
	if err != nil {
		return History{}, err
	}
	files, _, err := n.historyOf(ctx, mapName)
	if err != nil {
		return History{}, err
	}
	h, err := l.History(ctx, files)
	if err == nil && len(h.Entries) == 0 {
		err = fmt.Errorf("key %s of map %s: %w: this member's history, which begins at %s, does not have it", h.Key, mapName, ErrUnknownKey, h.Begins.Format(time.RFC3339))
	}
	return h, err
}

// historyOf returns the files of a map's history, with all changes so far, and the result of partsWithoutHistory.
func (n *Node) historyOf(ctx context.Context, mapName string) (_ *history.Files, lacks string, _ error) {
	var await func(context.Context) (*history.Files, error)
	if err := n.maps.withMap(ctx, mapName, func(b *binding) error {
		l := n.histories.maps[&b.Map]
		switch {
		case l == nil:
			return fmt.Errorf("map %s has no history, because its options show that it holds connections: only a dump keeps its former entries", mapName)
		case l.recorder == nil:
			return fmt.Errorf("map %s has 'history: off' on this member: ask another one", mapName)
		}
		l.touch()
		await = l.recorder.Snapshot()
		lacks = partsWithoutHistory(b)
		return nil
	}); err != nil {
		return nil, "", err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, historyTimeout, errHistoryStalled)
	defer cancel()
	files, err := await(ctx)
	if err != nil {
		return nil, "", fmt.Errorf("map %s: %w", mapName, err)
	}
	return files, lacks, nil
}

// partsWithoutHistory names the parts of a map's values that an undo does not restore.
func partsWithoutHistory(b *binding) string {
	var parts []string
	if b.counts != nil {
		parts = append(parts, "the sums of counters")
	}
	if b.HasLocalFields() {
		parts = append(parts, "local fields")
	}
	if slices.ContainsFunc(b.FieldList, func(f schema.Field) bool { return f.Kind == schema.Time }) {
		parts = append(parts, "times that were only extended")
	}
	if b.Shape.Evicts() {
		parts = append(parts, "entries that the LRU map has evicted")
	}
	return strings.Join(parts, ", ")
}

// unreachedWarning names the members whose later writes an undo may overwrite, or returns "".
func (n *Node) unreachedWarning() string {
	var names []string
	for _, m := range n.cluster.Members() {
		if m.State == gossip.StateSuspect || (m.State == gossip.StateDead && m.Absent) {
			names = append(names, m.Node)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return "no answer from " + phrase.Some(names) + ": the undo wins over the writes that have not arrived from there"
}

// idleWarning names the members of by that have made no selected change, or returns "".
func idleWarning(by []string, authors map[string]int) string {
	idle := slices.DeleteFunc(slices.Clone(by), func(member string) bool { return authors[member] > 0 })
	if len(idle) == 0 {
		return ""
	}
	return "the history has no change by " + phrase.Some(idle) + " in that time: try a dry run without --by, or with a --since before its agent was last down"
}
