package gossip

import (
	"net"
	"slices"

	"github.com/mapgossip/mapgossip/gossip/internal/swim"
	"github.com/mapgossip/mapgossip/gossip/wire"
)

// maxListed limits the members in one push/pull, which lists both the living and the recently
// departed members.
const maxListed = 2 * (maxMembers + maxMembers)

// listEditor is the swim.Editor of one stream. It translates member lists for earlier releases, and
// adds a description of this member's seeds (wire.Card) to a join.
type listEditor struct {
	*env
	net        *endpoint
	identity   *identity
	resolver   *resolver
	unifier    *unifier
	introducer *introducer

	to   hearing // to says which members the other side accepts in a list.
	call *call   // call is nil unless this member is joining through the stream.
	card []byte  // card is attached to the outbound push/pull.
}

func (c *Cluster) newListEditor() listEditor {
	return listEditor{env: c.env, net: c.net, identity: c.identity, resolver: c.resolver, unifier: c.unifier, introducer: c.introducer}
}

// intercept wraps conn so that its push/pulls pass through the editor. The stream gets a copy of t,
// because Inbound changes the editor.
func (t listEditor) intercept(conn net.Conn, to hearing) net.Conn {
	t.to = to
	return &swim.Stream{Conn: conn, Cluster: t.cfg.Cluster, Keys: t.net.keys, MaxMembers: maxListed, Editor: &t}
}

func (t *listEditor) Inbound(m *swim.PushPull) (changed bool) {
	if !slices.ContainsFunc(m.Members, func(l swim.Member) bool { return l.Protocol() == wire.Protocol2 }) {
		if f, err := wire.Open(m.State); err == nil && wire.KnowsGuests(f.Sender) {
			t.to = hearsAll
		}
		t.card = t.heard(m)
		return false
	}
	t.to = hearsGuests
	for _, l := range translateFromGuest(m) {
		t.introducer.introduce(l.Name, l.Addr, l.Port, false)
	}
	return true
}

func (t *listEditor) EditsOutbound() bool { return t.to != hearsAll || t.card != nil }

func (t *listEditor) Outbound(m *swim.PushPull) (changed bool) {
	m.Card = t.card
	return translateFor(t.to, m) || t.card != nil
}

// heard inspects an inbound push/pull before memberlist reads it. If a member of another cluster is
// joining, heard returns the encoded wire.Card for the answer, and otherwise nil.
func (t *listEditor) heard(m *swim.PushPull) (card []byte) {
	if !m.Join {
		return nil // This is a periodic push/pull within the cluster.
	}
	state, _ := wire.Open(m.State) // Without a valid state, Sender is empty and matches no member.
	other, foreign := t.identity.foreign(state.Sender, livingParties(m))
	if foreign {
		other.Card = cardOf(m.Card)
		// A member of an earlier release sends no wire.Card to describe its seeds. If it reports
		// the stage wire.Alone, assume that it has no seed other than itself.
		other.Seedless = other.Seedless || m.Card == nil && other.Stage == wire.Alone
	}
	switch {
	case t.call == nil && foreign:
		return t.unifier.called(other, len(slices.Collect(livingParties(m))) > 1, t.resolver.ownAddrs()).Encode("")
	case t.call == nil:
	case foreign:
		t.call.callee = other
		t.call.foreign = true
	default:
		if i := slices.IndexFunc(m.Members, func(l swim.Member) bool { return l.Name == state.Sender }); i >= 0 {
			t.call.callee, _ = partyOf(m.Members[i])
		}
	}
	return nil
}
