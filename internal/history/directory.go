package history

import (
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/mapgossip/mapgossip/state"
)

// A history has data files, and one empty file whose name has what the history knows about itself. A
// rename changes that name at once, and needs no space. The numbers are in hex.
const (
	prefix     = "history-"
	dataName   = prefix + "%x-%x-%x"       // the id, and the time of the first block
	markerName = prefix + "%x-%x-%x-%x-%x" // the id, and the fields begins, through and bytes of log
)

const (
	// A file takes blocks for fileSpan, and up to fileBytes.
	fileSpan  = time.Hour
	fileBytes = 4 << 20
	// maxAge is the age of a file whose last block is a day old.
	maxAge = 24*time.Hour + fileSpan
)

var (
	errNoSpace  = errors.New("the history has made way for the state, because the disk is nearly full")
	errNotBegun = errors.New("this member has no history of the map before its initial sync is done: wait, or run the command on another member")
)

// id has the hashes of Map.Name and Map.StoreName.
type id struct{ name, store uint64 }

func hashOf(text string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(text))
	return h.Sum64()
}

// log is the history of one map on the disk.
type log struct {
	id      id
	begins  int64  // The files have all changes from this time on, except those that they say they omit.
	through int64  // See progress.
	files   []file // The oldest file comes first.
	marker  string // marker is the present name of the empty file, or "".

	recorder *Recorder // recorder is nil unless this run has the map.
	appends  bool      // This run has made the last file, which ends with a whole block.
}

type file struct{ start, bytes int64 }

func (l *log) nameOf(f file) string { return fmt.Sprintf(dataName, l.id.name, l.id.store, f.start) }

func (l *log) bytes() (sum int64) {
	for _, f := range l.files {
		sum += f.bytes
	}
	return sum
}

func (l *log) report(cause error, now int64) {
	if l.recorder != nil {
		l.recorder.report(cause, now)
	}
}

// directory has the logs of all maps. Its methods wait for the disk.
type directory struct {
	fs        state.FS
	capBytes  int64
	limit     int64       // limit is capBytes, or less if the disk has little space.
	unchecked int         // unchecked is how many more bytes may be written before the free space is measured again.
	logs      map[id]*log // logs is nil until the directory has been listed.
}

// list finds the logs of earlier runs, once.
func (d *directory) list() error {
	if d.logs != nil {
		return nil
	}
	names, err := d.fs.List()
	if err != nil {
		return err
	}
	d.logs = make(map[id]*log)
	promised := make(map[id]int64)
	slices.Sort(names)
	for _, name := range names {
		var of id
		var first, through, bytes int64
		fields, _ := fmt.Sscanf(name, markerName, &of.name, &of.store, &first, &through, &bytes) // The count tells the kind of file.
		if fields != 3 && fields != 5 {
			continue
		}
		l := d.logs[of]
		if l == nil {
			l = &log{id: of}
			d.logs[of] = l
		}
		if fields == 3 {
			l.files = append(l.files, file{first, d.sizeOf(name)})
			continue
		}
		l.marker, l.begins, l.through = name, first, through
		promised[of] = bytes
	}
	for _, l := range d.logs {
		// The files are never synced, so a power cut can lose their ends.
		if l.marker == "" || l.bytes() < promised[l.id] {
			l.through = 0
		}
	}
	return nil
}

// sizeOf returns 0 for a file that cannot be read.
func (d *directory) sizeOf(name string) int64 {
	f, err := state.OpenReader(d.fs, name)
	if err != nil {
		return 0
	}
	defer f.Close()
	return f.Size()
}

func (d *directory) used() (sum int64) {
	for _, l := range d.logs {
		sum += l.bytes()
	}
	return sum
}

// resume continues the log of an earlier run, if there is one. b omits the versions of all restored
// entries. Those after the log's end were merged just before a kill, or by an earlier release.
func (d *directory) resume(r *Recorder, b block, p progress) {
	_ = d.list() // write reports the error.
	l := d.logs[r.id]
	if l == nil {
		return
	}
	if l.through == 0 && len(b.Omitted) > 0 {
		p.lostUntil = b.Arrived
	}
	b.Omitted = slices.DeleteFunc(b.Omitted, func(s span) bool { return s.To <= l.through })
	for i := range b.Omitted {
		b.Omitted[i].From = max(b.Omitted[i].From, l.through+1)
	}
	d.write(r, b, p)
}

// write appends a block to the log of r.
func (d *directory) write(r *Recorder, b block, p progress) {
	now := b.Arrived
	if err := d.list(); err != nil {
		r.report(err, now)
		return
	}
	l := d.logs[r.id]
	if l == nil && p.filledAt == 0 {
		return
	}
	if l == nil {
		l = &log{id: r.id, begins: p.filledAt}
		d.logs[r.id] = l
	}
	if l.recorder != r && r.trouble.Load() != nil { // Earlier blocks may not have reached the log.
		l.begins = now
	}
	l.recorder = r
	l.begins = max(l.begins, p.lostUntil)
	l.through = max(l.through, p.through)
	err := d.append(l, &b)
	if err != nil {
		l.appends = false
		l.begins = now
	}
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		err = errNoSpace
		d.shrink(0, now)
	}
	if err = errors.Join(err, d.mark(l)); err != nil {
		r.report(err, now)
	}
	r.depth.Store(int32(d.depthOf(l)))
}

func (d *directory) append(l *log, b *block) error {
	if b.isEmpty() {
		return nil
	}
	data, err := b.framed()
	if err != nil {
		return err
	}
	d.unchecked -= len(data)
	if d.unchecked < 0 {
		d.unchecked = blockBytes * 8
		d.shrink(d.measure(), b.Arrived)
	}
	if d.used()+int64(len(data)) > d.limit {
		if d.limit < d.capBytes {
			return errNoSpace
		}
		return errFlood
	}
	open := d.fs.Append
	var last file
	if len(l.files) > 0 {
		last = l.files[len(l.files)-1]
	}
	if !l.appends || last.bytes >= fileBytes || time.Duration(b.Arrived-last.start) >= fileSpan {
		open = d.fs.Create
		last = file{start: max(b.Arrived, last.start+1)}
		l.files = append(l.files, last)
		l.appends = true
	}
	out, err := open(l.nameOf(last))
	if err != nil {
		return err
	}
	written, err := out.Write(data)
	l.files[len(l.files)-1].bytes += int64(written)
	return errors.Join(err, out.Close())
}

// mark brings the name of the log's empty file up to date.
func (d *directory) mark(l *log) error {
	if l.recorder != nil {
		l.recorder.begins.Store(l.begins)
	}
	name := fmt.Sprintf(markerName, l.id.name, l.id.store, l.begins, l.through, l.bytes())
	if name == l.marker {
		return nil
	}
	err := fs.ErrNotExist
	if l.marker != "" {
		err = d.fs.Rename(l.marker, name)
	}
	if errors.Is(err, fs.ErrNotExist) {
		var out state.File
		if out, err = d.fs.Create(name); err == nil {
			err = out.Close()
		}
	}
	if err == nil {
		l.marker = name
	}
	return err
}

// depthOf compares a log with the space that is left, so that one map never takes all of it.
func (d *directory) depthOf(l *log) depth {
	own, left := l.bytes(), d.limit-d.used()
	switch {
	case own < left:
		return everyChange
	case own < 3*left:
		return firstChange
	case own < 7*left:
		return firstLoss
	}
	return noChange
}

func (d *directory) release(r *Recorder) {
	if l := d.logs[r.id]; l != nil && l.recorder == r {
		l.recorder = nil
	}
}

// tidy implements Archive.Tidy.
func (d *directory) tidy(now int64, without []string) {
	if d.list() != nil {
		return
	}
	unwanted := make(map[uint64]bool)
	for _, name := range without {
		unwanted[hashOf(name)] = true
	}
	isOld := func(at int64) bool { return time.Duration(now-at) > maxAge }
	for _, l := range d.logs {
		isUnwanted := unwanted[l.id.name] && l.recorder == nil
		for len(l.files) > 0 && (isUnwanted || isOld(l.files[0].start)) {
			if d.removeOldest(l, now) != nil {
				break
			}
		}
		isOver := isUnwanted || (l.recorder == nil && isOld(max(l.begins, l.through)))
		if isOver && len(l.files) == 0 && (l.marker == "" || d.remove(l.marker) == nil) {
			delete(d.logs, l.id)
		}
	}
	if len(d.logs) > 0 {
		d.shrink(d.measure(), now)
	}
}

// measure returns how much space the logs may take: half of what the state does not need. The state
// grows to about three times its size before a snapshot replaces its files.
func (d *directory) measure() int64 {
	disk, tells := d.fs.(interface{ Free() (int64, error) })
	if !tells {
		return d.capBytes
	}
	free, freeErr := disk.Free()
	names, listErr := d.fs.List()
	if freeErr != nil || listErr != nil {
		return d.limit
	}
	spare := free + d.used()
	for _, name := range names {
		if !strings.HasPrefix(name, prefix) {
			spare -= 3 * d.sizeOf(name)
		}
	}
	return min(d.capBytes, max(spare/2, 0))
}

// shrink sets the limit, and removes the oldest files of the largest logs until all fit.
func (d *directory) shrink(limit, now int64) {
	d.limit = limit
	for d.used() > limit {
		largest := new(log)
		for _, l := range d.logs {
			if l.bytes() > largest.bytes() {
				largest = l
			}
		}
		largest.report(errNoSpace, now)
		if d.removeOldest(largest, now) != nil {
			return
		}
	}
}

func (d *directory) removeOldest(l *log, now int64) error {
	oldest := l.files[0]
	if err := d.remove(l.nameOf(oldest)); err != nil {
		return err
	}
	l.files = l.files[1:]
	ended := min(now, oldest.start+int64(fileSpan))
	if len(l.files) > 0 {
		ended = min(ended, l.files[0].start)
	} else {
		l.appends = false
	}
	l.begins = max(l.begins, ended)
	_ = d.mark(l) // With the old name, the next run finds bytes missing, and begins anew.
	return nil
}

func (d *directory) remove(name string) error {
	if err := d.fs.Remove(name); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// describe lists the files of a log.
func (d *directory) describe(of id, lostUntil int64, into *Files) error {
	if err := d.list(); err != nil {
		return err
	}
	l := d.logs[of]
	if l == nil {
		return errNotBegun
	}
	into.Begins = max(l.begins, lostUntil)
	into.log = log{id: of, files: slices.Clone(l.files)}
	return nil
}
