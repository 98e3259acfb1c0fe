package bpfmap

import "strings"

// NameBytes is how many bytes of a map's name the kernel keeps
// (BPF_OBJ_NAME_LEN without the final NUL).
const NameBytes = 15

// sections are the data sections that loaders make maps of. Each can have a suffix
// (.data.NAME), and a prefix from the name of the object file.
var sections = [...]string{".bss", ".data", ".rodata", ".kconfig", ".percpu"}

// leastSection is how many bytes of a section's name tell which one it is.
const leastSection = len(".da")

// NamedLikeGlobals reports whether a map without BTF holds the global variables of a
// program. These are one element of an array, and the map has the name of their section. A
// name in C has no dot, so no map that a program declares looks like that. The kernel keeps
// NameBytes of a name, which can cut the section's.
func (s Shape) NamedLikeGlobals() bool {
	if !s.IsArray() || s.MaxEntries != 1 {
		return false
	}
	for i := range s.Name {
		part := s.Name[i:]
		for _, section := range sections {
			cut := len(s.Name) == NameBytes && len(part) >= leastSection && strings.HasPrefix(section, part)
			if part == section || strings.HasPrefix(part, section+".") || cut {
				return true
			}
		}
	}
	return false
}
