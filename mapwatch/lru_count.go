//go:build linux

package mapwatch

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// ABI with bpf/lists.bpf.c.
const (
	listsLimit   = 1024       // CPUS_LIMIT, and the bits of a unix.CPUSet
	unknownCount = 0xffffffff // UNKNOWN
)

var errListsUnreadable = errors.New("the kernel's LRU lists are not as expected")

// listCounter runs the program of bpf/lists.bpf.c. Only one goroutine at a time may use it.
type listCounter struct {
	objects listsObjects
	memory  *ebpf.Memory
	counts  []byte // 4 bytes for each CPU
	args    [2]uint64
}

func openListCounter(cpus int) (*listCounter, error) {
	if err := sys.PrepareKernelReads(); err != nil {
		return nil, err
	}
	spec, err := loadLists()
	if err != nil {
		return nil, err
	}
	cpus = min(cpus, listsLimit)
	if err := sys.SetVariable(spec, listsVarCpus, uint32(cpus)); err != nil {
		return nil, err
	}
	c := &listCounter{counts: make([]byte, 4*cpus)}
	if err := spec.LoadAndAssign(&c.objects, sys.LoadOptions(sys.BTFCache(), nil)); err != nil {
		return nil, err
	}
	c.memory, err = c.objects.Counts.Memory()
	if err != nil {
		c.objects.Close()
		return nil, fmt.Errorf("share memory with the program: %w", err)
	}
	return c, nil
}

// count reads the lists of m, and returns the CPU that the thread runs on.
func (c *listCounter) count(m *hostMap) (cpu int, err error) {
	c.args = [2]uint64{uint64(m.m.FD()), uint64(m.shape.ID)}
	result, err := runWithArguments(c.objects.CountLists, c.args[:])
	if err != nil {
		return 0, err
	}
	if result == unknownCount {
		return 0, errListsUnreadable
	}
	_, err = c.memory.ReadAt(c.counts, 0)
	return int(result), err
}

// elements returns how many elements the list of a CPU had at the last count, or unknownCount.
func (c *listCounter) elements(cpu int) int {
	return int(binary.NativeEndian.Uint32(c.counts[4*cpu:]))
}
