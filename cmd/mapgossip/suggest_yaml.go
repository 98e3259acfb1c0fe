package main

import (
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/mapgossip/mapgossip/node"
)

// yamlValue returns text as a YAML scalar in one line, with quotes if it needs them.
func yamlValue(text string) string {
	encoded, err := yaml.Dump(text, yaml.WithLineWidth(-1))
	if err != nil || strings.ContainsFunc(text, func(r rune) bool { return !strconv.IsPrint(r) }) {
		return strconv.Quote(text) // The agent replaces invisible characters in its file unless they are escaped.
	}
	return strings.TrimSuffix(string(encoded), "\n")
}

// optionValue returns the value of an option in one line of YAML. The agent splits a repeatable
// option at commas unless it is a list.
func optionValue(o mapOption) string {
	repeatable := slices.ContainsFunc(node.Options(), func(known node.Option) bool { return known.Name == o.name && known.Several })
	if !repeatable || !strings.ContainsAny(o.value, ",\n") {
		return yamlValue(o.value)
	}
	items := strings.Split(o.value, "\n")
	for i := range items {
		items[i] = strconv.Quote(items[i]) // YAML has all escapes of Go.
	}
	return "[" + strings.Join(items, ", ") + "]"
}
