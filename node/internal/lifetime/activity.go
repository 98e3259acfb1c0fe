package lifetime

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// MapOptions.Expire deletes entries by age. That suits a blocklist, but would end a live connection
// whose packets leave no trace that the agent can see. The configuration alone does not tell the
// two apart: a program may show activity by rewriting its elements, or may never update a declared
// time field. So the agent accepts the configuration, observes the maps, and suspends expiry where
// the elements seem to be such connections, see conn.Activity.
//
// HAZARD: if packets change no table of a NAT, and neither types nor options suggest connections,
// its tables look like blocklists. Expire then deletes live connections once they are old enough.

// activity is the feature that tells each map whether elements change in related maps. For example,
// packets that change a NAT's forward table suggest that its unchanging reverse table is in use, too.
type activity struct {
	host         feature.Host
	scanInterval time.Duration
	timed        map[string]bool // timed has the names of the maps whose values have a bpf_timer.
}

func newActivity(host feature.Host, scanInterval time.Duration) *activity {
	return &activity{host: host, scanInterval: scanInterval, timed: make(map[string]bool)}
}

func (a *activity) Subscribe(on *feature.Hooks) {
	on.Begun.Add(a.findTimer)
	on.Removed.Add(func(m *feature.Map) { delete(a.timed, m.Name) })
}

// rules returns the options of a map in the form that reconcile.Map takes.
func (a *activity) rules(c *option.Parsed) policy.Options {
	o := a.host.Targets().Rules(c, a.scanInterval, a.hasTimer)
	o.HasTimer = a.hasTimer(c.Name)
	o.Static = !c.HasVolatileField()
	for _, m := range a.host.Maps() {
		if m.Name == c.Name && c.ImpliedTimer() > 0 {
			o.Timer = m.Translation().TimerIdle()
		}
	}
	return o
}

// hasTimer reports whether the values of the named map are known to have a bpf_timer.
func (a *activity) hasTimer(name string) bool { return a.timed[name] }

// findTimer notes whether the values of m's kernel map have a bpf_timer. The rules of other maps
// depend on that, too.
func (a *activity) findTimer(m *feature.Map) {
	if m.Kernel == nil {
		return
	}
	_, value, err := option.HostTypes(m.MapConfig, m.Kernel.Watched()[0])
	// The error can be ignored: if it matters, the Node has already refused the map.
	if timed := err == nil && sample.HasTimer(value.Layout); timed != a.timed[m.Name] {
		a.timed[m.Name] = timed
		for _, m := range a.host.Maps() {
			m.State.SetOptions(a.rules(&m.Parsed))
		}
	}
}

// areBeside reports whether two maps may hold parts of the same connection, by the rule of
// option.Set.AreBeside. As an exception, it returns false if the maps have no group and both are
// lists of rules (see isList).
func (a *activity) areBeside(m, other *feature.Map) bool {
	if !a.host.Targets().AreBeside(&m.Parsed, &other.Parsed) {
		return false
	}
	separateLists := m.Group == "" && isList(m) && isList(other)
	return !separateLists
}

// isList reports whether the map is a list of rules about addresses or ports, such as a blocklist.
// An LPM trie is such a list, and so is a map whose keys a built-in profile declares as addresses
// or ports. Keys that the user declares so, or that only have the size of an IP address, do not
// suffice, because a NAT's tables have such keys, too. The values must then also have one byte,
// which cannot hold a NAT's translation.
func isList(m *feature.Map) bool {
	s := m.Shape
	declared := m.DeclaredKey().Kind != ""
	declaredByProfile := declared && m.ProfileKey != ""
	mayBeAddress := declared || s.KeyBytes == 4 || s.KeyBytes == 16
	flagsAddresses := mayBeAddress && s.ValueBytes == 1
	return s.Type == mapwatch.TypeLPMTrie || declaredByProfile || flagsAddresses
}

// changedBeside returns, of the maps that may share connections with m, the one whose elements
// changed last. It returns nil if no element has changed.
func (a *activity) changedBeside(m *feature.Map) (latest *feature.Map) {
	at := int64(0)
	for _, other := range a.host.Maps() {
		if other.State.Conns.Activity.Changed() > at && a.areBeside(m, other) {
			latest = other
			at = other.State.Conns.Activity.Changed()
		}
	}
	return latest
}

// updateBeside tells m about the activity in the maps that may share connections with m.
func (a *activity) updateBeside(m *feature.Map) {
	if m.Expire == 0 || m.State.Conns.Activity.Last() != 0 {
		return
	}
	at := int64(0)
	if other := a.changedBeside(m); other != nil {
		at = other.State.Conns.Activity.Changed()
	}
	m.State.Conns.Activity.SetBeside(at)
	m.State.Conns.Activity.SetUnlinked(m.Group == "" && !slices.ContainsFunc(a.host.Maps(), func(other *feature.Map) bool {
		return (other.DeclaresActivity() || !other.State.Conns.Activity.WasUnused()) && a.areBeside(m, other)
	}))
}

// expireProblem says why a map keeps entries that are old enough to expire, or returns "".
func (a *activity) expireProblem(m *feature.Map) string {
	switch now := a.host.Now(); {
	case m.State.Conns.Activity.BlocksExpiry(now):
		evidence := a.host.Targets().ConnectionEvidence(&m.Parsed, a.hasTimer)
		if other := a.changedBeside(m); other != nil {
			evidence = fmt.Sprintf("elements of map %s change", other.Name)
		}
		declared := m.Parsed
		// If the options "refresh" and "fields" have revealed no packets, the advice is worded as
		// if they were not set.
		if m.State.Conns.Activity.HidesUse() {
			declared.Refresh = 0
			declared.FieldList = nil
		}
		return option.ExpireRefused(&declared, cmp.Or(evidence, "elements of another map changed"))
	case m.State.Conns.Uses.ExpireWaits(now):
		return fmt.Sprintf("expire=%s waits until the agent has run for that long, because elements of this map may belong to connections in another map: "+
			"if they do, let that map keep them (keeps); if this map holds no connections, give it a group of its own", m.Expire)
	case m.State.Conns.Activity.Orphans(now):
		return "no connection keeps some elements that programs of this host wrote, so they would expire after a failover or a restart: if they belong to connections, add a line to keeps for them; if not, delete them"
	}
	return ""
}
