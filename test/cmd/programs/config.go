package main

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// config is what a configuration file says about maps.
type config struct {
	Maps  []item               `yaml:"maps"`
	Local []string             `yaml:"local,omitempty"`
	Other map[string]yaml.Node `yaml:",inline"`
}

type item struct {
	Target  string               `yaml:"target"`
	Name    string               `yaml:"name,omitempty"`
	Fields  map[string]string    `yaml:"fields,omitempty"`
	Options map[string]yaml.Node `yaml:",inline"`
}

func (i item) name() string {
	return cmp.Or(i.Name, strings.TrimPrefix(path.Base(strings.TrimSuffix(i.Target, "/*")), "name:"))
}

func parse(text string) (c config, err error) {
	err = yaml.Unmarshal([]byte(text), &c)
	return c, err
}

func (c config) String() string {
	text, err := yaml.Marshal(c)
	if err != nil {
		panic(err) // all of it was parsed from YAML
	}
	return string(text)
}

// find returns the item of a map, or nil.
func (c config) find(name string) *item {
	if i := slices.IndexFunc(c.Maps, func(i item) bool { return i.name() == name }); i >= 0 {
		return &c.Maps[i]
	}
	return nil
}

// removal is a configuration without one line.
type removal struct{ line, config string }

// removals returns at most so many configurations that lack one line of text each. They take turns
// between translated fields, whole maps, options and other fields. The lines of local are no
// candidates: they change nothing that an agent does.
func removals(text string, most int) (chosen []removal) {
	var translated, whole, options, others []removal
	c, _ := parse(text) // agents have taken it
	without := func(line string, remove func(c *config)) removal {
		less, _ := parse(text)
		remove(&less)
		return removal{line, less.String()}
	}
	for i, m := range slices.Backward(c.Maps) { // suggest lists a map after those that it keeps
		for _, name := range slices.Sorted(maps.Keys(m.Fields)) {
			r := without(m.name()+" "+name, func(c *config) { delete(c.Maps[i].Fields, name) })
			if kind := m.Fields[name]; strings.HasPrefix(kind, "time") || strings.HasPrefix(kind, "interface") {
				translated = append(translated, r)
			} else {
				others = append(others, r)
			}
		}
		for _, name := range slices.Sorted(maps.Keys(m.Options)) {
			options = append(options, without(m.name()+" "+name, func(c *config) { delete(c.Maps[i].Options, name) }))
		}
		if len(c.Maps) > 1 {
			whole = append(whole, without(m.name(), func(c *config) { c.remove(i) }))
		}
	}
	for turn := range most {
		for _, kind := range [][]removal{translated, whole, options, others} {
			if turn < len(kind) && len(chosen) < most {
				chosen = append(chosen, kind[turn])
			}
		}
	}
	return chosen
}

// remove removes an item, and the options keeps that name its map: the agent would refuse those.
func (c *config) remove(i int) {
	name := c.Maps[i].name()
	c.Maps = slices.Delete(c.Maps, i, i+1)
	for _, m := range c.Maps {
		keeps := m.Options["keeps"]
		if slices.ContainsFunc(append(keeps.Content, &keeps), func(n *yaml.Node) bool { return strings.HasPrefix(n.Value, name+"=") }) {
			delete(m.Options, "keeps")
		}
	}
}
