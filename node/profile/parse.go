package profile

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/mapgossip/mapgossip/internal/schema"
)

// IsFile reports whether the name of a profile is the path of a file.
func IsFile(name string) bool {
	return strings.Contains(name, "/") || slices.Contains([]string{".yaml", ".yml"}, path.Ext(name))
}

// Parse reads the text of a profile. The result has at least one map, and valid fields. Parse does not check options.
func Parse(name, text string) (Profile, error) {
	var p Profile
	if err := yaml.Load([]byte(text), &p, yaml.WithKnownFields()); err != nil {
		cause := strings.NewReplacer(" in type profile.", " in a ", "profile.", "").Replace(strings.Join(strings.Fields(err.Error()), " "))
		return Profile{}, fmt.Errorf("profile %s: %s; 'mapgossip profiles eupf' shows the format", name, cause)
	}
	if err := p.check(); err != nil {
		return Profile{}, fmt.Errorf("profile %s: %w", name, err)
	}
	p.Name = name
	return p, nil
}

func (p Profile) check() error {
	if len(p.Maps) == 0 {
		return errors.New("it has no maps; 'mapgossip profiles eupf' shows the format")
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
		patterns = append(patterns, m.Name)
	}
	for _, pattern := range patterns {
		if _, err := path.Match(pattern, ""); err != nil || strings.ContainsAny(pattern, "/:=") {
			return fmt.Errorf("%q: want a map's name without its directory, or a pattern such as stats_*", pattern)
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
