package config

import (
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/mapgossip/mapgossip/internal/option/syntax"
	"github.com/mapgossip/mapgossip/node"
)

// fileMap is one item of the file's list "maps", with line numbers for error messages.
type fileMap struct {
	node.MapConfig
	line  int
	lines map[string]int // lines has the line of each option, keyed like node.Fault.Option.
}

// readMaps reads the file's list "maps".
func (f *File) readMaps(key, value *yaml.Node) {
	if value.Kind != yaml.SequenceNode || len(value.Content) == 0 {
		f.fault(key.Line, "maps: want a list of one map at least, such as %s", exampleMaps)
		return
	}
	for _, item := range value.Content {
		if resolveAlias(item).Kind != yaml.MappingNode {
			f.fault(item.Line, "maps: want the settings of a map, such as - target: /sys/fs/bpf/flows")
			continue
		}
		f.readMap(resolveAlias(item))
	}
}

// mapKeys returns the YAML keys that an item of "maps" may have.
func mapKeys() []string { return append([]string{"name", "target"}, optionNames()...) }

// optionNames returns the names that node.MapOptions.Set takes.
func optionNames() []string {
	names := []string{"fields", "types"}
	for _, o := range node.Options() {
		names = append(names, o.Name)
	}
	return names
}

// readMap reads one item of "maps". An item without a name or target is reported and skipped.
func (f *File) readMap(n *yaml.Node) {
	m := fileMap{line: n.Line, lines: make(map[string]int)}
	known := mapKeys()
	options := make(map[string]node.Option)
	for _, o := range node.Options() {
		options[o.Name] = o
	}
	set := func(name, value string, line int) {
		if err := m.Set(name, value); err != nil {
			f.fault(line, "%w", err)
		}
	}
	for key, value := range f.knownPairs(n, known, "a map has "+strings.Join(known, ", ")) {
		m.lines[key.Value] = key.Line
		if key.Value == "fields" {
			f.fields(&m, key, value)
			continue
		}
		if options[key.Value].Several && value.Kind == yaml.SequenceNode {
			if key.Value == "only" && len(value.Content) == 0 {
				set(key.Value, "", key.Line) // Set reports the empty list as an error.
			}
			for _, item := range value.Content {
				if text, ok := f.scalar(key.Value, item.Line, resolveAlias(item)); ok {
					set(key.Value, text, item.Line)
				}
			}
			continue
		}
		text, ok := f.scalar(key.Value, key.Line, value)
		if !ok {
			continue
		}
		switch key.Value {
		case "name":
			m.Name = text
		case "target":
			m.Target = text
		default:
			values := []string{text}
			// Commas separate the values of a repeatable option, except for the option "only". A
			// user who writes a comma there may mean that both conditions must hold, and separate
			// values would replicate more than that.
			if options[key.Value].Several && key.Value != "only" {
				values = strings.Split(text, ",") // No valid value contains a comma.
			}
			for _, v := range values {
				set(key.Value, strings.TrimSpace(v), key.Line)
			}
		}
	}
	if m.lines["name"] == 0 {
		m.Name = syntax.DefaultName(m.Target)
	}
	if t, byID := mapOfID(m.Target); byID && m.lines["name"] == 0 {
		var err error
		if m.Name, err = nameOfID(t); err != nil {
			f.fault(n.Line, "%w", err)
			return
		}
	}
	switch {
	case m.lines["target"] == 0:
		f.fault(n.Line, "this map has no target: add one, such as target: /sys/fs/bpf/flows")
	case m.Target != "" && m.Name == "" && m.lines["name"] == 0:
		f.fault(n.Line, "this map has no name: add one, such as name: flows, or take a target that 'mapgossip suggest' lists")
	case m.Target != "" && m.Name != "":
		f.Maps = append(f.Maps, m)
	}
}

// fields reads the "fields" mapping of a map. node.Config.Validate checks the names and kinds later.
func (f *File) fields(m *fileMap, key, value *yaml.Node) {
	if value.Kind != yaml.MappingNode || len(value.Content) == 0 {
		f.fault(key.Line, "fields: want the kind of each field, such as fields: {value.last_seen: time}")
		return
	}
	var names []string
	for i := 0; i < len(value.Content); i += 2 {
		names = append(names, value.Content[i].Value)
	}
	for name, kind := range f.knownPairs(value, names, "") {
		if text, ok := f.scalar(name.Value, name.Line, kind); ok {
			m.lines["fields."+name.Value] = name.Line
			m.Fields += name.Value + ": " + text + "\n"
		}
	}
}
