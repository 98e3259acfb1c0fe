package node

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// MapOptions.Expire deletes entries at their age, unless there is evidence that the elements are connections and nothing
// shows their use. The configuration cannot tell that for sure: a program may write its elements anew, or never change a
// time in them. So the agent starts, and goes by what it sees: reconcile.Signs.
//
// HAZARD: packets change no table of a NAT, and neither types nor options suggest connections. Its tables then look like
// blocklists, and Expire ends connections at their age.

// activity is the feature that tells each map what the other maps suggest about the use of its elements.
type activity struct {
	view  mapView
	timed map[string]bool // by name: the values of the kernel map have a bpf_timer
}

func newActivity(view mapView) *activity {
	return &activity{view: view, timed: make(map[string]bool)}
}

func (a *activity) subscribe(on *hooks) {
	on.added.add(a.findTimer)
	on.rebound.add(a.findTimer)
	on.removed.add(func(b *binding) { delete(a.timed, b.Name) })
}

// rules returns the options of a map in the form that reconcile.Map takes.
func (a *activity) rules(c *option.Parsed) reconcile.Options {
	o := a.view.targets().Rules(c, DefaultScanInterval, a.hasTimer)
	o.HasTimer, o.Static = a.hasTimer(c.Name), !c.HasVolatileField()
	for _, b := range a.view.maps() {
		if b.Name == c.Name && c.ImpliedTimer() > 0 {
			o.Timer = b.translation().TimerIdle()
		}
	}
	return o
}

// hasTimer reports whether the values of the named map are known to have a bpf_timer.
func (a *activity) hasTimer(name string) bool { return a.timed[name] }

// findTimer notes whether the values of b's kernel map have a bpf_timer. The rules of the maps beside b depend on that, too.
func (a *activity) findTimer(b *binding) {
	if b.kernel == nil {
		return
	}
	_, value, err := option.HostTypes(b.MapConfig, b.kernel.Watched()[0])
	if timed := err == nil && sample.HasTimer(value.Layout); timed != a.timed[b.Name] { // checkTarget has returned the error, if it matters
		a.timed[b.Name] = timed
		for _, b := range a.view.maps() {
			b.state.SetOptions(a.rules(&b.Parsed))
		}
	}
}

// areBeside is option.Set.AreBeside for bound maps. Two lists without a group hold no connection together.
func (a *activity) areBeside(b, other *binding) bool {
	return a.view.targets().AreBeside(&b.Parsed, &other.Parsed) && (b.Group != "" || !b.isList() || !other.isList())
}

// isList reports whether the map holds rules about addresses or ports. The option key alone does not show that, because
// a NAT's tables have such keys, too. A value of one byte is too small for a translation.
func (b *binding) isList() bool {
	s, declared := b.shape, b.declared().Kind != ""
	return s.Type == mapwatch.TypeLPMTrie || declared && b.ProfileKey != "" || s.ValueBytes == 1 && (declared || s.KeyBytes == 4 || s.KeyBytes == 16)
}

// changedBeside returns the map beside b whose elements changed last, or nil if none have.
func (a *activity) changedBeside(b *binding) (latest *binding) {
	at := int64(0)
	for _, other := range a.view.maps() {
		if other.state.Signs.Changed() > at && a.areBeside(b, other) {
			latest, at = other, other.state.Signs.Changed()
		}
	}
	return latest
}

// updateBeside tells a map when the maps beside it last changed.
func (a *activity) updateBeside(b *binding) {
	if b.Expire == 0 || b.state.Signs.Last() != 0 {
		return
	}
	at := int64(0)
	if other := a.changedBeside(b); other != nil {
		at = other.state.Signs.Changed()
	}
	b.state.Signs.SetBeside(at)
	b.state.Signs.SetUnlinked(b.Group == "" && !slices.ContainsFunc(a.view.maps(), func(other *binding) bool {
		return (other.DeclaresActivity() || !other.state.Signs.WasUnused()) && a.areBeside(b, other)
	}))
}

// expireProblem says why entries stay that are old enough to expire, or returns "".
func (a *activity) expireProblem(b *binding) string {
	switch now := a.view.now(); {
	case b.state.Signs.Holds(now):
		evidence := a.view.targets().ConnectionEvidence(&b.Parsed, a.hasTimer)
		if other := a.changedBeside(b); other != nil {
			evidence = fmt.Sprintf("elements of map %s change", other.Name)
		}
		declared := b.Parsed
		if b.state.Signs.Mute() { // these show no packet, so the advice must not rely on them
			declared.Refresh, declared.FieldList = 0, nil
		}
		return option.ExpireRefused(&declared, cmp.Or(evidence, "elements of another map changed"))
	case b.state.Uses.ExpireWaits(now):
		return fmt.Sprintf("expire=%s waits until the agent has run for that long, because elements of this map may belong to connections in another map: "+
			"if they do, let that map keep them (keeps); if this map holds no connections, give it a group of its own", b.Expire)
	case b.state.Signs.Orphans(now):
		return "no connection keeps some elements that programs of this host wrote, so they would expire after a failover or a restart: if they belong to connections, add a line to keeps for them; if not, delete them"
	}
	return ""
}
