package config

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"

	"go.yaml.in/yaml/v4"

	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/internal/text/textfile"
)

const (
	maxConfigBytes = 1 << 20 // The limit is far above the size of a file with a thousand maps.
	exampleMaps    = "maps: [{target: /sys/fs/bpf/flows}]"
)

// File is a parsed configuration file. Its settings are still strings, as on the command line, and
// Source.Options validates them.
type File struct {
	path     string
	sum      FileSum
	lines    int         // lines is the number of lines in the file.
	Settings []fileValue // Settings has all values except the maps, in the file's order.
	Maps     []fileMap
	Faults   []error // Each fault is a fileFault, and so names its line.
}

// FileSum identifies the text of a configuration file.
type FileSum [sha256.Size]byte

// ReadFileSum returns the sum of a configuration file's present text, to compare with Options.FileSum.
func ReadFileSum(path string) (FileSum, error) {
	text, err := textfile.Read(path, maxConfigBytes)
	return sha256.Sum256(text), err
}

// fileValue is the value of a setting, or one item of a list, with its line number.
type fileValue struct {
	Flag, value string
	line        int
}

// readConfigFile reads and parses a configuration file. It fails only if the file cannot be read.
func readConfigFile(path string) (*File, error) {
	text, err := textfile.Read(path, maxConfigBytes)
	if err != nil {
		return nil, fmt.Errorf("read configuration %s: %w", path, err)
	}
	return ParseFile(path, text), nil
}

// ParseFile parses the text of a configuration file, and collects its errors in Faults. The path appears only in messages.
func ParseFile(path string, text []byte) *File {
	f := &File{path: path, sum: sha256.Sum256(text), lines: len(textfile.Lines(string(text)))}
	documents, err := yaml.NewLoader(bytes.NewReader(text))
	if err != nil {
		f.explainSyntax(err, text)
		return f
	}
	var document, next yaml.Node
	if err := documents.Load(&document); errors.Is(err, io.EOF) {
		return f
	} else if err != nil {
		f.explainSyntax(err, text)
		return f
	}
	if line, err := textfile.CheckScalars(&document); err != nil {
		f.fault(line, "%w", err)
		return f
	}
	f.readSettings(document.Content[0])
	if err := documents.Load(&next); err == nil {
		f.fault(next.Line, "a second document begins here: put all settings into one, without ---")
	} else if !errors.Is(err, io.EOF) {
		f.explainSyntax(err, text)
	}
	return f
}

// readSettings reads the top-level mapping of the YAML document.
func (f *File) readSettings(n *yaml.Node) {
	if n.Kind != yaml.MappingNode {
		if n.ShortTag() != "!!null" { // A document with only comments is null, and valid.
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
	for key, value := range f.knownPairs(n, known, "'mapgossip agent --help' lists all") {
		switch s := settings[key.Value]; {
		case key.Value == "maps":
			f.readMaps(key, value)
		case s.example == "":
			f.fault(key.Line, "%s is for the command line only: remove it", key.Value)
		case s.list && (value.Kind != yaml.ScalarNode || value.ShortTag() == "!!null"):
			f.list(key, value)
		default:
			if text, ok := f.scalar(key.Value, key.Line, value); ok {
				f.Settings = append(f.Settings, fileValue{key.Value, text, key.Line})
			}
		}
	}
}

// knownPairs iterates over the known keys of a YAML mapping and their values. It records a fault for each
// unknown or repeated key. The argument hint tells the user where to find the valid keys.
func (f *File) knownPairs(n *yaml.Node, known []string, hint string) func(yield func(key, value *yaml.Node) bool) {
	return func(yield func(key, value *yaml.Node) bool) {
		first := make(map[string]int) // first has the line on which each key first appears.
		for i := 0; i < len(n.Content); i += 2 {
			key, value := n.Content[i], resolveAlias(n.Content[i+1])
			switch guess := phrase.Similar(key.Value, known); {
			case !slices.Contains(known, key.Value) && guess != "":
				f.fault(key.Line, "unknown setting %q: did you mean %s?", key.Value, guess)
			case !slices.Contains(known, key.Value) && slices.Contains(mapKeys(), key.Value):
				f.fault(key.Line, "%s is an option of a map: write it below the target of one, indented as that is", key.Value)
			case !slices.Contains(known, key.Value):
				f.fault(key.Line, "unknown setting %q: %s", key.Value, hint)
			case first[key.Value] != 0:
				f.fault(key.Line, "%s is there twice, first on line %d: keep one", key.Value, first[key.Value])
			case !yield(key, value):
				return
			}
			first[key.Value] = cmp.Or(first[key.Value], key.Line)
		}
	}
}

// resolveAlias returns the target of a YAML alias, or n itself if n is no alias.
func resolveAlias(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

// scalar returns a single YAML value as written, so that 1e3 and yes stay strings. For a list, a mapping or
// a missing value, it records a fault and returns false.
func (f *File) scalar(name string, line int, value *yaml.Node) (string, bool) {
	canBeOff := name == "http" || name == "metrics" || name == "capture-pins"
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

// list reads a YAML sequence as the values of a repeatable flag.
func (f *File) list(key, value *yaml.Node) {
	if value.Kind != yaml.SequenceNode {
		example := map[string]string{"join": "lb-1.example", "local": "/sys/fs/bpf/route_cache", "operator": "root", "http-host": "maps.example.org"}[key.Value]
		f.fault(key.Line, "%s: want a list, such as %s: [%s]", key.Value, key.Value, cmp.Or(value.Value, example))
		return
	}
	for _, item := range value.Content {
		if text, ok := f.scalar(key.Value, item.Line, resolveAlias(item)); ok {
			f.Settings = append(f.Settings, fileValue{key.Value, text, item.Line})
		}
	}
}

// lineOf returns the line that sets flag to value, or 1 if there is no such line. An empty value matches
// any value.
func (f *File) lineOf(flag, value string) int {
	for _, s := range f.Settings {
		if s.Flag == flag && (s.value == value || value == "" || flag == "join" && slices.Contains(splitSeeds(s.value), value)) {
			return s.line
		}
	}
	return 1
}
