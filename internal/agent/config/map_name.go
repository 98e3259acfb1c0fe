package config

import (
	"errors"
	"fmt"
	"strings"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// mapOfID returns the map that a target id:NUMBER or id:NUMBER/* names.
func mapOfID(target string) (t mapwatch.Target, is bool) {
	t, err := mapwatch.ParseTarget(strings.TrimSuffix(target, "/*"))
	return t, err == nil && t.ID != 0
}

// nameOfID returns the default name of a map with a target id:NUMBER. That is the kernel's name,
// because the number differs from host to host.
func nameOfID(t mapwatch.Target) (string, error) {
	name, err := t.KernelName()
	switch {
	case errors.Is(err, mapwatch.ErrPermission):
		// The map cannot be opened either. That error comes later, with its own exit code and remedy.
		return t.String(), nil
	case err != nil:
		return "", fmt.Errorf("map %s: %w", t, err)
	case name == "":
		return "", fmt.Errorf("map %s has no name in the kernel: give it one for the cluster, as --map flows=%[1]s, or as name: flows in the file", t)
	}
	return name, nil
}

// withNameOfID adds the default name to a value of --map that begins with id:NUMBER.
func withNameOfID(text string) (string, error) {
	head, _, _ := strings.Cut(text, ",")
	t, is := mapOfID(head)
	if !is {
		return text, nil
	}
	name, err := nameOfID(t)
	return name + "=" + text, err
}
