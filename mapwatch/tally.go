//go:build linux

package mapwatch

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
)

// ABI with bpf/tally.bpf.c.
const (
	tallyAbsent = 1 // RESULT_ABSENT
	tallyNoNote = 2 // RESULT_NO_NOTE
	tallyDone   = 3 // RESULT_DONE
)

// The notes about a map are pinned as tally_ID_AUTHOR_PLACES: the map's ID, Tally.Author, and the
// places of its counters.
const notesPrefix = "tally_"

// hostTally runs the program of bpf/tally.bpf.c.
type hostTally struct {
	author   uint64
	counters int
	zeros    []byte // a new note
	release  func() // see notesSweeper.hold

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
	switch {
	case s.Type == TypeLPMTrie:
		return nil, fmt.Errorf("%w: in an LPM trie, a program that looks a prefix up may find a shorter one", ErrUnsupported)
	case s.Evicts():
		return nil, fmt.Errorf("%w: an LRU map evicts elements, and nothing tells that from a program that sets the counter to zero: use a hash map", ErrUnsupported)
	}
	if err := sys.PrepareLoad(); err != nil {
		return nil, err
	}
	spec, err := loadTally()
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
	notes, author, err := openNotes(m, shape, counters)
	if err != nil {
		return nil, err
	}
	defer notes.Close()
	c.author = author
	c.operations, err = openOperations(m, spec, tallyProgExchange, 8+keyRoom+16*len(counters), map[string]*ebpf.Map{tallyMapTally: notes})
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

// notesDir returns the directory for the notes about a map: mapgossip, on the BPF file system on
// which the map is pinned.
func notesDir(t Target) string {
	root := pinRoot
	if t.Path != "" {
		root = filepath.Dir(t.Path)
		for sys.OnBPFFS(filepath.Dir(root)) {
			root = filepath.Dir(root)
		}
	}
	return filepath.Join(root, "mapgossip")
}

// openNotes opens the notes about a map, or makes them.
func openNotes(m *hostMap, shape *ebpf.MapSpec, counters []Counter) (notes *ebpf.Map, author uint64, err error) {
	dir := notesDir(m.target)
	failed := func(err error) error {
		return fmt.Errorf("the agent notes in %s what other hosts have counted, so that it knows after a restart: %w", dir, sys.ExplainPinError(err))
	}
	if err := sys.MakePinDir(dir); err != nil {
		return nil, 0, failed(err)
	}
	files, err := os.ReadDir(dir)
	if err != nil {
		return nil, 0, failed(err)
	}
	places := ""
	for _, c := range counters {
		places += fmt.Sprintf("_%dx%d", c.At, c.Bytes)
	}
	for _, file := range files {
		id, of, its, is := parseNotes(file.Name())
		if !is || id != m.shape.ID {
			continue
		}
		path := filepath.Join(dir, file.Name())
		if its != places {
			return nil, 0, fmt.Errorf("%w: until this host boots, the map keeps its count fields, because it holds the sums of all hosts: give it the fields of before, or load the map anew (%s has what is from other hosts)", ErrUnsupported, path)
		}
		if notes, err = ebpf.LoadPinnedMap(path, nil); err != nil {
			return nil, 0, failed(err)
		}
		return notes, of, nil
	}
	if notes, err = ebpf.NewMap(shape); err != nil {
		return nil, 0, failed(err)
	}
	var random [8]byte
	rand.Read(random[:])
	author = binary.NativeEndian.Uint64(random[:])
	name := fmt.Sprintf("%s%d_%016x%s", notesPrefix, m.shape.ID, author, places)
	if m.host.Trial { // an agent that starts now must not take these
		name = fmt.Sprintf("trial_%016x", author)
	}
	err = notes.Pin(filepath.Join(dir, name))
	if err == nil && m.host.Trial {
		err = notes.Unpin()
	}
	if err != nil {
		notes.Close()
		return nil, 0, failed(err)
	}
	return notes, author, nil
}

// parseNotes reads the name of a file with notes.
func parseNotes(name string) (id uint32, author uint64, places string, is bool) {
	n, err := fmt.Sscanf(name, notesPrefix+"%d_%16x%s", &id, &author, &places)
	return id, author, places, n == 3 && err == nil
}

// Author implements Tally.
func (c *hostTally) Author() uint64 { return c.author }

// Exchange implements Tally.
func (c *hostTally) Exchange(ops []TallyOp) {
	failed, err := countInRuns(c.operations, ops, c.exchange)
	for i := range failed {
		failed[i].Err = err
	}
}

// exchange is Exchange for at most operationsAtOnce operations. It makes the notes that are missing.
func (c *hostTally) exchange(ops []TallyOp) error {
	unnoted, err := c.runNoted(ops)
	if err != nil || len(unnoted) == 0 {
		return err
	}
	notes := c.collection.Maps[tallyMapTally]
	again, of := ops[:0:0], unnoted[:0]
	for _, i := range unnoted {
		err := notes.Update(ops[i].Key, c.zeros, ebpf.UpdateNoExist)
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

// runNoted runs the program and returns the indexes of the operations whose elements have no
// note.
func (c *hostTally) runNoted(ops []TallyOp) (unnoted []int, err error) {
	numbers := len(c.op) - 16*c.counters
	for i, op := range ops {
		clear(c.op)
		copy(c.op[8:], op.Key)
		for j := range c.counters {
			binary.NativeEndian.PutUint64(c.op[numbers+16*j:], op.Others[j])
			binary.NativeEndian.PutUint64(c.op[numbers+16*j+8:], op.Own[j])
		}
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
			ops[i].Err = fmt.Errorf("count at key %x in map %s: %w", cut(ops[i].Key), c.m.shape.Target, ErrNotFound)
		case tallyNoNote:
			unnoted = append(unnoted, i)
		case tallyDone:
			for j := range c.counters {
				ops[i].Own[j] = binary.NativeEndian.Uint64(c.op[numbers+16*j+8:])
			}
		default:
			return nil, c.m.explain("count in", unix.EINTR) // it did not run
		}
	}
	return unnoted, nil
}

// Forget implements Tally.
func (c *hostTally) Forget(key []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil
	}
	if err := c.collection.Maps[tallyMapTally].Delete(key); err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
		return c.m.explain("forget counts of", err)
	}
	return nil
}
