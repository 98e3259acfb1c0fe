package audit

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"unicode"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// reach is the set of maps that are related to the replicated maps: the maps of the programs that
// use them, of the programs that share a map with those programs, and of the programs before and
// after a tail call.
type reach struct {
	programs []mapwatch.Program // programs are those that use the maps.

	maps   map[uint32]mapwatch.ProgramMap
	inner  map[uint32][]uint32 // inner has the IDs of the inner maps of each outer map.
	hidden map[uint32]error    // hidden says why an outer map or a prog_array cannot be read. It covers all programs of the host.

	hidesInner bool     // hidesInner is true if some outer map of this host cannot be read.
	otherNames []string // otherNames has the map names of all programs of the host.
}

func isOuter(m mapwatch.ProgramMap) bool { return strings.HasSuffix(m.Type, "_of_maps") }

// reachOf returns the maps that are related to the kernel maps with the IDs in from; see reach.
func (s Setup) reachOf(programs []mapwatch.Program, from []uint32) reach {
	r := reach{maps: make(map[uint32]mapwatch.ProgramMap), inner: make(map[uint32][]uint32), hidden: make(map[uint32]error)}
	callees, seen := make(map[uint32][]uint32), make(map[uint32]bool) // callees is keyed by prog_array, and seen by map.
	calledBy := make(map[uint32][]uint32)                             // calledBy lists the prog_arrays that contain each program.
	for _, p := range programs {
		for _, m := range p.Maps {
			var err error
			r.otherNames = append(r.otherNames, m.Name)
			switch {
			case seen[m.ID]:
			case isOuter(m):
				var inner []string
				inner, err = s.Kernel.Inner(fmt.Sprintf("id:%d/*", m.ID))
				r.inner[m.ID] = idsOf(inner)
				r.hidesInner = r.hidesInner || err != nil

			case m.Type == "prog_array":
				callees[m.ID], err = s.Kernel.Callees(m.ID)
				for _, id := range callees[m.ID] {
					calledBy[id] = append(calledBy[id], m.ID)
				}
			}
			seen[m.ID] = true
			if err != nil {
				r.hidden[m.ID] = err
			}
		}
	}
	reached := make(map[uint32]bool)
	for _, id := range from {
		reached[id] = true
	}
	isReached := func(id uint32) bool { return reached[id] }
	for rest, before := slices.Clone(programs), -1; len(rest) != before; {
		before = len(rest)
		rest = slices.DeleteFunc(rest, func(p mapwatch.Program) bool {
			if !slices.ContainsFunc(calledBy[p.ID], isReached) && !slices.ContainsFunc(p.Maps, func(m mapwatch.ProgramMap) bool {
				return reached[m.ID] || slices.ContainsFunc(r.inner[m.ID], isReached)
			}) {
				return false
			}
			r.programs = append(r.programs, p)
			for _, m := range p.Maps {
				reached[m.ID] = true
				r.maps[m.ID] = m
			}
			for _, array := range calledBy[p.ID] {
				reached[array] = true
			}
			return true
		})
	}
	return r
}

// sorted returns the maps by name.
func (r reach) sorted() []mapwatch.ProgramMap {
	return slices.SortedFunc(maps.Values(r.maps), func(a, b mapwatch.ProgramMap) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
	})
}

// withInner extends uses, so that each use of an outer map also applies to those of its inner maps
// whose IDs are given.
func (r reach) withInner(uses []code.Use, of []uint32) []code.Use {
	for _, u := range uses {
		for _, id := range r.inner[u.Map] {
			u.Map = id
			if slices.Contains(of, id) {
				uses = append(uses, u)
			}
		}
	}
	return uses
}

// pins returns the pins of kernel maps by map ID. It searches the directories of the configured
// pins, and the directories that loaders use by default.
func (s Setup) pins() map[uint32][]string {
	targets := s.Local.Pins()
	for _, c := range s.Configs {
		targets = append(targets, strings.TrimSuffix(c.Target, "/*"))
	}
	var dirs []string
	for _, target := range append(targets, "/sys/fs/bpf/*", "/sys/fs/bpf/tc/globals/*") {
		if path.IsAbs(target) && !slices.Contains(dirs, path.Dir(target)) {
			dirs = append(dirs, path.Dir(target))
		}
	}
	byID := make(map[uint32][]string)
	for _, dir := range dirs {
		pins, _ := s.Kernel.Match(dir + "/*") // A map whose pin is not found is identified by its name.
		for _, pin := range pins {
			if d, err := s.Kernel.Describe(pin); err == nil {
				byID[d.ID] = append(byID[d.ID], pin)
			}
		}
	}
	return byID
}

// opensByID reports whether the agent may open maps that have no pin. The agent keeps CAP_SYS_ADMIN
// only if its initial configuration has such a target, so a reload cannot add the first such target.
func (s Setup) opensByID() bool {
	return slices.ContainsFunc(s.Configs, func(c option.Parsed) bool { return !path.IsAbs(c.Target) || option.IsInner(c.Target) })
}

// pinCommand returns a command that pins a map where Setup.pins finds it. The BPF file system
// refuses dots in names. The command replaces the pin of an earlier load, and the suffix keeps it
// from replacing a pin of a loader.
func pinCommand(id uint32, name string) string {
	name = strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) || unicode.IsDigit(r) {
			return r
		}
		return '_'
	}, name)
	return fmt.Sprintf("rm -f %[1]s; bpftool map pin id %[2]d %[1]s", "/sys/fs/bpf/"+cmp.Or(name, "map")+"_pin", id)
}

// pinFirst returns a remedy that tells the user to pin a map, or "" if the agent can already open
// the map.
func (s Setup) pinFirst(id uint32, name, target string) string {
	if path.IsAbs(target) || s.opensByID() {
		return ""
	}
	return fmt.Sprintf("pin the map on every host (here: '%s'), and rehearse again", pinCommand(id, name))
}
