package option

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// Local lists the maps that the user declares host-local, so that they need no replication. Each item
// is the path of a pin, or name:NAME for all kernel maps of that name. Both forms can be glob patterns.
type Local []string

// Confirmed is the suffix of a Local item which confirms that the map is local even though programs
// insert elements into it, as they would into a session table.
const Confirmed = "=confirmed"

// CheckLocal returns an error if item is not a valid item of Local.
func CheckLocal(item string) error {
	item = strings.TrimSuffix(item, Confirmed)
	name, byName := strings.CutPrefix(item, "name:")
	switch {
	case byName && strings.ContainsAny(name, "*?["):
		if _, err := path.Match(name, ""); err != nil {
			return errors.New("a [ needs a ]")
		}
		return nil
	case item == "name:": // This item matches the maps without a name.
		return nil
	case !byName && !path.IsAbs(item): // A map ID is not accepted, because it changes with each load.
		return errors.New("want the path of a pin, such as /sys/fs/bpf/lb/cache, or name:NAME")
	}
	if _, err := mapwatch.ParseTarget(item); err != nil {
		return fmt.Errorf("it names no map: %w", err)
	}
	return nil
}

// Pins returns the items that are paths.
func (l Local) Pins() []string {
	return slices.DeleteFunc(slices.Clone(l), func(item string) bool { return !path.IsAbs(item) })
}

// Has reports whether an item matches a map, by the kernel's name or by one of its pins.
func (l Local) Has(name string, pins []string) bool {
	return slices.ContainsFunc(l, func(item string) bool {
		matches := func(text string) bool {
			is, _ := path.Match(path.Clean(kernelTarget(strings.TrimSuffix(item, Confirmed))), text) // CheckLocal has checked the pattern
			return is
		}
		return matches("name:"+name) || slices.ContainsFunc(pins, matches)
	})
}

// Confirms is Has for the items that end in Confirmed.
func (l Local) Confirms(name string, pins []string) bool {
	return slices.ContainsFunc(l, func(item string) bool { return strings.HasSuffix(item, Confirmed) && Local{item}.Has(name, pins) })
}
