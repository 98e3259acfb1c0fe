package mapwatch

import (
	"errors"
	"fmt"
	"slices"
)

// Uses reports whether the program uses one of the maps.
func (p Program) Uses(ids ...uint32) bool {
	return slices.ContainsFunc(p.Maps, func(m ProgramMap) bool { return slices.Contains(ids, m.ID) })
}

// ProgramsNear returns the programs that use one of the maps, and those that share a map with these.
// A number can pass through such a map, as through scratch space into a tail call.
func ProgramsNear(programs []Program, ids []uint32) []Program {
	var shared []uint32
	for _, p := range programs {
		if !p.Uses(ids...) {
			continue
		}
		for _, m := range p.Maps {
			shared = append(shared, m.ID)
		}
	}
	return slices.DeleteFunc(slices.Clone(programs), func(p Program) bool { return !p.Uses(shared...) })
}

// Unread returns the part of an error of Kernel.Uses that concerns some maps, or nil if all of their
// programs were read.
func Unread(err error, ids ...uint32) error {
	unread, isOfPrograms := errors.AsType[unreadPrograms](err)
	if !isOfPrograms {
		return err
	}
	if own := unread.of(ids...); len(own) > 0 {
		return own
	}
	return nil
}

type unreadProgram struct {
	Program
	err error
}

// unreadPrograms is an error, which names the first of them.
type unreadPrograms []unreadProgram

func (all unreadPrograms) Error() string {
	return fmt.Sprintf("read program %s (ID %d): %v", all[0].Name, all[0].ID, all[0].err)
}

func (all unreadPrograms) Unwrap() error { return all[0].err }

// of returns the programs that use one of the maps.
func (all unreadPrograms) of(ids ...uint32) unreadPrograms {
	return slices.DeleteFunc(slices.Clone(all), func(p unreadProgram) bool { return !p.Uses(ids...) })
}
