//go:build linux

package mapwatch

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// useRecord is struct use of bpf/programs.bpf.c.
type useRecord struct {
	Program, ProgramType, Map, MapType uint32
	KeyBytes, ValueBytes               uint32
	ProgramName, MapName               [NameBytes + 1]byte
}

// Programs implements Kernel.
func (h *Host) Programs() ([]Program, error) {
	text, err := h.uses.read()
	if errors.Is(err, unix.EPERM) {
		if missing, _ := sys.MissingCapabilities(); len(missing) > 0 { // the loader's text blames RLIMIT_MEMLOCK
			err = fmt.Errorf("this process lacks %s: %w", strings.Join(missing, " and "), unix.EPERM)
		}
		err = fmt.Errorf("%w: %w", ErrPermission, err)
	}
	records := make([]useRecord, len(text)/binary.Size(useRecord{}))
	if err == nil {
		err = binary.Read(bytes.NewReader(text), binary.NativeEndian, records)
	}
	if err != nil {
		return nil, fmt.Errorf("list the programs of this host: %w", err)
	}
	var programs []Program
	for _, r := range records { // those of one program follow each other
		name := unix.ByteSliceToString(r.ProgramName[:])
		if isOwnProgram(ebpf.ProgramType(r.ProgramType), name) {
			continue
		}
		if len(programs) == 0 || programs[len(programs)-1].ID != r.Program {
			programs = append(programs, Program{ID: r.Program, Name: name})
		}
		mapType, _ := describeType(r.MapType)
		p := &programs[len(programs)-1]
		p.Maps = append(p.Maps, ProgramMap{r.Map, mapType, unix.ByteSliceToString(r.MapName[:]), int(r.KeyBytes), int(r.ValueBytes)})
	}
	return programs, nil
}

// useLister keeps the iterator of bpf/programs.bpf.c loaded. Loading parses the kernel's types and
// needs CAP_PERFMON, while a further read is cheap and needs neither.
type useLister struct {
	mu       sync.Mutex
	iterator *link.Iter
}

// read returns the bytes of one useRecord for each map of each program.
func (l *useLister) read() (records []byte, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.iterator == nil {
		l.iterator, err = attachUseIterator()
		if err != nil {
			return nil, err
		}
	}
	r, err := l.iterator.Open()
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(r)
}

func (l *useLister) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.iterator != nil {
		l.iterator.Close()
		l.iterator = nil
	}
}

func attachUseIterator() (*link.Iter, error) {
	if err := sys.PrepareKernelReads(); err != nil {
		return nil, err
	}
	var programs programsObjects
	if err := loadProgramsObjects(&programs, sys.LoadOptions(sys.BTFCache(), nil)); err != nil {
		return nil, err
	}
	defer programs.Close()
	return link.AttachIter(link.IterOptions{Program: programs.ListUses})
}
