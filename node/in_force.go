package node

import (
	"slices"

	"github.com/mapgossip/mapgossip/node/schema"
)

// InForce returns the maps that this member is to have, with the options that it gives them: also those of their
// profiles, and those that follow from other maps whose elements refer to them (Keeps). elsewhere are the maps that
// only other members are to have.
func (c Config) InForce() (here, elsewhere []MapConfig) {
	here, elsewhere = c.split()
	return withKept(withProfiles(here)), elsewhere
}

// Get returns the option of that name as Set takes it, several values one a line; "": it is as by default.
func (o *MapOptions) Get(name string) string {
	for _, option := range o.options() {
		switch {
		case option.name != name || !option.set():
		case option.duration != nil:
			return option.duration.String()
		case option.without || len(option.choices) == 0 || *option.text != option.choices[0]:
			return *option.text
		}
	}
	return ""
}

// KeepsLocal reports whether Fields leave some bytes of the map to each host.
func (o *MapOptions) KeepsLocal() bool {
	fields, err := schema.ParseFields(o.Fields)
	return err == nil && slices.ContainsFunc(fields, func(f schema.Field) bool { return f.Kind == schema.Local })
}

// FreeTargets returns the targets of the queues and numbers that Free names.
func (o *MapOptions) FreeTargets() (targets []string) {
	all, _ := o.freeParts() // Validate finds what is wrong
	for _, p := range all {
		targets = append(targets, p.target)
	}
	return targets
}
