package advisor

import "github.com/mapgossip/mapgossip/internal/option"

// askInner withholds the option inner from each map of maps, because no sample tells the tables of
// CPUs from those of tenants. The agent refuses the item until the user has decided.
func askInner(all []*candidate) {
	for _, c := range all {
		if !option.HasInner(c.MapConfig) || c.Unshareable {
			continue
		}
		c.Withheld["inner"] = option.InnerSame
		c.explain("inner", "with this line, all inner maps become one. If they hold different data, give each inner map an item of its own instead")
		if c.Shared {
			c.ask("it is a map of maps, and the agent refuses this item until you decide: %s", option.InnerChoice)
		}
	}
}
