package advisor

import (
	"slices"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option"
)

// A wrong proposal may cost the failover, but must not harm the host that carries the traffic. The
// agent writes to that host's maps, both to apply other hosts' entries and to carry out some
// options. This file withholds the proposals under which such a write could break working traffic.

// withhold marks a map as not shared, but keeps its options as a proposal for the user to confirm.
func (c *candidate) withhold(why string) {
	c.Shared = false
	c.Unconfirmed = true
	c.Why = why
}

// withholdHarmful withholds a shared map in which the agent's writes could stop a timer, or mix the
// state of CPUs.
func (c *candidate) withholdHarmful(life sample.Life) {
	elements, _ := c.samples.Len()
	unexplained := len(c.samples.Uses) > 0 || elements < sample.FewElements || c.shape.IsArray()
	showsDeletes := c.timerDeletes() || life.Gone != 0
	switch {
	case sample.HasTimer(c.samples.Value.Layout) && !showsDeletes && unexplained:
		c.withhold("its bpf_timer was not seen to delete its element")
		c.ask("a write by the agent stops the bpf_timer in an element, so the map is left out. That is right for a timer that sweeps a table or resets a counter. If the timer deletes a connection, uncomment the map")
	case c.PerCPU != "" && c.PerCPU != option.PerCPUSum && c.samples.ChangesShared(c.Advice):
		c.withhold("programs keep state of each CPU in it")
		c.ask("the agent would write one CPU's value to all CPUs, also on this host, so the map is left out. If that is right, as for connections, uncomment the map")
	}
}

// manyRules is the number of elements from which a map is taken for a table of rules or sessions,
// and not for the settings of one host. This applies only if programs update nothing but timestamps
// and counters in the map.
const manyRules = 10

// keepSettings marks the bytes that never changed as local, in a shared array whose elements a loader
// has written and programs update in part. Those bytes may be settings of this host, which another
// host's values must not replace.
func (c *candidate) keepSettings() {
	life := c.samples.Life(c.Advice)
	elementsComeAndGo := c.programsInsert() || life.Born+life.Gone > 0
	if !c.shape.IsArray() || c.isEmpty() || elementsComeAndGo || !c.samples.ChangesInPlace() {
		return
	}
	settings := c.samples.Unchanged(c.Advice)
	ofHost := func(f sample.Advised) bool { return schema.IsNamed(f.Kind) || f.Initial }
	if elements, _ := c.samples.Len(); elements >= manyRules*max(c.samples.CPUs, 1) && !c.samples.ChangesShared(c.Advice) && !slices.ContainsFunc(c.Advice.Fields, ofHost) {
		settings = c.samples.Common(c.Advice) // The other bytes belong to each rule or session, and a daemon may edit them.
	}
	for _, name := range settings {
		c.setField(sample.Advised{Field: schema.Field{Name: name, Kind: schema.Local, Initial: true},
			Reason: "it never changed, so it may be a setting of this host. Remove this line if it means the same on all hosts"})
	}
	if len(settings) > 0 {
		c.ask("no element was added or deleted, so it may mix settings of this host with state: each host keeps the bytes that never changed. If a daemon adds sessions there, run this again while some begin")
	}
}

// keepAllSettings protects bytes that may be settings of this host from replication; see
// keepSettings. It skips the maps that the option keeps links as parent or dependent, because those
// hold connections.
func keepAllSettings(all []*candidate) {
	for _, c := range all {
		if c.Shared && len(c.links) == 0 && !slices.ContainsFunc(all, func(o *candidate) bool { return o.keeps(c) }) {
			c.keepSettings()
		}
	}
}

// shareUnwritten removes the local fields that would keep an operator's changes from the programs.
func shareUnwritten(all []*candidate) {
	for _, c := range all {
		freezes := func(f sample.Advised) bool { return f.Kind == schema.Local && !c.samples.MayBeLocal(f.Field) }
		if c.samples != nil && slices.ContainsFunc(c.Advice.Fields, freezes) {
			c.Advice.Fields = slices.DeleteFunc(slices.Clone(c.Advice.Fields), freezes)
			c.takeFields()
		}
	}
}
