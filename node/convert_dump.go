package node

import (
	"context"
	"encoding/json"
	"fmt"
	"hash/maphash"
	"io"
	"log/slog"
	"net/url"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/disk"
	"github.com/mapgossip/mapgossip/internal/field/convert"
	"github.com/mapgossip/mapgossip/internal/operator/inspect"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/internal/sched/loop"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Entries that cannot be converted go into a dump in the state directory. Their formerMap stays in
// the saved state until that file is on the disk, so neither a crash nor a full disk loses them.

// formerDump is the file for the entries of a formerMap.
type formerDump struct {
	Map     string `json:"map"`
	File    string `json:"file"`
	Written bool   `json:"written,omitempty"`
}

// awaitsDump reports whether the entries of f are yet to be written to a file.
func (f *formerMap) awaitsDump() bool { return f.Dump.File != "" && !f.Dump.Written && f.store != nil }

// dumpName returns a file name for the entries of a map that is not one of taken. A shell takes it
// as one word.
func dumpName(mapName string, taken []string) string {
	base := fmt.Sprintf("unconverted-%.200s", url.QueryEscape(mapName))
	name := base + ".json"
	for n := 2; slices.Contains(taken, name); n++ {
		name = fmt.Sprintf("%s~%d.json", base, n)
	}
	return name
}

// dumper writes the dumps, and notices when people remove them. Only the event loop changes its fields.
type dumper struct {
	loop   *loop.Loop
	log    *slog.Logger
	clock  *clocks
	maps   *table
	former *formerMaps
	disk   *stateDir
	hlc    *crdt.Clock

	busy    bool
	failure error // failure says why the latest dump was not written.
	retryAt time.Time
}

// maintain starts what is due in the background.
func (d *dumper) maintain(ctx context.Context) {
	if d.busy || !d.disk.inUse() || d.clock.time().Before(d.retryAt) {
		return
	}
	for _, f := range d.former.byName {
		if f.awaitsDump() {
			d.write(ctx, f)
			return
		}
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

func (d *dumper) write(ctx context.Context, f *formerMap) {
	content := d.contentOf(f)
	name := f.Dump.File
	save := func(files disk.Files) error {
		return files.Save(name, func(w io.Writer) error { return content.writeTo(ctx, w) })
	}
	d.inBackground(ctx, save, func(err error) {
		d.failure = err
		if err != nil {
			d.retryAt = d.clock.time().Add(repairInterval)
			return
		}
		f.Dump.Written = true
		d.disk.writeMeta()
		d.log.Info("the entries of the former layout are saved", "map", f.Dump.Map, "file", d.disk.dir.PathOf(name))
		d.maintain(ctx) // The findings already name the files of the other maps.
	})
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
	for _, f := range d.former.byName {
		if f.awaitsDump() && f.Dump.File == file {
			return true
		}
	}
	return false
}

// dumpContent is what a dump is made of. Nothing changes it, so any goroutine may read it.
type dumpContent struct {
	printer    *inspect.Former
	store      *crdt.Store
	sums       *reconcile.Counts // sums is nil if the map had no counts.
	isArray    bool
	valueBytes int
}

func (d *dumper) contentOf(f *formerMap) dumpContent {
	key, value := convert.Layouts(f.Conversion.Types)
	c := dumpContent{printer: inspect.NewFormer(f.Dump.Map, key, value, f.fields()), store: f.store,
		isArray: mapwatch.Shape{Type: f.Conversion.MapType}.IsArray(), valueBytes: f.ValueBytes}
	if f.Counts == nil {
		return c
	}
	columns := make([]int, f.Counters)
	for i := range columns {
		columns[i] = i
	}
	c.sums = reconcile.NewCounts(f.KeyBytes, f.Counters, d.former.self, d.hlc, maphash.MakeSeed())
	c.sums.Inherit(f.Counts.store, f.Counts.Progress.Floor, columns)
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
