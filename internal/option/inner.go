package option

import (
	"fmt"
	"path"
)

// The inner maps of one outer map can be the tables of CPUs or of tenants. Both have the same types
// and start empty, so only the user can say whether they may become one map.

// InnerSame is the only value of the option inner.
const InnerSame = "same"

// InnerChoice is the advice for a map of maps. Every text that names the option inner as a remedy
// uses it, so that nobody adds the option without learning its effect and the alternative.
const InnerChoice = "if the inner maps hold the same data, as with one for each CPU, add 'inner: same' (inner=same in --map): " +
	"they all become one map, and each gets the entries of the others. " +
	"If they differ, as with one for each tenant, give each inner map an item of its own instead, with its pin as the target"

// InnerFault returns an error if c would make inner maps one although no option says so. The caller
// has applied the profile of c.
func InnerFault(c MapConfig) error {
	if !HasInner(c) || c.Into != "" || c.Inner != "" {
		return nil
	}
	return fmt.Errorf("%s stands for all inner maps of a map of maps, and needs the option inner or into: %s", c.Target, InnerChoice)
}

// CopiesFault returns an error if c stands for inner maps, and has an option that needs a single map.
func CopiesFault(c MapConfig) error {
	if wrong := NotWithCopies(c.MapOptions); HasInner(c) && wrong != "" {
		return fmt.Errorf("%s is for a single map, and %s stands for several: leave one out", wrong, c.Target)
	}
	return nil
}

// AsOuter returns the map that a pattern PIN/* stands for if PIN is a map of maps, with its profile applied.
func AsOuter(pattern Parsed) (MapConfig, error) {
	return WithProfile(MapAt(pattern, NameOf(pattern.Target), pattern.Target).MapConfig)
}

// IsDirectoryPattern reports whether c is a pattern that can only stand for the pins of a directory,
// because none of its options allows a map of maps.
func IsDirectoryPattern(c Parsed) bool {
	if !IsPattern(c.MapConfig) {
		return false
	}
	outer, err := AsOuter(c)
	return err != nil || !HasInner(outer) || InnerFault(outer) != nil
}

// checkNamedOuter is InnerFault for an item as the user wrote it. Only its name tells PIN/* from a
// pattern, so the name may be the mistake.
func checkNamedOuter(m MapConfig) error {
	err := InnerFault(m)
	if err != nil && path.IsAbs(m.Target) {
		return fmt.Errorf("%w. For the pins of a directory, leave the name out", err)
	}
	return err
}

// checkInner validates the option inner. A pattern PIN/* may have it, because PIN can turn out to be
// a map of maps.
func checkInner(m MapConfig) error {
	if !IsInner(m.Target) {
		return fmt.Errorf("inner is for a target OUTER/*, and %s is none: leave inner out", m.Target)
	}
	return nil
}
