package node

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/option"
)

// MapOptions.Expire deletes entries at their age, unless there is a sign that the elements are connections and nothing
// shows their use. The configuration cannot tell that for sure: a program may write its elements anew, or never change a
// time in them. So the agent starts, and goes by what it sees: reconcile.Signs.
//
// HAZARD: packets change no table of a NAT, and neither types nor options suggest connections. Its tables then look like
// blocklists, and Expire ends connections at their age.

// changedBeside returns the map beside b whose elements changed last, or nil if none have.
func (n *inventory) changedBeside(b *binding) (latest *binding) {
	at := int64(0)
	for _, other := range n.maps {
		if other.Signs.Changed() > at && n.targets.AreBeside(&b.Parsed, &other.Parsed) {
			latest, at = other, other.Signs.Changed()
		}
	}
	return latest
}

// hearBeside tells a map when those beside it last changed.
func (n *owner) hearBeside(b *binding) {
	if b.Expire == 0 || b.Signs.Last() != 0 {
		return
	}
	at := int64(0)
	if other := n.changedBeside(b); other != nil {
		at = other.Signs.Changed()
	}
	b.Signs.SetBeside(at)
	b.Signs.SetUnlinked(b.Group == "" && !slices.ContainsFunc(n.maps, func(other *binding) bool {
		return (other.DeclaresActivity() || !other.Signs.WasUnused()) && n.targets.AreBeside(&b.Parsed, &other.Parsed)
	}))
}

// isTimed reports whether the values of a map are known to have a bpf_timer.
func (n *inventory) isTimed(name string) bool {
	b := n.byName[name]
	return b != nil && b.bpfTimer
}

// findTimer notes whether the values of b's kernel map have a bpf_timer. The rules of the maps beside b depend on that, too.
func (n *inventory) findTimer(b *binding) {
	_, value, err := typesIn(b.Parsed, b.kernel)
	if timed := err == nil && sample.HasTimer(value); timed != b.bpfTimer { // checkTarget has returned the error, if it matters
		b.bpfTimer = timed
		for _, b := range n.maps {
			b.SetOptions(n.rules(b.Parsed))
		}
	}
}

// expireProblem says why entries stay that are old enough to expire, or returns "".
func (n *inventory) expireProblem(b *binding) string {
	switch now := n.kernel.Now(); {
	case b.Signs.Holds(now):
		sign := n.targets.ConnectionEvidence(&b.Parsed, n.isTimed)
		if other := n.changedBeside(b); other != nil {
			sign = fmt.Sprintf("elements of map %s change", other.Name)
		}
		return option.ExpireRefused(&b.Parsed, cmp.Or(sign, "elements of another map changed"))
	case b.ExpireWaits(now):
		return fmt.Sprintf("expire=%s waits until the agent has run for that long, because elements of this map may belong to connections in another map: "+
			"if they do, let that map keep them (keeps); if this map holds no connections, give it a group of its own", b.Expire)
	case b.Signs.Orphans(now):
		return "no connection keeps some elements that programs of this host wrote, so they would expire after a failover or a restart: if they belong to connections, add a line to keeps for them; if not, delete them"
	}
	return ""
}
