//go:build linux

package mapwatch

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"sync"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// ABI with bpf/typereader.bpf.c.
const (
	typesChunk    = 16384    // TYPES_CHUNK
	maxTypesBytes = 16 << 20 // BTF_MAX_SIZE of the kernel
)

// typeReader reads the types (BTF) of maps. It keeps the latest ones: the maps of one object have
// them in common. Safe for concurrent use.
type typeReader struct {
	mu    sync.Mutex
	id    uint32 // of the BTF
	types *btf.Spec
}

// read returns the types of a map, or nil if it has none. bpf(2) gives them to CAP_SYS_ADMIN only.
// With CAP_BPF and CAP_PERFMON, a program reads them (Linux 5.13). The error wraps EPERM if this
// process may do neither.
func (r *typeReader) read(m *ebpf.Map, info mapInfo) (*btf.Spec, error) {
	if info.btfID == 0 {
		return nil, nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.types != nil && r.id == info.btfID {
		return r.types, nil
	}
	types, err := typesByID(info.btfID)
	if errors.Is(err, unix.EPERM) {
		found, e := typesByProgram(m)
		if e != nil {
			return nil, fmt.Errorf("%w; by a program: %w", err, e)
		}
		types, err = found, nil
	}
	if err != nil {
		return nil, err
	}
	r.id, r.types = info.btfID, types
	return types, nil
}

// ProgramsCanReadKernel reports whether the kernel has BTF, and no lockdown hides its memory from BPF
// programs. Otherwise only CAP_SYS_ADMIN can read the types of a map.
func ProgramsCanReadKernel() bool {
	_, err := os.Stat("/sys/kernel/btf/vmlinux")
	return err == nil && sys.PrepareKernelReads() == nil
}

func typesByID(id uint32) (*btf.Spec, error) {
	handle, err := btf.NewHandleFromID(btf.ID(id))
	if err != nil {
		return nil, fmt.Errorf("open its types: %w", err)
	}
	defer handle.Close()
	types, err := handle.Spec(nil)
	if err != nil {
		return nil, fmt.Errorf("read its types: %w", err)
	}
	return types, nil
}

// typesByProgram reads the types from the kernel's memory (bpf/typereader.bpf.c).
func typesByProgram(m *ebpf.Map) (*btf.Spec, error) {
	if err := sys.PrepareKernelReads(); err != nil {
		return nil, err
	}
	spec, err := sys.ReadObject(_TypereaderBytes)
	if err != nil {
		return nil, fmt.Errorf("read the program: %w", err)
	}
	typed := spec.Maps[typereaderMapTyped]
	typed.Type, typed.Flags = m.Type(), m.Flags()
	typed.KeySize, typed.ValueSize, typed.MaxEntries = m.KeySize(), m.ValueSize(), m.MaxEntries()
	c, err := ebpf.NewCollectionWithOptions(spec, *sys.LoadOptions(sys.BTFCache(), map[string]*ebpf.Map{typereaderMapTyped: m}))
	if err != nil {
		return nil, fmt.Errorf("load the program: %w", err)
	}
	defer c.Close()
	var all []byte
	chunk := make([]byte, typesChunk)
	for size := uint32(1); len(all) < int(size); {
		if err := c.Variables[typereaderVarTypesFrom].Set(uint32(len(all))); err != nil {
			return nil, err
		}
		if _, err := c.Programs[typereaderProgReadTypes].Run(&ebpf.RunOptions{Data: make([]byte, sys.PacketBytes)}); err != nil {
			return nil, fmt.Errorf("run the program: %w", err)
		}
		if err := errors.Join(c.Variables[typereaderVarTypesBytes].Get(&size), c.Variables[typereaderVarTypesData].Get(&chunk)); err != nil {
			return nil, err
		}
		if size == 0 || size > maxTypesBytes {
			return nil, errors.New("it cannot read them: does the host lock its kernel down (lockdown=confidentiality)?")
		}
		all = append(all, chunk[:min(len(chunk), int(size)-len(all))]...)
	}
	types, err := btf.LoadSpecFromReader(bytes.NewReader(all))
	if err != nil {
		return nil, fmt.Errorf("read its types: %w", err)
	}
	return types, nil
}
