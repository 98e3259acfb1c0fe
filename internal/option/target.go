package option

import (
	"path"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// HasCopies reports whether c describes several kernel maps.
func HasCopies(c MapConfig) bool { return c.Into != "" || HasInner(c) }

// HasInner reports whether the target of c stands for the maps in an outer map. Without a name,
// PIN/* is a pattern; if an outer map is pinned at PIN, the Node gives it the name.
func HasInner(c MapConfig) bool { return IsInner(c.Target) && !IsPattern(c) }

// IsInner reports whether a target stands for the maps in an outer map.
func IsInner(target string) bool {
	t, _ := mapwatch.ParseTarget(target)
	_, inner := t.Outer()
	return inner
}

// isFor reports whether the member with this node ID is to have the map.
func (p Parsed) isFor(node string) bool {
	return len(p.MemberPatterns) == 0 || slices.ContainsFunc(p.MemberPatterns, func(pattern string) bool {
		matches, _ := path.Match(pattern, node) // checkMembers has checked it
		return matches
	})
}

// MapAt returns the map that a pattern stands for at one target.
func MapAt(pattern Parsed, name, target string) Parsed {
	m := pattern
	m.Name, m.Target, m.Exclude, m.excluded = name, target, "", nil
	return m
}

// IsPattern reports whether c stands for several maps, each with a name of its own.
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
		if matches, _ := path.Match(line, of); matches { // checkExclude has checked it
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
