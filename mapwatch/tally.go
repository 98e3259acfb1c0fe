//go:build linux

package mapwatch

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// ABI with bpf/tally.bpf.c.
const (
	tallyAbsent   = 1 // RESULT_ABSENT
	tallyNoNote   = 2 // RESULT_NO_NOTE
	tallyDone     = 3 // RESULT_DONE
	tallyMismatch = 4 // RESULT_MISMATCH

	tallyCheck    = 1 // FLAG_CHECK
	tallyFound    = 2 // FLAG_FOUND
	tallyReadOnly = 4 // FLAG_READ_ONLY

	tallyHeadBytes    = 16 // struct head
	tallyNumbersBytes = 32 // struct numbers
)

// The offsets in struct head and in struct numbers.
const (
	tallyMarkAt, tallyRisingAt, tallyFlagsAt            = 8, 12, 14
	tallyOthersAt, tallyOwnAt, tallyFoundAt, tallyNowAt = 0, 8, 16, 24
)

// hostTally runs the program of bpf/tally.bpf.c.
type hostTally struct {
	pins     notesPins
	counters int
	zeros    []byte // a new note
	release  func() // see notesSweeper.hold
	cursor   []byte // cursor is the bucket of the notes at which forgetEvicted continues; nil is the first.

	*operations
}

// Tally implements Map.
func (m *hostMap) Tally(counters []Counter, value layout.Layout) (Tally, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if m.closed {
		return nil, errClosed("count in", m.shape)
	}
	c, err := openTally(m, counters, value)
	if err != nil {
		return nil, fmt.Errorf("count in map %s: %w", m.shape.Target, err)
	}
	return c, nil
}

func openTally(m *hostMap, counters []Counter, value layout.Layout) (_ *hostTally, err error) {
	s := m.shape
	if s.Type == TypeLPMTrie {
		return nil, unsuitedMap("in an LPM trie, a program that looks a prefix up may find a shorter one: declare the counter local")
	}
	if err := sys.PrepareLoad(); err != nil {
		return nil, err
	}
	spec, err := sys.ReadObject(_TallyBytes)
	if err != nil {
		return nil, fmt.Errorf("read the program: %w", err)
	}
	c := &hostTally{counters: len(counters), zeros: make([]byte, 8+8*len(counters))}
	keyRoom := roundUp(s.KeyBytes)
	at, bytes := counterPlaces(counters)
	err = errors.Join(
		sys.SetVariable(spec, tallyVarKeyRoom, uint32(keyRoom)),
		sys.SetVariable(spec, tallyVarLockAt, lockOf(value)),
		sys.SetVariable(spec, tallyVarCounters, uint32(len(counters))),
		sys.SetVariable(spec, tallyVarCpus, uint32(s.CPUs)),
		spec.Variables[tallyVarCounterAt].Set(at),
		spec.Variables[tallyVarCounterBytes].Set(bytes),
	)
	if err != nil {
		return nil, err
	}
	shape := spec.Maps[tallyMapTally]
	shape.KeySize, shape.ValueSize = uint32(s.KeyBytes), uint32(len(c.zeros))
	shape.MaxEntries = 2 * uint32(s.MaxEntries) // those about deleted elements stay for some time
	notes, pins, err := openNotes(m, shape, counters)
	if err != nil {
		return nil, err
	}
	defer notes.Close()
	c.pins = pins
	c.operations, err = openOperations(m, spec, tallyProgExchange, tallyHeadBytes+keyRoom+tallyNumbersBytes*len(counters), map[string]*ebpf.Map{tallyMapTally: notes})
	if err != nil {
		return nil, explainNoInPlace(s, value, err)
	}
	if !m.host.Trial {
		c.release = sync.OnceFunc(m.host.notes.hold(notesDir(m.target), s.ID))
	}
	return c, nil
}

// Close implements Tally. The notes remain as long as the map exists.
func (c *hostTally) Close() error {
	if c.release != nil {
		c.release()
	}
	return c.operations.Close()
}

// Author implements Tally.
func (c *hostTally) Author() uint64 { return c.pins.author }

// Exchange implements Tally.
func (c *hostTally) Exchange(ops []TallyOp) {
	failed, err := countInRuns(c.operations, ops, c.exchange)
	for i := range failed {
		failed[i].Err = err
	}
}

// exchange is Exchange for at most operationsAtOnce operations. It makes the notes that are missing.
func (c *hostTally) exchange(ops []TallyOp) error {
	if err := c.reviseNotes(); err != nil {
		return err
	}
	unnoted, err := c.runNoted(ops)
	if err != nil || len(unnoted) == 0 {
		return err
	}
	again, of := ops[:0:0], unnoted[:0]
	for _, i := range unnoted {
		err := c.addNote(ops[i].Key)
		if err != nil && !errors.Is(err, ebpf.ErrKeyExist) {
			ops[i].Err = c.m.explain("count in", err)
			continue
		}
		again, of = append(again, ops[i]), append(of, i)
	}
	left, err := c.runNoted(again)
	for _, i := range left {
		again[i].Err = fmt.Errorf("count in map %s: %w", c.m.shape.Target, ErrBusy) // another agent has removed it
	}
	for i, at := range of {
		ops[at] = again[i]
	}
	return err
}

// addNote makes an empty note. The elements of an LRU map can vanish unseen, so their notes are
// removed once there is no capacity for another note.
func (c *hostTally) addNote(key []byte) error {
	notes := c.collection.Maps[tallyMapTally]
	err := notes.Update(key, c.zeros, ebpf.UpdateNoExist)
	if !errors.Is(err, unix.E2BIG) || !c.m.shape.Evicts() {
		return err
	}
	if err := c.forgetEvicted(notes); err != nil {
		return err
	}
	return notes.Update(key, c.zeros, ebpf.UpdateNoExist)
}

// forgetEvicted checks the next batches of notes, until it has removed a note whose element is
// missing. At least half of a full map of notes is of that kind, so a new note costs about two
// lookups. These are system calls, which do not mark an element as used.
func (c *hostTally) forgetEvicted(notes *ebpf.Map) error {
	const batch = 256
	keyBytes := c.m.shape.KeyBytes
	keys, values := make([]byte, batch*keyBytes), make([]byte, batch*len(c.zeros))
	element := make([]byte, c.m.shape.ElementBytes())
	// The cursor may be in the middle, so all notes have been checked only at the second end.
	for removed, ends := 0, 0; removed == 0 && ends < 2; {
		next := make([]byte, max(4, keyBytes))
		n, err := bpfLookupBatch(notes.FD(), c.cursor, next, keys, values, batch, 0)
		if errors.Is(err, unix.ENOENT) {
			next = nil
			ends++
		} else if err != nil {
			return err
		}
		c.cursor = next
		for key := range slices.Chunk(keys[:n*keyBytes], keyBytes) {
			missing := errors.Is(c.m.read(key, element), unix.ENOENT)
			if !missing {
				continue
			}
			if err := notes.Delete(key); err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
				return err
			}
			removed++
		}
	}
	return nil
}

// runNoted runs the program and returns the indexes of the operations whose elements have no
// note.
func (c *hostTally) runNoted(ops []TallyOp) (unnoted []int, err error) {
	for i := range ops {
		c.encode(&ops[i])
		if err := c.put(i); err != nil {
			return nil, err
		}
	}
	if err := c.run(len(ops)); err != nil {
		return nil, c.m.explain("count in", err)
	}
	for i := range ops {
		if err := c.get(i, c.op); err != nil {
			return nil, err
		}
		ops[i].Err = nil
		switch binary.NativeEndian.Uint64(c.op) {
		case tallyAbsent:
			ops[i].Err = fmt.Errorf("count in map %s: %w", c.m.shape.Target, ErrNotFound)
		case tallyNoNote:
			unnoted = append(unnoted, i)
		case tallyDone:
			c.decode(ops[i].Own, tallyOwnAt)
		case tallyMismatch:
			found := &TallyMismatch{
				Mark:   binary.NativeEndian.Uint32(c.op[tallyMarkAt:]),
				Others: c.decode(make([]uint64, c.counters), tallyOthersAt),
				Found:  c.decode(make([]uint64, c.counters), tallyNowAt),
			}
			if found.Mark != 0 {
				found.Unnoted, err = c.unnotedOf(ops[i].Key)
			}
			if err != nil {
				return nil, c.m.explain("count in", err)
			}
			ops[i].Err = found
		default:
			return nil, c.m.explain("count in", unix.EINTR) // it did not run
		}
	}
	return unnoted, nil
}

// numbers returns the struct numbers of a counter in c.op.
func (c *hostTally) numbers(counter int) []byte {
	return c.op[len(c.op)-tallyNumbersBytes*(c.counters-counter):]
}

// encode writes op into c.op.
func (c *hostTally) encode(op *TallyOp) {
	var flags uint16
	if op.Found != nil {
		flags = tallyFound
	} else if op.Mark != 0 {
		flags = tallyCheck
	}
	if op.ReadOnly {
		flags |= tallyReadOnly
	}
	clear(c.op)
	binary.NativeEndian.PutUint32(c.op[tallyMarkAt:], max(op.Mark, 1))
	binary.NativeEndian.PutUint16(c.op[tallyRisingAt:], op.Rising)
	binary.NativeEndian.PutUint16(c.op[tallyFlagsAt:], flags)
	copy(c.op[tallyHeadBytes:], op.Key)
	for i := range c.counters {
		binary.NativeEndian.PutUint64(c.numbers(i)[tallyOthersAt:], op.Others[i])
		binary.NativeEndian.PutUint64(c.numbers(i)[tallyOwnAt:], op.Own[i])
		if op.Found != nil {
			binary.NativeEndian.PutUint64(c.numbers(i)[tallyFoundAt:], op.Found[i])
		}
	}
}

// decode copies one member of each counter's struct numbers from c.op into to, and returns to.
func (c *hostTally) decode(to []uint64, member int) []uint64 {
	for i := range c.counters {
		to[i] = binary.NativeEndian.Uint64(c.numbers(i)[member:])
	}
	return to
}

// Forget implements Tally.
func (c *hostTally) Forget(key []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil
	}
	if err := c.reviseNotes(); err != nil {
		return err
	}
	if err := c.collection.Maps[tallyMapTally].Delete(key); err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
		return c.m.explain("forget counts of", err)
	}
	return nil
}
