//go:build linux

package mapwatch

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"
)

// useRecord is struct use of bpf/programs.bpf.c.
type useRecord struct {
	Program, ProgramType, Map, MapType uint32
	ProgramName, MapName               [NameBytes + 1]byte
}

// Programs implements Kernel.
func (h *Host) Programs() ([]Program, error) {
	text, err := readUses()
	if errors.Is(err, unix.EPERM) {
		if missing, _ := missingCapabilities(); len(missing) > 0 { // the loader's text blames RLIMIT_MEMLOCK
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
		p.Maps = append(p.Maps, ProgramMap{r.Map, mapType, unix.ByteSliceToString(r.MapName[:])})
	}
	return programs, nil
}

func readUses() ([]byte, error) {
	if err := prepareKernelReads(); err != nil {
		return nil, err
	}
	var programs programsObjects
	if err := loadProgramsObjects(&programs, nil); err != nil {
		return nil, err
	}
	defer programs.Close()
	iterator, err := link.AttachIter(link.IterOptions{Program: programs.ListUses})
	if err != nil {
		return nil, err
	}
	defer iterator.Close()
	r, err := iterator.Open()
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(r)
}
