//go:build linux

package main

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

const (
	keyBytes   = 16
	valueBytes = 64
	entryBytes = keyBytes + valueBytes
	// versionBytes is the smallest size of an entry's time and member.
	versionBytes = 12
	batchEntries = 4096
)

type (
	key   [keyBytes]byte
	value [valueBytes]byte
)

// driven returns the key and the value of write n of a drive.Host.
func driven(n, keys uint64) (k key, v value) {
	binary.NativeEndian.PutUint64(k[:], n%keys)
	for i := 0; i < valueBytes; i += 8 {
		binary.NativeEndian.PutUint64(v[i:], n)
	}
	return k, v
}

// kernelMap is a map, usually a hash map. Other processes of this program open it by its ID.
type kernelMap struct {
	m    *ebpf.Map
	id   uint32
	path string // path is empty unless the map is pinned.
}

func newKernelMap(entries uint64) (*kernelMap, error) {
	// The map has no name. All members share one kernel, so a map without a program would look like a stale pin of its namesake.
	return createKernelMap(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: keyBytes, ValueSize: valueBytes, MaxEntries: uint32(entries)})
}

func createKernelMap(spec *ebpf.MapSpec) (*kernelMap, error) {
	m, err := ebpf.NewMap(spec)
	if err != nil {
		return nil, fmt.Errorf("create a map of %d entries: %w", spec.MaxEntries, err)
	}
	info, err := m.Info()
	if err != nil {
		m.Close()
		return nil, fmt.Errorf("read the ID of a map: %w", err)
	}
	id, ok := info.ID()
	if !ok {
		m.Close()
		return nil, errors.New("read the ID of a map: this kernel does not tell it")
	}
	return &kernelMap{m: m, id: uint32(id)}, nil
}

func (k *kernelMap) target() string { return cmp.Or(k.path, fmt.Sprintf("id:%d", k.id)) }

// pin pins the map in a folder, and makes the pin its target.
func (k *kernelMap) pin(folder string) error {
	k.path = filepath.Join(folder, fmt.Sprint("map", k.id))
	return k.m.Pin(k.path)
}

// mountBPFFS mounts a BPF file system at a new folder. Maps with counters need one, because the agents
// pin their notes beside the maps.
func mountBPFFS(folder string) (unmount func() error, err error) {
	if err := os.MkdirAll(folder, 0o700); err != nil {
		return nil, err
	}
	if err := unix.Mount("bpf", folder, "bpf", 0, ""); err != nil {
		return nil, fmt.Errorf("mount a BPF file system: %w", err)
	}
	return func() error { return unix.Unmount(folder, unix.MNT_DETACH) }, nil
}

func (k *kernelMap) close() error {
	if k == nil {
		return nil
	}
	return k.m.Close()
}

// fill makes the same writes as the first ones of a drive.Host.
func (k *kernelMap) fill(entries uint64) error {
	keys, values := make([]key, 0, batchEntries), make([]value, 0, batchEntries)
	for n := range entries {
		key, value := driven(n, entries)
		keys, values = append(keys, key), append(values, value)
		if len(keys) == batchEntries || n == entries-1 {
			if _, err := k.m.BatchUpdate(keys, values, nil); err != nil {
				return fmt.Errorf("fill a map: %w", err)
			}
			keys, values = keys[:0], values[:0]
		}
	}
	return nil
}

// count reads the whole map and returns how many elements are those of driven
// writes from number first on. It returns an error if an element is of no write.
func (k *kernelMap) count(first, entries uint64) (uint64, error) {
	var cursor ebpf.MapBatchCursor
	keys, values := make([]key, batchEntries), make([]value, batchEntries)
	var found uint64
	for {
		n, err := k.m.BatchLookup(&cursor, keys, values, nil)
		for i := range n {
			number := binary.NativeEndian.Uint64(values[i][:])
			wantKey, wantValue := driven(number, entries)
			if number >= first+entries || keys[i] != wantKey || values[i] != wantValue {
				return found, fmt.Errorf("the map has key %x with value %x, which nobody wrote", keys[i], values[i])
			}
			if number >= first {
				found++
			}
		}
		if errors.Is(err, ebpf.ErrKeyNotExist) {
			return found, nil
		}
		if err != nil {
			return found, fmt.Errorf("read a map: %w", err)
		}
	}
}

// has reports whether the key has that value.
func (k *kernelMap) has(want key, wanted value) (bool, error) {
	var got value
	err := k.m.Lookup(&want, &got)
	if err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
		return false, fmt.Errorf("look up a key: %w", err)
	}
	return err == nil && got == wanted, nil
}

// awaitValue looks the key up at intervals and returns when it has that value.
func (k *kernelMap) awaitValue(want key, wanted value, every, patience time.Duration) (time.Duration, error) {
	at, err := await(func() (bool, error) { return k.has(want, wanted) }, every, patience)
	if err != nil {
		return at, fmt.Errorf("wait until key %x is %x: %w", want, wanted, err)
	}
	return at, nil
}

var errLate = errors.New("it did not arrive")

// await looks at intervals and returns when something has arrived, or errLate.
func await(arrived func() (bool, error), every, patience time.Duration) (time.Duration, error) {
	for began := now(); ; {
		found, err := arrived()
		at := now()
		if found || err != nil {
			return at, err
		}
		if at-began > patience {
			return at, fmt.Errorf("%w in %v", errLate, patience)
		}
		time.Sleep(every)
	}
}

// awaitAll returns the time at which the map had all driven writes from number
// first on, one for each key. It first waits for the last one.
func (k *kernelMap) awaitAll(first, entries uint64, patience time.Duration) (time.Duration, error) {
	const every = time.Millisecond
	began := now()
	wantKey, wantValue := driven(first+entries-1, entries)
	at, err := k.awaitValue(wantKey, wantValue, every, patience)
	if err != nil {
		return at, err
	}
	for {
		began2 := now()
		found, err := k.count(first, entries)
		if err != nil {
			return at, err
		}
		if found == entries {
			return at, nil
		}
		at = began2
		if at-began > patience {
			return at, fmt.Errorf("%d of %d entries are missing after %v", entries-found, entries, patience)
		}
		time.Sleep(every)
	}
}

// elements returns the number of elements.
func (k *kernelMap) elements() (found uint64, err error) {
	var cursor ebpf.MapBatchCursor
	keys, values := make([]key, batchEntries), make([]value, batchEntries)
	for {
		n, err := k.m.BatchLookup(&cursor, keys, values, nil)
		found += uint64(n)
		if errors.Is(err, ebpf.ErrKeyNotExist) {
			return found, nil
		}
		if err != nil {
			return found, fmt.Errorf("read a map: %w", err)
		}
	}
}
