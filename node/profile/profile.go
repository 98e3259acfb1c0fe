// Package profile has what is known of the maps of well-known programs: which of their bytes
// mean something on one host only, and which options they need. There is one file for each
// program, NAME.yaml. It says which versions of the program were read or run for it.
//
// Programs outside this module can rely only on what docs/embedding.md offers. Everything else
// here may change with any release.
//
// The package is pure. Start reading at eupf.yaml.
package profile

import (
	"embed"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/mapgossip/mapgossip/internal/schema"
)

//go:embed *.yaml
var files embed.FS

// Profile is what is known of one program.
type Profile struct {
	Name     string `yaml:"-" json:"name"`
	Program  string `yaml:"program" json:"program"`   // in one line
	Source   string `yaml:"source" json:"source"`     // repository and files
	Versions string `yaml:"versions" json:"versions"` // whose maps are so
	Checked  string `yaml:"checked" json:"checked"`   // how that is known
	Notes    string `yaml:"notes" json:"notes"`       // what else it takes, and what does not work
	Maps     []Map  `yaml:"maps" json:"maps"`
}

// Map is what is known of one map of a program.
type Map struct {
	Name       string            `yaml:"name" json:"name"`                 // of its pin, or in the kernel; a pattern as for path.Match
	KeyBytes   int               `yaml:"key_bytes" json:"key_bytes"`       // 0: differs between versions
	ValueBytes int               `yaml:"value_bytes" json:"value_bytes"`   // likewise
	Members    map[string]string `yaml:"members" json:"members,omitempty"` // the bytes of each member that Fields name: value.seen is value[8:16]
	Fields     map[string]string `yaml:"fields" json:"fields,omitempty"`   // as in the configuration file
	Options    map[string]string `yaml:"options" json:"options,omitempty"` // likewise
}

// Names returns the names of all profiles.
func Names() (names []string) {
	all, _ := files.ReadDir(".") // an embedded folder has no faults
	for _, f := range all {
		names = append(names, strings.TrimSuffix(f.Name(), ".yaml"))
	}
	return names
}

// Text returns the file of a profile.
func Text(name string) (string, error) {
	text, err := files.ReadFile(name + ".yaml")
	if err != nil {
		return "", fmt.Errorf("there is no profile %q, but %s", name, strings.Join(Names(), ", "))
	}
	return string(text), nil
}

// Find returns the profile of that name. The error says which there are.
func Find(name string) (p Profile, err error) {
	text, err := Text(name)
	if err != nil {
		return p, err
	}
	if err := yaml.Load([]byte(text), &p, yaml.WithKnownFields()); err != nil {
		return p, fmt.Errorf("read profile %s: %w", name, err)
	}
	p.Name = name
	return p, nil
}

// Map returns what p knows of a map. The error says which maps it knows.
func (p Profile) Map(name string) (Map, error) {
	var known []string
	for _, m := range p.Maps {
		if is, _ := path.Match(m.Name, name); is || m.Name == name {
			return m, nil
		}
		known = append(known, m.Name)
	}
	return Map{}, fmt.Errorf("profile %s knows no map %s: it has %s. Give yours the name of one of these (name: %s), or leave the profile out", p.Name, name, strings.Join(known, ", "), known[0])
}

// PlacedFields returns the fields with the bytes of members instead of their names, as
// schema.ParseFields reads them. So they need no types.
func (m Map) PlacedFields() (string, error) {
	var text strings.Builder
	fields, err := m.namedFields()
	if err != nil {
		return "", err
	}
	for _, f := range fields {
		when := make(map[string]string)
		for member, value := range f.When {
			name, not := strings.CutSuffix(member, "!")
			place, known := m.Members["value."+name]
			if !known {
				return "", fmt.Errorf("map %s: the place of member %s is missing", m.Name, name)
			}
			if not {
				place += "!"
			}
			when[place] = value
		}
		place, known := m.Members[f.Name]
		if !known {
			return "", fmt.Errorf("map %s: the place of member %s is missing", m.Name, f.Name)
		}
		f.Name, f.When = place, when
		text.WriteString(f.Name + ": " + f.String() + "\n")
	}
	return text.String(), nil
}

func (m Map) namedFields() (fields []schema.Field, err error) {
	for _, name := range slices.Sorted(maps.Keys(m.Fields)) {
		f, err := schema.ParseField(name, m.Fields[name])
		if err != nil {
			return nil, fmt.Errorf("map %s: %w", m.Name, err)
		}
		fields = append(fields, f)
	}
	return fields, nil
}

// errOther is the way out if a map is not as its profile says.
var errOther = errors.New("this is another version of the program: 'mapgossip suggest' finds its fields; give them as fields, without the profile")

// Fits returns an error if a map of these types is not the one that m describes. Without their
// layouts, it compares the sizes only.
func (m Map) Fits(key, value schema.Type) error {
	if m.KeyBytes != 0 && key.Bytes != m.KeyBytes {
		return fmt.Errorf("its keys have %d bytes, those of the profile %d: %w", key.Bytes, m.KeyBytes, errOther)
	}
	if m.ValueBytes != 0 && value.Bytes != m.ValueBytes {
		return fmt.Errorf("its values have %d bytes, those of the profile %d: %w", value.Bytes, m.ValueBytes, errOther)
	}
	if !value.Layout.Known() {
		return nil
	}
	named, err := m.namedFields()
	if err != nil {
		return err
	}
	placed, err := m.PlacedFields()
	if err != nil {
		return err
	}
	fields, err := schema.ParseFields(placed)
	if err != nil {
		return err
	}
	is, err := schema.Compile(named, key, value)
	if err != nil {
		return fmt.Errorf("%w: %w", err, errOther)
	}
	want, err := schema.Compile(fields, schema.Type{Bytes: key.Bytes}, schema.Type{Bytes: value.Bytes})
	if err != nil {
		return err
	}
	if is.String() != want.String() {
		return fmt.Errorf("it has the members of the profile at other places, %s instead of %s: %w", is, want, errOther)
	}
	return nil
}
