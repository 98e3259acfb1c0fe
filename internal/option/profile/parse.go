package profile

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/text/textfile"
)

// IsFile reports whether the name of a profile is the path of a file.
func IsFile(name string) bool {
	return strings.Contains(name, "/") || slices.Contains([]string{".yaml", ".yml"}, path.Ext(name))
}

// Parse reads the text of a profile. The result has at least one map, and valid fields. Parse does
// not check options.
func Parse(name, text string) (Profile, error) {
	var p Profile
	if err := yaml.Load([]byte(text), &p, yaml.WithKnownFields()); err != nil {
		return Profile{}, fmt.Errorf("profile %s: %s; 'mapgossip profiles eupf' shows the format", name, explain(err, text))
	}
	var document yaml.Node
	_ = yaml.Load([]byte(text), &document) // The same text has just been loaded.
	if line, err := textfile.CheckScalars(&document); err != nil {
		return Profile{}, fmt.Errorf("profile %s: line %d: %w", name, line, err)
	}
	if err := p.check(); err != nil {
		return Profile{}, fmt.Errorf("profile %s: %w", name, err)
	}
	p.Name = name
	return p, nil
}

// explain rewords an error of the YAML library for the author of text.
func explain(err error, text string) string {
	var e *yaml.LoadError
	if !errors.As(err, &e) {
		return err.Error()
	}
	if line, cause := textfile.ExplainYAML(e, text); cause != nil {
		return fmt.Sprintf("line %d: %v", line, cause)
	}
	if e.Mark.Line < 1 {
		return strings.Replace(e.Message, "yaml: no documents in stream", "it is empty", 1)
	}
	cause := strings.NewReplacer("not found in type profile.Profile", "is unknown", "not found in type profile.Map", "is unknown: a map's options belong under options",
		"not found in type profile.", "is unknown in ", "into []string", "into a list: write it in [ ]",
		"cannot construct !!seq into string", "want a text: write | and then one value a line", "cannot construct !!str", "cannot turn the text").Replace(e.Message)
	return fmt.Sprintf("line %d: %s", e.Mark.Line, cause)
}

func (p Profile) check() error {
	if len(p.Maps) == 0 {
		return errors.New("it has no maps; 'mapgossip profiles eupf' shows the format")
	}
	if !slices.Contains([]Suggest{"", Ask, Mention, Never}, p.Suggest) {
		return fmt.Errorf("suggest %q is unknown: remove the line, which only built-in profiles need", p.Suggest)
	}
	patterns := slices.Clone(p.Local)
	for i, m := range p.Maps {
		if m.Name == "" {
			return fmt.Errorf("map %d has no name: add that of its pin, such as 'name: flows'", i+1)
		}
		if slices.ContainsFunc(p.Maps[:i], func(o Map) bool { return o.Name == m.Name }) {
			return fmt.Errorf("map %s appears twice: join the two items", m.Name)
		}
		if err := m.checkFields(); err != nil {
			return err
		}
		if err := p.checkServices(m.Services); err != nil {
			return fmt.Errorf("map %s: services: %w", m.Name, err)
		}
		patterns = append(patterns, m.Name)
	}
	for _, pattern := range patterns {
		if _, err := path.Match(pattern, ""); err != nil || strings.ContainsAny(pattern, "/:=") {
			return fmt.Errorf("%q: want a map's name without its directory, or a pattern such as stats_*", pattern)
		}
	}
	return nil
}

func (p Profile) checkServices(s Services) error {
	if len(s.Maps) == 0 && s.AddressBytes == 0 {
		return nil
	}
	isIP := s.AddressBytes == 4 || s.AddressBytes == 16
	if len(s.Maps) == 0 || !isIP {
		return errors.New("want the maps of connections and an address of 4 or 16 bytes, such as {maps: [flows], address_bytes: 4}")
	}
	for _, name := range s.Maps {
		if !slices.ContainsFunc(p.Maps, func(m Map) bool { return m.Name == name }) {
			return fmt.Errorf("the profile has no map %s: correct the name, or add '- name: %[1]s' to maps", name)
		}
	}
	return nil
}

func (m Map) checkFields() error {
	placed, err := m.PlacedFields()
	if err != nil {
		return err
	}
	fields, err := schema.ParseFields(placed)
	if err != nil {
		return fmt.Errorf("map %s: %w", m.Name, err)
	}
	for _, f := range fields {
		if f.Kind == schema.Number && !slices.ContainsFunc(m.Tables, func(t Table) bool { return t.Name == f.In }) {
			return fmt.Errorf("map %s: a field names the table %s: add 'tables: [{name: %[2]s}]'", m.Name, f.In)
		}
	}
	return nil
}
