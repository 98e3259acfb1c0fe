package option

import (
	"path"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// HasCopies reports whether c combines several kernel maps: fallback maps (Into), or the inner maps
// of an outer map.
func HasCopies(c MapConfig) bool { return c.Into != "" || HasInner(c) }

// HasInner reports whether the target of c refers to the inner maps of a map of maps. A target
// PIN/* is ambiguous if c has no name: it counts as a glob of pins, until the agent finds a map of
// maps at PIN and gives c a name.
func HasInner(c MapConfig) bool { return IsInner(c.Target) && !IsPattern(c) }

// IsInner reports whether a target has the form OUTER/*, which can refer to the inner maps of an
// outer map.
func IsInner(target string) bool {
	t, _ := mapwatch.ParseTarget(target)
	_, inner := t.Outer()
	return inner
}

// kernelTarget returns a target by name with the name that the kernel keeps, and any other text
// unchanged.
func kernelTarget(text string) string {
	if target, _ := mapwatch.ParseTarget(text); target.Name != "" {
		return target.String()
	}
	return text
}

// includes reports whether the patterns of the option members or writers include a node ID. An
// option that is not set includes all.
func includes(patterns []string, node string) bool {
	return len(patterns) == 0 || slices.ContainsFunc(patterns, func(pattern string) bool {
		matches, _ := path.Match(pattern, node) // checkNodes has validated the pattern.
		return matches
	})
}

// MapAt returns the configuration of one map that a pattern has matched at target.
func MapAt(pattern Parsed, name, target string) Parsed {
	m := pattern
	m.Name = name
	m.Target = target
	m.Exclude = ""
	m.excluded = nil
	if !IsInner(target) { // The pattern has turned out to be a directory.
		m.Inner = ""
	}
	return m
}

// IsPattern reports whether the target of c is a glob, each match of which is replicated under its
// own name.
func IsPattern(c MapConfig) bool {
	target, _ := mapwatch.ParseTarget(c.Target)
	named := c.Name != "" && c.Name != path.Base(c.Target)
	return target.IsPattern() && !(named && IsInner(c.Target))
}

// Matches reports whether c is a pattern that matches the path of a pin, and does not exclude it.
func Matches(c Parsed, pin string) bool {
	target, _ := mapwatch.ParseTarget(c.Target)
	matches, _ := path.Match(target.Path, pin) // ParseTarget has checked the pattern
	return matches && target.IsPattern() && Excludes(c, pin) == ""
}

// Excludes returns the line of Exclude that matches the path of a pin, or "".
func Excludes(c Parsed, pin string) string {
	for _, line := range c.excluded {
		of := path.Base(pin)
		if strings.HasPrefix(line, "/") {
			of = pin
		}
		if matches, _ := path.Match(line, of); matches { // checkExclude has validated the pattern.
			return line
		}
	}
	return ""
}

// NameOf returns the name of a map that a pattern found at this target.
func NameOf(target string) string {
	if IsInner(target) { // PIN/*
		target = path.Dir(target)
	}
	return path.Base(target)
}
