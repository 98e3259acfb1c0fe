//go:build linux

package mapwatch

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// Inner implements Kernel. To open what it returns, a process needs
// CAP_SYS_ADMIN.
func (h *Host) Inner(text string) ([]string, error) {
	target, err := ParseTarget(text)
	if err != nil {
		return nil, fmt.Errorf("find inner maps: %w", err)
	}
	outer, ok := target.Outer()
	if !ok {
		return nil, fmt.Errorf("find inner maps: %w %q: want the target of an outer map and %s", ErrTarget, text, innerSuffix)
	}
	ids, err := h.inner.read(outer)
	if err != nil {
		return nil, fmt.Errorf("find inner maps %s: %w", text, err)
	}
	targets := make([]string, len(ids))
	for i, id := range ids {
		targets[i] = Target{ID: id}.String()
	}
	return targets, nil
}

// innerLists has what outer maps contained when they were last read.
//
// Before Linux 6.8, each lookup in an outer map waits until all programs that
// run have ended (maybe_wait_bpf_programs). With a map for each of many CPUs,
// that takes seconds. So only the first call for an outer map waits.
type innerLists struct {
	mu    sync.Mutex
	lists map[Target]*innerList
}

type innerList struct {
	ids     []uint32
	began   time.Time // the last read
	reading bool
}

// innerInterval is the time between the beginnings of two reads of an outer map.
const innerInterval = time.Second

// read returns the IDs of the maps in an outer map as of its last read, and
// starts the next one. If that fails, the next call says why.
func (l *innerLists) read(outer Target) ([]uint32, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	list := l.lists[outer]
	if list == nil {
		list = &innerList{began: time.Now()}
		var err error
		if list.ids, err = innerIDs(outer); err != nil {
			return nil, err
		}
		if l.lists == nil {
			l.lists = make(map[Target]*innerList)
		}
		l.lists[outer] = list
	}
	if !list.reading && time.Since(list.began) >= innerInterval {
		list.reading, list.began = true, time.Now()
		go func() {
			ids, err := innerIDs(outer)
			l.mu.Lock()
			defer l.mu.Unlock()
			if list.ids, list.reading = ids, false; err != nil {
				delete(l.lists, outer)
			}
		}()
	}
	return list.ids, nil
}

// innerIDs returns the IDs of the maps in an outer map. For user space, these
// are its values.
func innerIDs(outer Target) ([]uint32, error) {
	fd, _, err := outer.open()
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)
	info, err := bpfMapInfo(fd)
	if err != nil {
		return nil, fmt.Errorf("read description of the outer map: %w", err)
	}
	if info.mapType != unix.BPF_MAP_TYPE_ARRAY_OF_MAPS && info.mapType != unix.BPF_MAP_TYPE_HASH_OF_MAPS {
		name, _ := describeType(info.mapType)
		return nil, TypeError{Why: fmt.Sprintf("%s is no outer map but a %s: leave out %s", outer, name, innerSuffix)}
	}
	ids, err := readOuter(fd, int(info.keyBytes), int(info.maxEntries))
	slices.Sort(ids)
	return slices.Compact(ids), err
}

// An outer map for more than longOuter maps is read by one call if the kernel can do that: programs have arrays with a place for each port.
const longOuter = 1024

func readOuter(fd, keyBytes, maxEntries int) (ids []uint32, err error) {
	if maxEntries > longOuter {
		keys, values := make([]byte, maxEntries*keyBytes), make([]byte, maxEntries*4)
		// Older kernels lack this call, or end it at the first empty place of an array with EINTR.
		if n, err := bpfLookupBatch(fd, nil, make([]byte, max(4, keyBytes)), keys, values, maxEntries, 0); err == nil || errors.Is(err, unix.ENOENT) {
			for id := range slices.Chunk(values[:n*4], 4) {
				ids = append(ids, binary.NativeEndian.Uint32(id))
			}
			return ids, nil
		}
	}
	var key []byte // nil: before the first one
	next, value := make([]byte, keyBytes), make([]byte, 4)
	for range maxEntries { // if a program deletes a key at the same time, the kernel begins again
		if err := sys.Element(unix.BPF_MAP_GET_NEXT_KEY, fd, key, next, 0); errors.Is(err, unix.ENOENT) {
			break
		} else if err != nil {
			return nil, fmt.Errorf("read keys of the outer map: %w", err)
		}
		key = append(key[:0], next...)
		if err := bpfLookup(fd, key, value, 0); errors.Is(err, unix.ENOENT) {
			continue // an array has keys without a map
		} else if err != nil {
			return nil, fmt.Errorf("read the outer map: %w", err)
		}
		ids = append(ids, binary.NativeEndian.Uint32(value))
	}
	return ids, nil
}
