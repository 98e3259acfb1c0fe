//go:build linux

package mapwatch

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// The notes about a map are pinned as tally_ID_AUTHOR_PLACES: the map's ID, Tally.Author, and the
// places of its counters.
const notesPrefix = "tally_"

// voidPlaces stands for the places in the name of notes that cover no counter.
const voidPlaces = "_void"

// The first word of a note has the mark, and from this bit on TallyMismatch.Unnoted. The program
// compares the whole word with the expected mark, and overwrites it.
const unnotedShift = 32

// notesPins says where the notes of a Tally are pinned, and what reviseNotes has still to do.
type notesPins struct {
	author uint64
	path   string
	// others are the pins of notes with other counters. A reload opens a Tally to check it while the
	// earlier Tally still counts, so these notes stay until the first use.
	others []string
	copies bool   // The notes are empty and unpinned, and are to be copied from others[0].
	voided uint16 // Redeclare has got these counters.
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

func notesError(dir string, err error) error {
	return fmt.Errorf("the agent notes in %s what other hosts have counted, so that it knows after a restart: %w", dir, sys.ExplainPinError(err))
}

// openNotes opens the notes about a map, or makes them.
func openNotes(m *hostMap, shape *ebpf.MapSpec, counters []Counter) (*ebpf.Map, notesPins, error) {
	dir := notesDir(m.target)
	pins, exist, err := findNotes(dir, m.shape.ID, counters)
	if err != nil {
		return nil, pins, notesError(dir, err)
	}
	var notes *ebpf.Map
	if exist {
		notes, err = ebpf.LoadPinnedMap(pins.path, nil)
	} else {
		notes, err = ebpf.NewMap(shape)
	}
	if err != nil {
		return nil, pins, notesError(dir, err)
	}
	switch {
	case exist || pins.copies:
	case m.host.Trial: // An agent that starts now must not take these notes.
		err = notes.Pin(filepath.Join(dir, fmt.Sprintf("trial_%016x", pins.author)))
		if err == nil {
			err = notes.Unpin()
		}
	default:
		err = notes.Pin(pins.path)
	}
	if err != nil {
		notes.Close()
		return nil, pins, notesError(dir, err)
	}
	return notes, pins, nil
}

// findNotes returns the pins for the notes about a map, and whether notes with these counters exist.
func findNotes(dir string, mapID uint32, counters []Counter) (pins notesPins, exist bool, err error) {
	if err := sys.MakePinDir(dir); err != nil {
		return pins, false, err
	}
	files, err := os.ReadDir(dir)
	if err != nil {
		return pins, false, err
	}
	var random [8]byte
	rand.Read(random[:])
	pins.author = binary.NativeEndian.Uint64(random[:])
	places := ""
	for _, c := range counters {
		places += fmt.Sprintf("_%dx%d", c.At, c.Bytes)
	}
	for _, file := range files {
		id, author, its, is := parseNotes(file.Name())
		if !is || id != mapID {
			continue
		}
		pins.author = author
		if its == places {
			exist = true
		} else {
			pins.others = append(pins.others, filepath.Join(dir, file.Name()))
		}
	}
	pins.path = filepath.Join(dir, fmt.Sprintf("%s%d_%016x%s", notesPrefix, mapID, pins.author, places))
	pins.copies = !exist && len(pins.others) > 0
	return pins, exist, nil
}

// parseNotes reads the name of a file with notes.
func parseNotes(name string) (id uint32, author uint64, places string, is bool) {
	n, err := fmt.Sscanf(name, notesPrefix+"%d_%16x%s", &id, &author, &places)
	return id, author, places, n == 3 && err == nil
}

// placesOf returns the place of each counter in the notes at a path.
func placesOf(path string) []string {
	_, _, places, _ := parseNotes(filepath.Base(path))
	return strings.Split(places, "_")[1:]
}

// VoidNotes implements Map. The notes keep their author, and any Tally takes them over as those of
// other counters.
func (m *hostMap) VoidNotes() error {
	dir := notesDir(m.target)
	files, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return notesError(dir, err)
	}
	for _, file := range files {
		id, _, places, is := parseNotes(file.Name())
		if !is || id != m.Shape().ID || places == voidPlaces {
			continue
		}
		path := filepath.Join(dir, file.Name())
		if err := os.Rename(path, strings.TrimSuffix(path, places)+voidPlaces); err != nil {
			return notesError(dir, err)
		}
	}
	return nil
}

// Noted implements Tally.
func (c *hostTally) Noted() (counters uint16, found bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return 0, false
	}
	earlier := c.pins.path
	if c.pins.copies {
		earlier = c.pins.others[0]
	} else if key, _ := c.collection.Maps[tallyMapTally].NextKeyBytes(nil); key == nil {
		return 0, false // A Tally that was only opened leaves an empty pin.
	}
	for i, place := range placesOf(c.pins.path) {
		if slices.Contains(placesOf(earlier), place) {
			counters |= 1 << i
		}
	}
	return counters, true
}

// Redeclare implements Tally.
func (c *hostTally) Redeclare(counters uint16) {
	c.m.mu.RLock()
	defer c.m.mu.RUnlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed || c.m.closed {
		return
	}
	c.pins.voided |= counters
	_ = c.reviseNotes() // Exchange tries again.
}

// reviseNotes takes over the notes of other counters, and voids the redeclared counters. No count
// changes until the other pins are gone, so after a kill each of the pins is right.
func (c *hostTally) reviseNotes() error {
	p := &c.pins
	var err error
	switch {
	case p.copies:
		err = c.takeNotesOver(p.others[0])
	case p.voided != 0:
		err = c.copyNotes(c.collection.Maps[tallyMapTally], placesOf(p.path))
	}
	if err != nil {
		return notesError(filepath.Dir(p.path), err)
	}
	p.copies = false
	p.voided = 0
	for _, path := range p.others {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return notesError(filepath.Dir(path), err)
		}
	}
	p.others = nil
	return nil
}

// takeNotesOver copies the notes at a path, and pins the copy.
func (c *hostTally) takeNotesOver(path string) error {
	earlier, err := ebpf.LoadPinnedMap(path, nil)
	if err != nil {
		return err
	}
	defer earlier.Close()
	if err := c.copyNotes(earlier, placesOf(path)); err != nil {
		return err
	}
	return c.collection.Maps[tallyMapTally].Pin(c.pins.path)
}

// copyNotes writes the notes in from, whose counters have these places, into the notes of c. The
// two may be the same map.
func (c *hostTally) copyNotes(from *ebpf.Map, places []string) error {
	const batch = 4096
	var columns []int // columns has each counter's index in from, or -1 if its notes are void.
	for i, place := range placesOf(c.pins.path) {
		columns = append(columns, slices.Index(places, place))
		if c.pins.voided>>i&1 != 0 {
			columns[i] = -1
		}
	}
	// While a map had none of these counters, nobody has forgotten the notes of deleted elements.
	prunes := slices.Max(columns) < 0
	to, keyBytes, noteBytes := c.collection.Maps[tallyMapTally], c.m.shape.KeyBytes, int(from.ValueSize())
	keys := make([]byte, batch*keyBytes)
	notes := make([]byte, batch*noteBytes)
	element := make([]byte, c.m.shape.ElementBytes())
	var cursor, newKeys, newNotes []byte
	for last := false; !last; {
		next := make([]byte, max(4, keyBytes))
		n, err := bpfLookupBatch(from.FD(), cursor, next, keys, notes, batch, 0)
		last = errors.Is(err, unix.ENOENT)
		if err != nil && !last {
			return err
		}
		cursor = next
		newKeys = newKeys[:0]
		newNotes = newNotes[:0]
		for i := range n {
			key := keys[i*keyBytes:][:keyBytes]
			if prunes && errors.Is(c.m.read(key, element), unix.ENOENT) {
				_ = to.Delete(key) // A copy has no such note, and a note that stays is only memory.
				continue
			}
			newKeys = append(newKeys, key...)
			newNotes = appendNote(newNotes, notes[i*noteBytes:][:noteBytes], columns)
		}
		if len(newKeys) == 0 {
			continue
		}
		if _, err := bpfWriteBatch(to.FD(), newKeys, newNotes, len(newKeys)/keyBytes, 0); err != nil {
			return err
		}
	}
	return nil
}

// appendNote appends a note that has these columns of an earlier one. The column -1 is unnoted.
func appendNote(to, earlier []byte, columns []int) []byte {
	head := binary.NativeEndian.Uint64(earlier)
	word := uint64(uint32(head))
	start := len(to)
	to = append(to, make([]byte, 8+8*len(columns))...)
	if head == 0 { // The element has got nothing yet.
		return to
	}
	for i, column := range columns {
		if column < 0 || head>>(unnotedShift+column)&1 != 0 {
			word |= 1 << (unnotedShift + i)
		} else {
			copy(to[start+8+8*i:], earlier[8+8*column:][:8])
		}
	}
	binary.NativeEndian.PutUint64(to[start:], word)
	return to
}

// unnotedOf returns TallyMismatch.Unnoted for an element that has a note.
func (c *hostTally) unnotedOf(key []byte) (uint16, error) {
	note := make([]byte, len(c.zeros))
	err := bpfLookup(c.collection.Maps[tallyMapTally].FD(), key, note, 0)
	return uint16(binary.NativeEndian.Uint64(note) >> unnotedShift), err
}
