//go:build linux

package mapwatch

import (
	"sync/atomic"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"

	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// RHash is BPF_MAP_TYPE_RHASH.
const RHash = ebpf.MapType(sys.TypeRHash)

// WithoutBatches makes m assume that the kernel has no batch operations for
// writes, as before 5.6.
func WithoutBatches(m Map) { m.(*hostMap).noBatch.Store(true) }

// WithoutReadBatches makes m, a trie or a percpu_array, assume that the kernel has
// no batch operations to read it, as before 5.13.
func WithoutReadBatches(m Map) { m.(*hostMap).noReadBatch.Store(true) }

// WithoutListCounts makes h assume that it cannot count the lists of LRU maps, as without CAP_PERFMON.
func WithoutListCounts(h *Host) {
	if lists := h.writer.lists; lists != nil {
		h.writer.lists = nil
		lists.objects.Close()
	}
}

var sharedKernelBTF = btf.NewCache()

// ShareKernelBTF makes h reuse the kernel's types that other tests have parsed. Parsing them is half the time of a
// Watch under emulation.
func ShareKernelBTF(h *Host) { h.capture.KernelBTF = sharedKernelBTF }

// Descriptor returns the file descriptor of an open map.
func Descriptor(m Map) int { return m.(*hostMap).m.FD() }

// RefuseWrites simulates a kernel that refuses writes of m: refuse returns the
// error for a key, or nil to let the real kernel write. The result counts the
// refused calls.
func RefuseWrites(m Map, refuse func(key []byte) error) *atomic.Int64 {
	h := m.(*hostMap)
	refused := new(atomic.Int64)
	h.writeBatch = func(fd int, keys, values []byte, n int, flags uint64) (int, error) {
		for i := range n {
			if err := refuse(keys[i*h.shape.KeyBytes:][:h.shape.KeyBytes]); err != nil {
				refused.Add(1)
				if i == 0 {
					return 0, err
				}
				done, realErr := bpfWriteBatch(fd, keys, values, i, flags)
				if realErr != nil {
					err = realErr
				}
				return done, err
			}
		}
		return bpfWriteBatch(fd, keys, values, n, flags)
	}
	h.write = func(fd int, op Op, flags uint64) error {
		if err := refuse(op.Key); err != nil {
			refused.Add(1)
			return err
		}
		return bpfWrite(fd, op, flags)
	}
	return refused
}

// AbandonWatch ends a watch with hooks as kill -9 of its process does.
func AbandonWatch(w Watch) { w.(*hookWatch).Abandon() }

// AnalysisOf returns what identifies the cached analysis of a program, or nil if h has none.
func AnalysisOf(h *Host, program uint32) *analysis {
	h.codes.mu.Lock()
	defer h.codes.mu.Unlock()
	return h.codes.analyses[program]
}

// BreakCodeIterator makes each load of bpf/code.bpf.c fail, until the caller calls the result.
func BreakCodeIterator() (repair func()) {
	object := _CodeBytes
	_CodeBytes = nil
	return func() { _CodeBytes = object }
}

// UsedMapsByWalk is what Namesakes knows of programs on a kernel without types.
func UsedMapsByWalk() (map[uint32]bool, error) { return usedMapsByWalk() }
