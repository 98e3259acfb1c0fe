// Package profile has what is known of the maps of well-known programs: which of their bytes
// mean something on one host only, and which options they need. There is one file for each
// program, NAME.yaml. It says which versions of the program were read or run for it.
//
// The package is pure. Start reading at eupf.yaml.
package profile

import (
	"cmp"
	"embed"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/field/schema"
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

	// Local has patterns for the program's other maps, of which a failover needs nothing from another host. The first
	// pattern that matches decides, and a leading ! makes an exception.
	Local   []string `yaml:"local" json:"local,omitempty"`
	Suggest Suggest  `yaml:"suggest" json:"suggest,omitempty"`
}

// Suggest is what the command suggest does when it recognizes a map. The zero Suggest proposes the profile.
type Suggest string

const (
	Ask     Suggest = "ask"     // the maps do not show whether the host uses that feature of the program
	Mention Suggest = "mention" // suggest finds at least as much as the profile has, and refers to the notes
	Never   Suggest = "never"   // a later profile has replaced this one
)

// Table is a map that Number fields name. It is pinned beside the map that has the fields.
type Table struct {
	Name       string `yaml:"name" json:"name"`
	KeyBytes   int    `yaml:"key_bytes" json:"key_bytes"`
	ValueBytes int    `yaml:"value_bytes" json:"value_bytes"`
}

// Map is what is known of one map of a program.
type Map struct {
	Name       string            `yaml:"name" json:"name"`                 // of its pin, or in the kernel; a pattern as for path.Match
	KeyBytes   int               `yaml:"key_bytes" json:"key_bytes"`       // 0: differs between versions
	ValueBytes int               `yaml:"value_bytes" json:"value_bytes"`   // likewise
	Members    map[string]string `yaml:"members" json:"members,omitempty"` // the bytes of each member that Fields name: value.seen is value[8:16]
	Fields     map[string]string `yaml:"fields" json:"fields,omitempty"`   // as in the configuration file
	Options    map[string]string `yaml:"options" json:"options,omitempty"` // likewise
	Tables     []Table           `yaml:"tables" json:"tables,omitempty"`
	Needs      map[string]Need   `yaml:"needs" json:"needs,omitempty"` // by the name of the option
	Services   Services          `yaml:"services" json:"services,omitzero"`
	Put        Put               `yaml:"put" json:"put,omitzero"`
}

// Put is what the commands put and load need if the user gives no value.
type Put struct {
	// Default is the value to write, by the size of the map's values in bytes, because another size is another format. A
	// size has a default only if the program leaves no choice, as when the key's presence alone means a ban.
	Default map[int]string `yaml:"default" json:"default,omitempty"`
	Example string         `yaml:"example" json:"example,omitempty"` // Example follows "for example," in the error for other sizes.
}

// Services is for a map whose key has the number of a service, which the option "only" cannot test. A failover needs
// its entries only for the services whose connections are shared.
type Services struct {
	Maps         []string `yaml:"maps" json:"maps"`                   // that hold the connections
	AddressBytes int      `yaml:"address_bytes" json:"address_bytes"` // a connection's key and the content of a row both begin with the service's address
}

// Need is an option that only the user knows, and without which the profile could do harm.
type Need struct {
	Example string `yaml:"example" json:"example"`
	Why     string `yaml:"why" json:"why"`
}

// Names returns the names of all profiles.
func Names() (names []string) {
	all, _ := files.ReadDir(".") // an embedded folder has no faults
	for _, f := range all {
		names = append(names, strings.TrimSuffix(f.Name(), ".yaml"))
	}
	slices.Sort(names) // as files, katran-v2 comes before katran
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
	return Parse(name, text)
}

// All returns all profiles.
func All() (all []Profile) {
	for _, name := range Names() {
		p, _ := Find(name) // TestProfiles reads each
		all = append(all, p)
	}
	return all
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

// YieldsAllFields reports whether a user's fields replace all fields of p, and its check of the layout. These
// profiles were released with that rule, and members exchange a map only if they have the same fields.
func (p Profile) YieldsAllFields() bool {
	return slices.Contains([]string{"blixt", "calico", "dnsdist", "eupf", "katran", "nat64", "xdp-filter"}, p.Name)
}

// kernelNameBytes is where the kernel cuts the name of a map.
const kernelNameBytes = 15

// IsLocal reports whether Local has the map with this name. Its wildcards never match the Maps and their Tables.
func (p Profile) IsLocal(name string) bool {
	if slices.Contains(p.Local, name) {
		return true
	}
	for _, m := range p.Maps {
		if matches(m.Name, name) || slices.ContainsFunc(m.Tables, func(t Table) bool { return matches(t.Name, name) }) {
			return false
		}
	}
	for _, pattern := range p.Local {
		if pattern, except := strings.CutPrefix(pattern, "!"); matches(pattern, name) {
			return !except
		}
	}
	return false
}

// matches is path.Match for a name that the kernel may have cut.
func matches(pattern, name string) bool {
	is, _ := path.Match(pattern, name)
	return is || len(name) == kernelNameBytes && strings.HasPrefix(pattern, name)
}

// In returns m for a map that is pinned in dir: targets replace the names of its tables. If dir is empty, the
// tables go by their names in the kernel.
func (m Map) In(dir string) (Map, error) { return m.withTables(dir, "name:") }

// OnDevice is In for a map without a pin, whose tables the programs on a network interface use.
func (m Map) OnDevice(device string) (Map, error) { return m.withTables("", "dev:"+device+"/") }

// withTables is In. Without dir, the target of a table is its name after byName.
func (m Map) withTables(dir, byName string) (Map, error) {
	m.Tables, m.Fields = slices.Clone(m.Tables), maps.Clone(m.Fields)
	targets := make(map[string]string)
	for i, t := range m.Tables {
		switch {
		case dir != "":
			m.Tables[i].Name = path.Join(dir, t.Name)
		case len(t.Name) <= kernelNameBytes:
			m.Tables[i].Name = byName + t.Name
		default: // the end of the name has the version
			return m, fmt.Errorf("the profile finds table %s beside the pin of the map: use that pin as the target", t.Name)
		}
		targets[t.Name] = m.Tables[i].Name
	}
	fields, err := m.namedFields()
	for _, f := range fields {
		f.In = targets[f.In]
		m.Fields[f.Name] = f.String()
	}
	return m, err
}

// place returns the bytes of a member. A range of bytes is its own place.
func (m Map) place(name string) (string, error) {
	if place := cmp.Or(m.Members[name], m.Members["value."+name]); place != "" {
		return place, nil
	}
	if name == "key" || name == "value" || strings.HasPrefix(name, "key[") || strings.HasPrefix(name, "value[") {
		return name, nil
	}
	return "", fmt.Errorf("map %s: the place of member %s is missing: add its bytes to members, such as '%[2]s: value[8:16]'", m.Name, name)
}

// Without returns m without the fields whose bytes one of own names, as a range or as one of the Members.
func (m Map) Without(own []schema.Field) Map {
	place := func(name string) string { return cmp.Or(m.Members[name], name) }
	m.Fields = maps.Clone(m.Fields)
	for _, f := range own {
		maps.DeleteFunc(m.Fields, func(name, _ string) bool { return place(name) == place(f.Name) })
	}
	return m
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
			place, err := m.place(name)
			if err != nil {
				return "", err
			}
			if not {
				place += "!"
			}
			when[place] = value
		}
		place, err := m.place(f.Name)
		if err != nil {
			return "", err
		}
		if f.Since != "" {
			if f.Since, err = m.place(f.Since); err != nil {
				return "", err
			}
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
	if !value.Layout.Known() || len(m.Members) == 0 {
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

// FitsTables returns an error if a table of m, a result of In, is missing or has other sizes.
func (m Map) FitsTables(types schema.TableTypes) error {
	for _, t := range m.Tables {
		key, value, err := types(t.Name)
		if err != nil {
			return fmt.Errorf("table %s, which another version of the program may not have: %w", t.Name, err)
		}
		if err := (Map{KeyBytes: t.KeyBytes, ValueBytes: t.ValueBytes}).Fits(key, value); err != nil {
			return fmt.Errorf("table %s: %w", t.Name, err)
		}
	}
	return nil
}
