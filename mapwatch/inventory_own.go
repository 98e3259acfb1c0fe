//go:build linux

package mapwatch

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/mapwatch/internal/capture"
)

// ownPrefix begins the names of the maps that agents create without an object file.
const ownPrefix = "mapgossip_"

// ownObjects has what the object files of agents define, under the names that the kernel keeps.
type ownObjects struct {
	programs map[string]ebpf.ProgramType
	maps     map[string]bool
}

func ownObjectFiles() []func() (*ebpf.CollectionSpec, error) {
	return append(capture.Objects(), loadArmed, loadClocks, loadCode, loadInplace, loadInserts, loadLists, loadLookup,
		loadMapids, loadPrograms, loadTally, loadTimers, loadTypereader, loadWindow)
}

func readOwnObjects() (ownObjects, error) {
	own := ownObjects{make(map[string]ebpf.ProgramType), make(map[string]bool)}
	for _, parse := range ownObjectFiles() {
		spec, err := parse()
		if err != nil {
			return own, fmt.Errorf("read the agent's own programs: %w", err)
		}
		for name, p := range spec.Programs {
			own.programs[cutName(name)] = p.Type
		}
		for name := range spec.Maps {
			own.maps[cutName(name)] = true
		}
	}
	return own, nil
}

func cutName(name string) string { return name[:min(len(name), NameBytes)] }

func (o ownObjects) hasProgram(kind ebpf.ProgramType, name string) bool {
	own, known := o.programs[cutName(name)]
	return known && own == kind
}

// hasMap reports whether an agent has created a map for itself. The name is not enough, because a
// user's map may be called "counters" too, and agents hold the maps that they replicate.
func (o ownObjects) hasMap(m Listed, pins []string, agents map[uint32]bool) bool {
	switch {
	case len(m.Programs) > 0:
		return false
	case len(pins) > 0:
		return slices.ContainsFunc(pins, isOwnPin)
	case strings.HasPrefix(m.Name, ownPrefix):
		return true
	}
	return o.maps[m.Name] && !slices.ContainsFunc(m.Processes, func(p User) bool { return !agents[p.ID] })
}

func isOwnPin(path string) bool {
	name := filepath.Base(path)
	_, _, _, isNotes := parseNotes(name)
	return isNotes || strings.HasPrefix(name, memoryPinPrefix) || capture.IsPin(path)
}
