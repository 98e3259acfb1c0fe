package config

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"

	"go.yaml.in/yaml/v4"

	"github.com/mapgossip/mapgossip/internal/phrase"
)

const (
	maxConfigBytes = 1 << 20 // far more than a thousand maps need
	exampleMaps    = "maps: [{target: /sys/fs/bpf/flows}]"
)

// File is what --config names. Its values are texts, as they would be on the command
// line: options checks them.
type File struct {
	path     string
	lines    int         // of the file
	Settings []fileValue // in the order of the file
	Maps     []mapSetting
	Faults   []error // of type fileFault
}

// fileValue is one value of a setting. A list has one for each item.
type fileValue struct {
	Flag, value string
	line        int
}

// readConfigFile reads the values that settings have in a file.
func readConfigFile(path string) (*File, error) {
	text, err := readText(path, maxConfigBytes)
	if err != nil {
		return nil, fmt.Errorf("read configuration %s: %w", path, err)
	}
	return ParseFile(path, text), nil
}

func ParseFile(path string, text []byte) *File {
	f := &File{path: path, lines: len(bytes.Split(bytes.TrimSuffix(text, []byte("\n")), []byte("\n")))}
	if f.tabs(text); len(f.Faults) > 0 {
		return f // each would cause a fault of syntax, which says less
	}
	documents, err := yaml.NewLoader(bytes.NewReader(text))
	if err != nil {
		f.syntax(err, text)
		return f
	}
	var document, next yaml.Node
	if err := documents.Load(&document); errors.Is(err, io.EOF) {
		return f
	} else if err != nil {
		f.syntax(err, text)
		return f
	}
	f.top(document.Content[0])
	if err := documents.Load(&next); err == nil {
		f.fault(next.Line, "a second document begins here: put all settings into one, without ---")
	} else if !errors.Is(err, io.EOF) {
		f.syntax(err, text)
	}
	return f
}

// top reads the settings of the file.
func (f *File) top(n *yaml.Node) {
	if n.Kind != yaml.MappingNode {
		if n.ShortTag() != "!!null" { // nothing but comments
			f.fault(n.Line, "want NAME: VALUE on each line, such as state-dir: /var/lib/mapgossip")
		}
		return
	}
	known, settings := []string{"maps"}, make(map[string]setting)
	for _, s := range new(Options).settings() {
		if s.name != "map" {
			known = append(known, s.name)
			settings[s.name] = s
		}
	}
	slices.Sort(known[1:])
	for key, value := range f.pairs(n, known, "'mapgossip agent --help' lists all") {
		switch s := settings[key.Value]; {
		case key.Value == "maps":
			f.listOfMaps(key, value)
		case s.example == "":
			f.fault(key.Line, "%s is for the command line only: remove it", key.Value)
		case s.list && (value.Kind != yaml.ScalarNode || value.ShortTag() == "!!null"):
			f.list(key, value)
		default:
			if text, ok := f.word(key.Value, key.Line, value); ok {
				f.Settings = append(f.Settings, fileValue{key.Value, text, key.Line})
			}
		}
	}
}

// pairs returns the keys of a mapping that are known, with their values. It reports the
// others, and a key that comes again. list says what there is.
func (f *File) pairs(n *yaml.Node, known []string, list string) func(yield func(key, value *yaml.Node) bool) {
	return func(yield func(key, value *yaml.Node) bool) {
		first := make(map[string]int) // lines
		for i := 0; i < len(n.Content); i += 2 {
			key, value := n.Content[i], resolved(n.Content[i+1])
			switch guess := phrase.Similar(key.Value, known); {
			case !slices.Contains(known, key.Value) && guess != "":
				f.fault(key.Line, "unknown setting %q: did you mean %s?", key.Value, guess)
			case !slices.Contains(known, key.Value) && slices.Contains(mapSettings(), key.Value):
				f.fault(key.Line, "%s is an option of a map: write it below the target of one, indented as that is", key.Value)
			case !slices.Contains(known, key.Value):
				f.fault(key.Line, "unknown setting %q: %s", key.Value, list)
			case first[key.Value] != 0:
				f.fault(key.Line, "%s is there twice, first on line %d: keep one", key.Value, first[key.Value])
			case !yield(key, value):
				return
			}
			first[key.Value] = cmp.Or(first[key.Value], key.Line)
		}
	}
}

// resolved returns the node that an alias stands for.
func resolved(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

// word returns the value of a setting as it is written: 1e3 and yes are texts here.
func (f *File) word(name string, line int, value *yaml.Node) (string, bool) {
	canBeOff := name == "http" || name == "metrics"
	switch {
	case value.Kind == yaml.SequenceNode:
		f.fault(line, "%s: want one value, not a list", name)
	case value.Kind == yaml.MappingNode:
		f.fault(line, "%s: want one value, not settings of its own", name)
	case value.ShortTag() == "!!null" && canBeOff:
		f.fault(line, `%s: there is no value: write %s: "" to turn it off`, name, name)
	case value.ShortTag() == "!!null":
		f.fault(line, "%s: there is no value: give one, or remove the line", name)
	case value.Value == "" && !canBeOff:
		f.fault(line, "%s: the value is empty: give one, or remove the line", name)
	default:
		return value.Value, true
	}
	return "", false
}

// list reads the values of a repeatable flag.
func (f *File) list(key, value *yaml.Node) {
	if value.Kind != yaml.SequenceNode {
		example := map[string]string{"join": "lb-1.example", "local": "/sys/fs/bpf/route_cache", "operator": "root"}[key.Value]
		f.fault(key.Line, "%s: want a list, such as %s: [%s]", key.Value, key.Value, cmp.Or(value.Value, example))
		return
	}
	for _, item := range value.Content {
		if text, ok := f.word(key.Value, item.Line, resolved(item)); ok {
			f.Settings = append(f.Settings, fileValue{key.Value, text, item.Line})
		}
	}
}

// place returns the line of a flag's value.
func (f *File) place(flag, value string) int {
	for _, s := range f.Settings {
		if s.Flag == flag && (s.value == value || value == "" || flag == "join" && slices.Contains(seedsIn(s.value), value)) {
			return s.line
		}
	}
	return 1
}
