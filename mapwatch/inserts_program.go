//go:build linux

package mapwatch

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// ABI with bpf/inserts.bpf.c.
const (
	sliceHeadBytes = 16       // The elements of struct slice begin at this offset.
	sliceBytes     = 32 << 10 // SLICE_BYTES
)

var errElementsUnreadable = errors.New("the kernel's hash maps are not as expected")

// sliceReader runs the program of bpf/inserts.bpf.c for all maps of a Host. It loads the program
// when a map first needs it.
type sliceReader struct {
	refused atomic.Bool // The program could not be loaded, or the Host is closed.

	mu      sync.Mutex
	objects insertsObjects
	memory  *ebpf.Memory // memory is nil until the program is loaded.
	slice   []byte       // slice is a copy of memory.
}

// kernelTable holds what the program needs to find a preallocated hash map.
type kernelTable struct {
	fd, keyBytes int
	id           uint32
}

// A mark is a hash of an element's key, and of the pointer that links the element into its bucket.
// That pointer shows that a key was deleted and inserted again in the same element.
type mark uint32

// markOf returns the mark of an element whose link and key are at the given offsets.
func markOf(element []byte, linkAt, keyAt, keyBytes int) mark {
	const mixer = 0x9e3779b97f4a7c15
	hash := binary.NativeEndian.Uint64(element[linkAt:]) * mixer
	// The key is read in words from its end. The last word may include bytes before the key, which
	// change only with the key or the link.
	for end := keyAt + keyBytes; end > keyAt; end -= 8 {
		hash = (hash ^ hash>>32 ^ binary.NativeEndian.Uint64(element[end-8:])) * mixer
	}
	return mark(hash >> 32)
}

// read updates the marks of some elements, from the index first on, and returns how many those
// were. It appends the keys of the elements whose marks have changed to keys. After an error,
// refused is set.
func (r *sliceReader) read(t kernelTable, marks []mark, first int, keys *[]byte) (n int, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.refused.Load() {
		return 0, ErrUnsupported
	}
	if r.memory == nil {
		err = r.loadLocked()
	}
	if err == nil {
		n, err = r.readLocked(t, marks, first, keys)
	}
	if err != nil {
		r.closeLocked()
	}
	return n, err
}

func (r *sliceReader) readLocked(t kernelTable, marks []mark, first int, keys *[]byte) (int, error) {
	n, err := runWithArguments(r.objects.CopySlice, []uint64{uint64(t.fd), uint64(t.id), uint64(first), uint64(len(marks) - first)})
	if err != nil {
		return 0, err
	}
	if _, err := r.memory.ReadAt(r.slice, 0); err != nil {
		return 0, err
	}
	head := func(field int) int { return int(binary.NativeEndian.Uint32(r.slice[4*field:])) }
	size, linkAt, keyAt := head(0), head(1), head(2)
	if n == 0 || keyAt < linkAt+8 || keyAt+t.keyBytes > size {
		return 0, errElementsUnreadable
	}
	for i := range int(n) {
		element := r.slice[sliceHeadBytes+i*size:][:size]
		if now := markOf(element, linkAt, keyAt, t.keyBytes); now != marks[first+i] {
			marks[first+i], *keys = now, append(*keys, element[keyAt:][:t.keyBytes]...)
		}
	}
	return int(n), nil
}

func (r *sliceReader) loadLocked() error {
	if missing, _ := sys.MissingCapabilities(); len(missing) > 0 {
		return fmt.Errorf("%w: this process lacks %s; an agent with --capture scan drops CAP_PERFMON at its start, so use --capture auto", ErrPermission, strings.Join(missing, " and "))
	}
	if err := sys.PrepareKernelReads(); err != nil {
		return err
	}
	spec, err := loadInserts()
	if err != nil {
		return err
	}
	if err := spec.LoadAndAssign(&r.objects, sys.LoadOptions(sys.BTFCache(), nil)); err != nil {
		return err
	}
	if r.memory, err = r.objects.Shared.Memory(); err != nil {
		return fmt.Errorf("share memory with the program: %w", err)
	}
	r.slice = make([]byte, sliceHeadBytes+sliceBytes)
	for _, mapType := range []ebpf.MapType{ebpf.Hash, ebpf.LRUHash, ebpf.PerCPUHash, ebpf.LRUCPUHash} {
		if err := r.selfTestLocked(mapType); err != nil {
			return fmt.Errorf("test with a map of type %v: %w", mapType, err)
		}
	}
	return nil
}

// selfTestLocked checks that the program finds a new key in a map of its own. On a kernel that arranges
// its elements in another way, the program would otherwise find nothing, and nobody would know.
func (r *sliceReader) selfTestLocked(mapType ebpf.MapType) error {
	const elements = 8
	key := []byte("new key.")
	m, err := ebpf.NewMap(&ebpf.MapSpec{Type: mapType, KeySize: uint32(len(key)), ValueSize: 8, MaxEntries: elements})
	if err != nil {
		return err
	}
	defer m.Close()
	info, err := bpfMapInfo(m.FD())
	if err != nil {
		return err
	}
	table, marks := kernelTable{fd: m.FD(), id: info.id, keyBytes: len(key)}, make([]mark, allocatedElements(mapType, elements))
	cpus, err := ebpf.PossibleCPU()
	if err != nil {
		return err
	}
	if err := bpfWrite(m.FD(), Op{Key: key, Value: make([]byte, 8*cpus)}, 0); err != nil {
		return err
	}
	var found []byte
	for first, n := 0, 0; err == nil && first < len(marks); first += n {
		n, err = r.readLocked(table, marks, first, &found)
	}
	if err == nil && !bytes.Contains(found, key) {
		err = errElementsUnreadable
	}
	return err
}

// allocatedElements returns the length of the array of elements of a preallocated hash map. A plain
// one has a spare element for each CPU, which lets an overwrite succeed in a full map.
func allocatedElements(mapType ebpf.MapType, maxEntries int) int {
	if mapType != ebpf.Hash {
		return maxEntries
	}
	cpus, _ := ebpf.PossibleCPU() // If the number is unknown, the spare elements are not searched, and only a Scan finds their keys.
	return maxEntries + cpus
}

// close unloads the program for good.
func (r *sliceReader) close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closeLocked()
}

func (r *sliceReader) closeLocked() {
	r.refused.Store(true)
	r.objects.Close()
	r.objects, r.memory = insertsObjects{}, nil
}
