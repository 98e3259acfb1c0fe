package gossip

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/gossip/internal/swim"
	"github.com/mapgossip/mapgossip/gossip/wire"
)

// Guests are members of the first release, which speak wire.Protocol2. Such a member takes another
// one into its cluster only if that says wire.Protocol2 of itself, and of all members that it
// lists. Members of the next release want the same of wire.Protocol. So no member can tell both
// the same. This file lets memberlist of this version see one protocol only:
//
//   - Membership passes between a guest and this member by push/pull alone. Each list of members is
//     translated there: the guest hears of other guests and of members of this version, which all
//     seem to speak its protocol. This member hears of guests.
//   - Members of this version tell each other of guests in a form that all earlier ones refuse.
//   - News in packets is not translated, and both sides refuse it. Where it matters, this member
//     does a push/pull instead (introduce).
//
// Guests and members of the next release do not see each other. What one of them writes reaches
// the others by way of a member of this version.

// errUntranslated refuses news that a guest sent by packet.
var errUntranslated = errors.New("heard from a member of an earlier version: asking the member itself")

// hearing says of whom a member may be told.
type hearing uint8

const (
	hearsAll    hearing = iota
	hearsEqual          // not of guests: it is of the release after theirs, or not known yet
	hearsGuests         // it is a guest: also not of the release after its own
)

// translator is the transport as memberlist sees it. It also opens and closes the second seal of package swim.
type translator struct {
	memberlist.Transport
	net      *endpoint
	roster   *roster
	unifier  *unifier
	receiver *receiver

	editor  listEditor // each stream gets a copy
	streams chan net.Conn
}

var _ memberlist.NodeAwareTransport = (*translator)(nil)

// translated wraps c.net.under. Close ends the goroutines that it starts.
func (c *Cluster) translated() *translator {
	x := &translator{Transport: c.net.under, net: c.net, roster: c.roster, unifier: c.unifier, receiver: c.receiver,
		editor: c.newListEditor(), streams: make(chan net.Conn)}
	c.life.launch(c.receiver.readPackets)
	c.life.launch(func() {
		for {
			select {
			case <-c.life.ctx.Done():
				return
			case conn := <-c.net.under.StreamCh():
				c.receiver.relieveReader()
				select {
				case x.streams <- x.editor.intercept(c.net.keys.OpenStream(conn), hearsEqual):
				case <-c.life.ctx.Done():
					_ = conn.Close()
					return
				}
			}
		}
	})
	return x
}

func (x *translator) StreamCh() <-chan net.Conn { return x.streams }

func (x *translator) PacketCh() <-chan *memberlist.Packet { return x.receiver.listPackets }

func (x *translator) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	x.receiver.relieveReader()
	return x.net.writePacket(b, to)
}

func (x *translator) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return x.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

func (x *translator) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (conn net.Conn, err error) {
	x.receiver.relieveReader()
	if aware, ok := x.Transport.(memberlist.NodeAwareTransport); ok {
		conn, err = aware.DialAddressTimeout(to, timeout)
	} else {
		conn, err = x.Transport.DialTimeout(to.Addr, timeout)
	}
	joining, _ := x.unifier.calls.Load(to.Name)
	switch hears := x.roster.hearingOf(to.Name); {
	case err != nil:
	case joining != nil:
		editor, a := x.editor, joining.(*call)
		editor.call, editor.card = a, x.unifier.cardFor(a)
		conn = editor.intercept(conn, hearsEqual)
	case hears != hearsAll:
		conn = x.editor.intercept(conn, hears)
	case x.net.keys != nil:
		conn = x.net.keys.SealStream(conn)
	}
	return conn, err
}

// hearingOf returns of whom the member of that name may be told.
func (ro *roster) hearingOf(name string) hearing {
	if wire.KnowsGuests(name) {
		return hearsAll
	}
	ro.mu.Lock()
	defer ro.mu.Unlock()
	if r := ro.members.byName[name]; r != nil && r.Protocol == wire.Protocol2 {
		return hearsGuests
	}
	return hearsEqual
}

// translateFor removes the members of which the other side must not be told, and translates the others.
// It reports whether it changed anything.
func translateFor(to hearing, m *swim.PushPull) (changed bool) {
	if to == hearsAll {
		return false
	}
	before := len(m.Members)
	m.Members = slices.DeleteFunc(m.Members, func(l swim.Member) bool {
		meta, err := wire.DecodeMeta(l.Meta)
		guest := meta.Protocol == wire.Protocol2
		if to == hearsEqual {
			return err == nil && guest
		}
		return err != nil || !guest && !wire.KnowsGuests(l.Name)
	})
	if to == hearsEqual {
		return len(m.Members) < before
	}
	for i := range m.Members {
		l := &m.Members[i]
		meta, _ := wire.DecodeMeta(l.Meta) // it worked above
		l.Meta = meta.EncodeForGuest()
		l.SetProtocol(wire.Protocol2)
	}
	m.State = nil // it is asked for it by a frame in its form
	return true
}

// translateFromGuest translates what a guest sent. It returns the members of this version that it lists as
// alive: they are asked themselves.
func translateFromGuest(m *swim.PushPull) (others []swim.Member) {
	m.Members = slices.DeleteFunc(m.Members, func(l swim.Member) bool {
		if wire.KnowsGuests(l.Name) && l.Alive() {
			others = append(others, l)
		}
		meta, err := wire.DecodeMeta(l.Meta)
		return err != nil || wire.KnowsGuests(l.Name) || meta.Protocol != wire.Protocol2
	})
	for i := range m.Members {
		l := &m.Members[i]
		meta, _ := wire.DecodeMeta(l.Meta) // it worked above
		l.Meta = meta.EncodeAsGuest()
		l.SetProtocol(wire.Protocol)
	}
	return others
}

// A list has the members that live, and those that went lately.
const maxListed = 2 * (maxMembers + maxGone)

// listEditor is the swim.Editor of one stream.
type listEditor struct {
	*env
	net        *endpoint
	identity   *identity
	resolver   *resolver
	unifier    *unifier
	introducer *introducer

	to   hearing // the other side
	call *call   // nil unless this member calls
	card []byte  // goes with the push/pull that this member writes
}

func (c *Cluster) newListEditor() listEditor {
	return listEditor{env: c.env, net: c.net, identity: c.identity, resolver: c.resolver, unifier: c.unifier, introducer: c.introducer}
}

// intercept returns the stream as memberlist is to use it. The stream gets a copy of t, because Inbound changes the editor.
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

const (
	// At maxIntroductions push/pulls by introduce at a time, further ones are left to
	// memberlist's own.
	maxIntroductions  = 64
	introductionTries = 5
)

// introducer runs the push/pulls that guests need instead of packets.
type introducer struct {
	*env
	life   *lifecycle
	net    *endpoint
	roster *roster

	mu  sync.Mutex
	due map[string]bool // under way, by member; true: also if it is a member already
}

// introduce compares all that this member knows of membership with another one. again: do so also
// if that one is a member already. It does not block, and may be called with any lock held but
// the introducer's.
func (in *introducer) introduce(name string, ip []byte, port uint16, again bool) {
	if !in.life.running.Load() || name == in.net.me().name { // before it runs, there may be no run yet
		return
	}
	to := swim.JoinTarget(name, net.JoinHostPort(net.IP(ip).String(), fmt.Sprint(port)))
	in.mu.Lock()
	defer in.mu.Unlock()
	if before, busy := in.due[to]; busy {
		in.due[to] = before || again
		return
	}
	if len(in.due) >= maxIntroductions {
		return
	}
	if in.due == nil {
		in.due = make(map[string]bool)
	}
	in.due[to] = again
	in.life.launch(func() {
		for again, more := in.next(to, true); more && in.life.ctx.Err() == nil; again, more = in.next(to, false) {
			if again || !in.roster.isMember(name) {
				in.pushPull(name, to)
			}
		}
	})
}

// next takes what is due for a member. If more is false, nothing is, and the next call of introduce
// starts afresh. A call with again during a push/pull makes one more due, because its news may have
// come too late for that one.
func (in *introducer) next(to string, first bool) (again, more bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if again = in.due[to]; !again && !first {
		delete(in.due, to)
		return false, false
	}
	in.due[to] = false
	return again, true
}

func (in *introducer) pushPull(name, to string) {
	for range introductionTries {
		_, err := in.net.me().list.Join([]string{to})
		if err == nil {
			return
		}
		in.log.Debug("membership not compared", "member", name, "error", err)
		if !pause(in.life.ctx, time.Second) {
			return
		}
	}
}

func (ro *roster) isMember(name string) bool {
	ro.mu.Lock()
	defer ro.mu.Unlock()
	r := ro.members.byName[name]
	return r != nil && r.peer != nil
}

// introduceToGuests tells all guests that this member lives.
func (in *introducer) introduceToGuests() {
	for _, p := range in.roster.peers() {
		if p.Protocol == wire.Protocol2 {
			in.introduce(p.name, p.node.Addr, p.node.Port, true)
		}
	}
}
