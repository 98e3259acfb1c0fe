package audit

import (
	"bytes"
	"context"
	"encoding/binary"
	"strings"

	"github.com/mapgossip/mapgossip/internal/hostmap/scan"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Constants has copies of the .rodata sections of programs, by the ID of the kernel map. Loaders
// seldom pin these maps, so an agent can open them only until it drops CAP_SYS_ADMIN. A copy stays
// true: the map is frozen and read-only for programs, and a program that is loaded again gets a map
// with another ID.
type Constants map[uint32]constant

// constant is a copy of the single element of a data section. It implements scan.Map.
type constant struct {
	shape mapwatch.Shape
	value []byte
}

func (c constant) Shape() mapwatch.Shape { return c.shape }

func (c constant) Scan(_ context.Context, fn func(keys, values []byte, n int) error) error {
	return fn(binary.NativeEndian.AppendUint32(nil, 0), c.value, 1)
}

// ReadConstants copies the constants of the programs that use the replicated maps, as far as this
// process may open them.
func (s Setup) ReadConstants(ctx context.Context) Constants {
	replicated, _ := s.replicated()
	if len(replicated) == 0 {
		return nil
	}
	if _, err := s.Kernel.Describe(mapwatch.Target{ID: replicated[0]}.String()); err != nil {
		return nil
	}
	programs, _ := s.Kernel.Programs() // An audit reports that error.
	all := make(Constants)
	for id, used := range s.reachOf(programs, replicated).maps {
		if !strings.HasSuffix(used.Name, ".rodata") {
			continue
		}
		target := mapwatch.Target{ID: id}.String()
		if d, err := s.Kernel.Describe(target); err != nil || !d.Frozen || !d.Globals {
			continue
		}
		if m, err := s.Kernel.Open(target); err == nil {
			c := constant{shape: m.Shape()}
			if scan.Elements(ctx, m, func(_, value []byte) { c.value = bytes.Clone(value) }) == nil && c.value != nil {
				all[id] = c
			}
			m.Close()
		}
	}
	return all
}
