package state

import (
	"encoding/binary"
	"errors"
	"sync/atomic"
	"unsafe"

	"github.com/mapgossip/mapgossip/internal/frame"
)

// TailBytes is the size of a Tail. It holds some hundred entries.
const TailBytes = 64 << 10

// Tail is memory that outlives the process, but not a reboot, and that no disk can stall. It has a
// copy of the frames that the current journal has yet to get, so these frames survive a kill
// without a system call. A new Tail has only zeros, and a nil Tail stands for none.
//
// A Tail is aligned to 8 bytes. Three words in this host's byte order precede the frames.
type Tail []byte

const (
	tailGeneration = iota // The Tail's process has begun no journal after this generation.
	tailOffset            // The frames belong at this offset in the journal of that generation.
	tailLength            // The length of the frames is stored last, so a kill leaves no partial frame.

	tailHeadBytes = 3 * 8
)

func (t Tail) word(i int) *atomic.Uint64 { return (*atomic.Uint64)(unsafe.Pointer(&t[8*i])) }

// reset empties the Tail, and says where its next frames belong.
func (t Tail) reset(generation uint64, offset int64) {
	if t == nil {
		return
	}
	t.word(tailLength).Store(0)
	t.word(tailGeneration).Store(generation)
	t.word(tailOffset).Store(uint64(offset))
}

// replay completes the newest journal, and reports whether the directory has all stashed records.
func (t Tail) replay(fs FS) (whole bool) {
	names, err := fs.List()
	if err != nil {
		return false
	}
	journals := generations(names, journalSuffix)
	if len(journals) == 0 {
		return true
	}
	newest := journals[len(journals)-1]
	generation := t.word(tailGeneration).Load()
	length := t.word(tailLength).Load()
	// A later journal means that a process has used the directory without this Tail.
	if length == 0 {
		return newest <= generation
	}
	if newest != generation || length > uint64(len(t)-tailHeadBytes) {
		return false
	}
	return completeFile(fs, journalName(newest), int64(t.word(tailOffset).Load()), t[tailHeadBytes:][:length])
}

// completeFile appends the part of frames that the file lacks, and reports whether the file then has
// the frames at the offset.
func completeFile(fs FS, name string, offset int64, frames []byte) bool {
	reader, err := OpenReader(fs, name)
	if err != nil {
		return false
	}
	written := reader.Size() - offset
	reader.Close()
	if written < 0 || written >= int64(len(frames)) {
		return written >= 0
	}
	file, err := fs.Append(name)
	if err != nil {
		return false
	}
	_, err = file.Write(frames[written:])
	return errors.Join(err, file.Close()) == nil
}

// UseTail lets Stash use a Tail, and discards the Tail's content. It does nothing if the Dir has a
// Tail or is Broken. The memory must stay mapped until Close has returned.
func (d *Dir) UseTail(t Tail) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.tail == nil && d.broken == nil && !d.closed {
		d.tail = t
		t.reset(d.next-1, 0)
	}
}

// HasTail reports whether the Dir uses a Tail. A Dir that breaks stops using its Tail.
func (d *Dir) HasTail() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.tail != nil
}

// Stash is AppendBatch and Flush without the disk: the records go to the Tail, and to the journal
// with the next Flush. Stash never blocks. It does nothing and returns false if the Dir has no
// Tail, if the Tail is too full, or if another call is in progress.
func (d *Dir) Stash(b *Batch) bool {
	if !d.mu.TryLock() {
		return false
	}
	defer d.mu.Unlock()
	if tailHeadBytes+len(d.out.bytes)+b.maxFrameBytes() > len(d.tail) {
		return false
	}
	d.appendBatchLocked(b)
	stashed := d.tail.word(tailLength).Load()
	if stashed == 0 {
		j := d.journals[len(d.journals)-1]
		d.tail.reset(j.generation, j.size)
	}
	copy(d.tail[tailHeadBytes+stashed:], d.out.bytes[stashed:])
	d.tail.word(tailLength).Store(uint64(len(d.out.bytes)))
	return true
}

// maxFrameBytes returns an upper bound for the size of the Batch in a journal.
func (b *Batch) maxFrameBytes() int {
	const overhead = frame.Head + 1 + binary.MaxVarintLen64
	size := len(b.data) + overhead*len(b.records)
	for _, name := range b.names {
		size += (MaxNote + 1) * (overhead + len(name)) // See writer.number.
	}
	return size
}
