package sample

import "slices"

// byteSet is a set of the bytes of a value, indexed by offset.
type byteSet []bool

// add adds a byte range. It ignores the bytes behind the end of the value.
func (s byteSet) add(at, bytes int) {
	for i := at; i < min(at+bytes, len(s)); i++ {
		s[i] = true
	}
}

// hasAny reports whether the set has a byte of a range, which must be inside the value.
func (s byteSet) hasAny(at, bytes int) bool { return slices.Contains(s[at:][:bytes], true) }

// hasAll reports whether the set has each byte of a range, which must be inside the value.
func (s byteSet) hasAll(at, bytes int) bool { return !slices.Contains(s[at:][:bytes], false) }

// gaps returns the names of the ranges that are not in the set, such as value[4:16].
func (s byteSet) gaps() (names []string) {
	for at := 0; at < len(s); {
		if s[at] {
			at++
			continue
		}
		start := at
		for at < len(s) && !s[at] {
			at++
		}
		names = append(names, byteRange("value", start, at-start))
	}
	return names
}
