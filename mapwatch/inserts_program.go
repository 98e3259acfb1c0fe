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
}

// kernelTable holds what the program needs to find a preallocated hash map.
type kernelTable struct {
	fd, keyBytes int
	valueBytes   int // valueBytes is 0 if the values are not in the elements.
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

// read copies at most limit elements into buffer, from the index first on. After an error, refused
// is set.
func (r *sliceReader) read(t kernelTable, first, limit int, buffer []byte) (page Page, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.refused.Load() {
		return page, ErrUnsupported
	}
	if r.memory == nil {
		err = r.loadLocked()
	}
	if err == nil {
		page, err = r.readLocked(t, first, limit, buffer)
	}
	if err != nil {
		r.closeLocked()
	}
	return page, err
}

func (r *sliceReader) readLocked(t kernelTable, first, limit int, buffer []byte) (Page, error) {
	n, err := runWithArguments(r.objects.CopySlice, []uint64{uint64(t.fd), uint64(t.id), uint64(first), uint64(limit)})
	if err != nil {
		return Page{}, err
	}
	if _, err := r.memory.ReadAt(buffer[:sliceHeadBytes], 0); err != nil {
		return Page{}, err
	}
	head := func(field int) int { return int(binary.NativeEndian.Uint32(buffer[4*field:])) }
	p := Page{First: first, firstInUse: head(3) != 0, ElementBytes: head(0), LinkAt: head(1), KeyAt: head(2), ValueAt: head(2) + roundUp(t.keyBytes)}
	if n == 0 || p.KeyAt < p.LinkAt+8 || sliceHeadBytes+int(n)*p.ElementBytes > len(buffer) || p.ValueAt+t.valueBytes > p.ElementBytes {
		return Page{}, errElementsUnreadable
	}
	p.Bytes = buffer[sliceHeadBytes:][:int(n)*p.ElementBytes]
	_, err = r.memory.ReadAt(p.Bytes, sliceHeadBytes)
	return p, err
}

func (r *sliceReader) loadLocked() error {
	if missing, _ := sys.MissingCapabilities(); len(missing) > 0 {
		return fmt.Errorf("%w: this process lacks %s; run it with CAP_BPF and CAP_PERFMON", ErrPermission, strings.Join(missing, " and "))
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
	r.memory, err = r.objects.Shared.Memory()
	if err != nil {
		return fmt.Errorf("share memory with the program: %w", err)
	}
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
	table := kernelTable{fd: m.FD(), id: info.id, keyBytes: len(key)}
	cpus, err := ebpf.PossibleCPU()
	if err != nil {
		return err
	}
	if err := bpfWrite(m.FD(), Op{Key: key, Value: make([]byte, 8*cpus)}, 0); err != nil {
		return err
	}
	buffer := make([]byte, sliceHeadBytes+sliceBytes)
	for first, total := 0, allocatedElements(mapType, elements); first < total; {
		page, err := r.readLocked(table, first, total-first, buffer)
		if err != nil {
			return err
		}
		for i := range page.Len() {
			if bytes.HasPrefix(page.Element(i)[page.KeyAt:], key) {
				page, err = r.readLocked(table, first+i, 1, buffer)
				if err == nil && !page.firstInUse {
					err = errElementsUnreadable
				}
				return err
			}
		}
		first += page.Len()
	}
	return errElementsUnreadable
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
	r.objects = insertsObjects{}
	r.memory = nil
}
