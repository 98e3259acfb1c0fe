package node

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/counter"
	"github.com/mapgossip/mapgossip/internal/disk"
	"github.com/mapgossip/mapgossip/internal/field/convert"
	"github.com/mapgossip/mapgossip/internal/operator/inspect"
	"github.com/mapgossip/mapgossip/internal/sched/loop"
)

// Entries that cannot be converted go into a dump in the state directory. Their past stays in the
// saved state until that file is on the disk, so neither a crash nor a full disk loses them. The newest
// dump of a map always has the same name, and an older one is renamed first.

// savedDump is the file for the entries of a past.
type savedDump struct {
	Map     string `json:"map"`
	File    string `json:"file"`
	Written bool   `json:"written,omitempty"` // Only releases up to 0.9.0 keep a past after that.
}

// awaitsDump reports whether the entries of p are yet to be written to a file.
func (p *past) awaitsDump() bool {
	return p.Dump.File != "" && !p.Dump.Written && p.entries.Store != nil
}

// dumpName returns the name of a map's newest dump. A shell takes it as one word.
func dumpName(mapName string) string {
	return fmt.Sprintf("unconverted-%.200s.json", url.QueryEscape(mapName))
}

// olderDumpName returns a name for the dump in a file that is not one of taken.
func olderDumpName(file string, taken []string) string {
	name := file
	for n := 2; slices.Contains(taken, name); n++ {
		name = fmt.Sprintf("%s~%d.json", strings.TrimSuffix(file, ".json"), n)
	}
	return name
}

// renameOlder frees a file name. It returns the new name of the file that had it, or "".
func renameOlder(files disk.Files, file string) (string, error) {
	names, err := files.Names()
	if err != nil || !slices.Contains(names, file) {
		return "", err
	}
	older := olderDumpName(file, names)
	if err := files.Rename(file, older); err != nil {
		return "", fmt.Errorf("rename %s: %w", file, err)
	}
	return older, nil
}

// dumper writes the dumps, and notices when people remove them. Only the event loop changes its fields.
type dumper struct {
	loop  *loop.Loop
	log   *slog.Logger
	clock *clocks
	maps  *table
	pasts *pasts
	disk  *stateDir

	busy    bool
	failure error // failure says why the latest dump was not written.
	retryAt time.Time
}

// maintain starts what is due in the background.
func (d *dumper) maintain(ctx context.Context) {
	if d.busy || !d.disk.inUse() || d.clock.time().Before(d.retryAt) {
		return
	}
	oldest := ""
	for name, p := range d.pasts.byName {
		// Under the name of a map, a past is yet to be converted or refused.
		isDue := p.awaitsDump() && name != p.Dump.Map
		if isDue && (oldest == "" || p.ClosedAt < d.pasts.byName[oldest].ClosedAt) {
			oldest = name
		}
	}
	if oldest != "" {
		d.write(ctx, oldest)
		return
	}
	if slices.ContainsFunc(d.maps.all, func(b *binding) bool { return len(b.sides.Dumps) > 0 }) {
		d.forgetRemoved(ctx)
	}
}

// inBackground runs work beside the event loop, and then done on it.
func (d *dumper) inBackground(ctx context.Context, work func(disk.Files) error, done func(error)) {
	d.busy = true
	d.disk.dir.WithFiles(func(files disk.Files) {
		err := work(files)
		_ = d.loop.Call(ctx, func() { // If the event loop has ended, the next run repeats the work.
			d.busy = false
			done(err)
		})
	})
}

// write saves the dump of the past with this name, and then forgets that past.
func (d *dumper) write(ctx context.Context, name string) {
	p := d.pasts.byName[name]
	content := contentOf(p)
	dump := p.Dump
	older := ""
	save := func(files disk.Files) (err error) {
		if older, err = renameOlder(files, dump.File); err != nil {
			return err
		}
		return files.Save(dump.File, func(w io.Writer) error { return content.writeTo(ctx, w) })
	}
	d.inBackground(ctx, save, func(err error) {
		if b := d.maps.byName[dump.Map]; b != nil && older != "" {
			b.sides.noteRenamed(dump.File, older)
		}
		d.failure = err
		if err != nil {
			d.retryAt = d.clock.time().Add(repairInterval)
			return
		}
		d.pasts.drop(name, p)
		d.disk.writeMeta()
		d.log.Info("the entries of the former layout are saved", "map", dump.Map, "file", d.disk.dir.PathOf(dump.File))
		d.maintain(ctx) // The findings already name the files of the other maps.
	})
}

// noteRenamed lists an older dump under its new name. If Dumps has the file only once, that is the
// newest dump, and the map does not need the older one.
func (s *sides) noteRenamed(file, older string) {
	first := slices.Index(s.Dumps, file)
	if first >= 0 && slices.Contains(s.Dumps[first+1:], file) {
		s.Dumps = slices.Clone(s.Dumps)
		s.Dumps[first] = older
	}
}

// forgetRemoved ends the findings about the files that are gone.
func (d *dumper) forgetRemoved(ctx context.Context) {
	var names []string
	list := func(files disk.Files) (err error) {
		names, err = files.Names()
		return err
	}
	d.inBackground(ctx, list, func(err error) {
		if err != nil { // The finding about the state directory reports that.
			return
		}
		isGone := func(file string) bool { return !slices.Contains(names, file) && !d.isPending(file) }
		for _, b := range d.maps.all {
			b.sides.Dumps = slices.DeleteFunc(slices.Clone(b.sides.Dumps), isGone)
		}
	})
}

// isPending reports whether a file is yet to be written.
func (d *dumper) isPending(file string) bool {
	for _, p := range d.pasts.byName {
		if p.awaitsDump() && p.Dump.File == file {
			return true
		}
	}
	return false
}

// dumpContent is what a dump is made of. Nothing changes it, so any goroutine may read it.
type dumpContent struct {
	printer    *inspect.Former
	store      *crdt.Store
	sums       *counter.Counts // sums is nil if the map had no counts.
	isArray    bool
	valueBytes int
}

func contentOf(p *past) dumpContent {
	key, value := convert.Layouts(p.Conversion.Types)
	c := dumpContent{printer: inspect.NewFormer(p.Dump.Map, key, value, p.Fields), store: p.entries.Store, isArray: p.shape().IsArray(), valueBytes: p.ValueBytes}
	if p.counts != nil {
		c.sums = p.counts.sums
	}
	return c
}

// writeTo writes one line of JSON for each entry, as 'mapgossip dump -o json' does.
func (c dumpContent) writeTo(ctx context.Context, w io.Writer) error {
	encoder := json.NewEncoder(w)
	encoder.SetEscapeHTML(false)
	for e := range c.entries {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		var sums []uint64
		if c.sums != nil {
			sums = c.sums.Sum(e.Key)
		}
		if err := encoder.Encode(c.printer.Entry(e, sums)); err != nil {
			return err
		}
	}
	return nil
}

// entries yields the live entries, and one for each element of an array that has only counts.
func (c dumpContent) entries(yield func(crdt.Entry) bool) {
	for e := range c.store.All() {
		if !e.Deleted && !yield(e) {
			return
		}
	}
	if c.sums == nil || !c.isArray {
		return
	}
	for key := range c.sums.Elements() {
		if e, known := c.store.Get(key); known && !e.Deleted {
			continue
		}
		if !yield(crdt.Entry{Key: key, Value: make([]byte, c.valueBytes), Version: c.sums.Latest(key)}) {
			return
		}
	}
}
