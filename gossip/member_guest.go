package gossip

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/gossip/wire"
	"github.com/vmihailenco/msgpack/v5"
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

var (
	// errUntranslated refuses news that a guest sent by packet.
	errUntranslated = errors.New("heard from a member of an earlier version: asking the member itself")
	// errNothingSaid ends a stream of a member that gave up before it wrote to it.
	errNothingSaid = errors.New("the other side ended the stream and said nothing")
	errLongList    = errors.New("more members than there can be")
)

// hearing says of whom a member may be told.
type hearing uint8

const (
	hearsAll    hearing = iota
	hearsEqual          // not of guests: it is of the release after theirs, or not known yet
	hearsGuests         // it is a guest: also not of the release after its own
)

// translator is the transport as memberlist sees it. It also opens and closes the seals of seal.go.
type translator struct {
	memberlist.Transport
	c       *Cluster
	streams chan net.Conn
}

var _ memberlist.NodeAwareTransport = (*translator)(nil)

// translated wraps c.under. Close ends the goroutines that it starts.
func (c *Cluster) translated() *translator {
	x := &translator{Transport: c.under, c: c, streams: make(chan net.Conn)}
	c.launch(c.readPackets)
	c.launch(func() {
		for {
			select {
			case <-c.ctx.Done():
				return
			case conn := <-c.under.StreamCh():
				c.relieveReader()
				select {
				case x.streams <- &translatedConn{Conn: c.keys.unsealing(conn), c: c, to: hearsEqual}:
				case <-c.ctx.Done():
					_ = conn.Close()
					return
				}
			}
		}
	})
	return x
}

func (x *translator) StreamCh() <-chan net.Conn { return x.streams }

func (x *translator) PacketCh() <-chan *memberlist.Packet { return x.c.listPackets }

func (x *translator) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	x.c.relieveReader()
	return x.c.writePacket(b, to)
}

func (x *translator) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return x.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

func (x *translator) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (conn net.Conn, err error) {
	x.c.relieveReader()
	if aware, ok := x.Transport.(memberlist.NodeAwareTransport); ok {
		conn, err = aware.DialAddressTimeout(to, timeout)
	} else {
		conn, err = x.Transport.DialTimeout(to.Addr, timeout)
	}
	joining, _ := x.c.calls.Load(to.Name)
	switch hears := x.c.hearingOf(to.Name); {
	case err != nil:
	case joining != nil:
		a := joining.(*call)
		conn = &translatedConn{Conn: conn, c: x.c, to: hearsEqual, call: a, card: a.card}
	case hears != hearsAll:
		conn = &translatedConn{Conn: conn, c: x.c, to: hears}
	case x.c.keys != nil:
		conn = &sealedConn{conn, x.c.keys}
	}
	return conn, err
}

// hearingOf returns of whom the member of that name may be told.
func (k *knowledge) hearingOf(name string) hearing {
	if wire.KnowsGuests(name) {
		return hearsAll
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if r := k.members.byName[name]; r != nil && r.Protocol == wire.Protocol2 {
		return hearsGuests
	}
	return hearsEqual
}

const (
	pushPullByte = 6 // memberlist v0.7.0: net.go
	maxPushPull  = 20 << 20
	// A list has the members that live, and those that went lately.
	maxListed = 2 * (maxMembers + maxGone)
)

// pushPull is memberlist's message with all that a member knows of membership.
type pushPull struct {
	Nodes        int
	UserStateLen int
	Join         bool
	Card         []byte `msgpack:",omitempty"` // ours, see call.go; memberlist skips it
	members      []listed
	state        []byte // a frame
}

// listed is one member in a pushPull. Vsn has the lowest, the highest and the present version of
// memberlist's protocol, then those of ours.
type listed struct {
	Name        string
	Addr        []byte
	Port        uint16
	Meta        []byte
	Incarnation uint32
	State       int
	Vsn         []byte
}

func (l *listed) speaks() byte {
	if len(l.Vsn) != 6 {
		return 0
	}
	return l.Vsn[5]
}

func (l *listed) speak(protocol byte) { l.Vsn = append(l.Vsn[:3:3], protocol, protocol, protocol) }

// byteReader is what msgpack reads from without taking more than it needs.
type byteReader interface {
	io.Reader
	io.ByteScanner
}

// readPushPull reads what follows the type of the message.
func readPushPull(r byteReader) (m pushPull, err error) {
	d := msgpack.NewDecoder(r)
	if err := d.Decode(&m); err != nil {
		return m, err
	}
	if m.Nodes < 0 || m.Nodes > maxListed || m.UserStateLen < 0 || m.UserStateLen > maxPushPull {
		return m, fmt.Errorf("%w: push/pull of %d members and %d bytes", errLongList, m.Nodes, m.UserStateLen)
	}
	for range m.Nodes {
		var l listed
		if err := d.Decode(&l); err != nil {
			return m, err
		}
		m.members = append(m.members, l)
	}
	state, err := io.ReadAll(io.LimitReader(r, int64(m.UserStateLen)))
	if err == nil && len(state) < m.UserStateLen {
		err = io.ErrUnexpectedEOF
	}
	m.state = state
	return m, err
}

// encode returns the message with its type.
func (m *pushPull) encode() []byte {
	m.Nodes, m.UserStateLen = len(m.members), len(m.state)
	var b bytes.Buffer
	b.WriteByte(pushPullByte)
	e := msgpack.NewEncoder(&b)
	_ = e.Encode(m) // a bytes.Buffer never fails
	for i := range m.members {
		_ = e.Encode(&m.members[i])
	}
	b.Write(m.state)
	return b.Bytes()
}

// tell removes the members of which the other side must not be told, and translates the others.
// It reports whether it changed anything.
func (m *pushPull) tell(to hearing) (changed bool) {
	if to == hearsAll {
		return false
	}
	before := len(m.members)
	m.members = slices.DeleteFunc(m.members, func(l listed) bool {
		meta, err := wire.DecodeMeta(l.Meta)
		guest := meta.Protocol == wire.Protocol2
		if to == hearsEqual {
			return err == nil && guest
		}
		return err != nil || !guest && !wire.KnowsGuests(l.Name)
	})
	if to == hearsEqual {
		return len(m.members) < before
	}
	for i := range m.members {
		l := &m.members[i]
		meta, _ := wire.DecodeMeta(l.Meta) // it worked above
		l.Meta = meta.EncodeForGuest()
		l.speak(wire.Protocol2)
	}
	m.state = nil // it is asked for it by a frame in its form
	return true
}

// hear translates what a guest sent. It returns the members of this version that it lists as
// alive: they are asked themselves.
func (m *pushPull) hear() (others []listed) {
	m.members = slices.DeleteFunc(m.members, func(l listed) bool {
		if wire.KnowsGuests(l.Name) && l.State == int(memberlist.StateAlive) {
			others = append(others, l)
		}
		meta, err := wire.DecodeMeta(l.Meta)
		return err != nil || wire.KnowsGuests(l.Name) || meta.Protocol != wire.Protocol2
	})
	for i := range m.members {
		l := &m.members[i]
		meta, _ := wire.DecodeMeta(l.Meta) // it worked above
		l.Meta = meta.EncodeAsGuest()
		l.speak(wire.Protocol)
	}
	return others
}

// translatedConn is a stream that may carry a pushPull, in each direction one.
type translatedConn struct {
	net.Conn
	c  *Cluster
	to hearing   // the other side
	in io.Reader // nil before the first Read

	call *call  // nil unless this member calls
	card []byte // goes with the pushPull that this member writes
}

func (t *translatedConn) Read(b []byte) (int, error) {
	if t.in == nil {
		t.in = t.open()
	}
	return t.in.Read(b)
}

// open returns what memberlist is to read. What is no pushPull, or no good one, it does not touch.
func (t *translatedConn) open() io.Reader {
	r := record(t.Conn)
	as := func(message []byte) io.Reader { return io.MultiReader(bytes.NewReader(message), r.Reader) }
	_, err := r.Peek(1)
	if errors.Is(err, io.EOF) { // memberlist would take it for a stream of another cluster
		return &ending{err: errNothingSaid}
	}
	label := r.skipLabel()
	var got pushPull
	var sealed *seal
	switch head, _ := r.Peek(1); {
	case len(head) == 1 && head[0] == pushPullByte && t.c.keys == nil: // else memberlist refuses it
		_, _ = r.ReadByte()
		got, err = readPushPull(r)
	case len(head) == 1 && head[0] == encryptByte && t.c.keys != nil:
		head, _ = r.Peek(sealHeader + 1 + sealNonce + 1)
		if sealed = t.c.keys.sealOf(head, t.c.cfg.Cluster); sealed == nil {
			return as(r.read)
		}
		if _, err = io.CopyN(io.Discard, r, sealHeader+int64(binary.BigEndian.Uint32(head[1:]))); err == nil {
			var plain []byte
			if plain, err = sealed.open(r.read[label:]); err == nil {
				got, err = readPushPull(bytes.NewReader(plain[1:]))
			}
		}
	default:
		return as(r.read)
	}
	if errors.Is(err, errLongList) { // memberlist would take it
		return &ending{err: err}
	}
	if err != nil {
		return as(r.read)
	}
	if !slices.ContainsFunc(got.members, func(l listed) bool { return l.speaks() == wire.Protocol2 }) {
		if f, err := wire.Open(got.state); err == nil && wire.KnowsGuests(f.Sender) {
			t.to = hearsAll
		}
		t.card = t.heard(&got)
		return as(r.read)
	}
	t.to = hearsGuests
	for _, l := range got.hear() {
		t.c.introduce(l.Name, l.Addr, l.Port, false)
	}
	message := got.encode()
	if sealed != nil {
		message = sealed.close(message)
	}
	return as(append(r.read[:label:label], message...))
}

func (t *translatedConn) Write(b []byte) (int, error) {
	message, sealed := b, (*seal)(nil)
	if len(b) > 0 && b[0] == encryptByte && t.c.keys != nil {
		if sealed = t.c.keys.sealOf(b, t.c.cfg.Cluster); sealed != nil {
			if plain, err := sealed.open(b); err == nil {
				message = plain
			}
		}
	}
	if len(message) == 0 || message[0] != pushPullByte || t.to == hearsAll && t.card == nil {
		return t.Conn.Write(b)
	}
	list, err := readPushPull(bytes.NewReader(message[1:]))
	if err != nil {
		return 0, fmt.Errorf("translate a list of members: %w", err)
	}
	if list.Card = t.card; !list.tell(t.to) && t.card == nil {
		return t.Conn.Write(b)
	}
	message = list.encode()
	if sealed != nil {
		message = sealed.close(message)
	}
	if _, err := t.Conn.Write(message); err != nil {
		return 0, err
	}
	return len(b), nil
}

const (
	// At maxIntroductions push/pulls by introduce at a time, further ones are left to
	// memberlist's own.
	maxIntroductions  = 64
	introductionTries = 5
)

// introductions are the push/pulls of introduce that are under way. Safe for concurrent use.
type introductions struct {
	mu  sync.Mutex
	due map[string]bool // by member; true: also if it is a member already
}

// introduce compares all that this member knows of membership with another one. again: do so also
// if that one is a member already. It does not block, and may be called with any lock held but
// that of introductions.
func (c *Cluster) introduce(name string, ip []byte, port uint16, again bool) {
	if !c.running.Load() || name == c.me().name { // before it runs, there may be no run yet
		return
	}
	to := net.JoinHostPort(net.IP(ip).String(), fmt.Sprint(port))
	if !strings.Contains(name, "/") { // else memberlist would cut it there
		to = name + "/" + to
	}
	i := &c.introductions
	i.mu.Lock()
	defer i.mu.Unlock()
	if before, busy := i.due[to]; busy {
		i.due[to] = before || again
		return
	}
	if len(i.due) >= maxIntroductions {
		return
	}
	if i.due == nil {
		i.due = make(map[string]bool)
	}
	i.due[to] = again
	c.launch(func() {
		for again, more := i.next(to, true); more && c.ctx.Err() == nil; again, more = i.next(to, false) {
			if again || !c.isMember(name) {
				c.pushPull(name, to)
			}
		}
	})
}

// next takes what is due for a member. If more is false, nothing is, and the next call of introduce
// starts afresh. A call with again during a push/pull makes one more due, because its news may have
// come too late for that one.
func (i *introductions) next(to string, first bool) (again, more bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if again = i.due[to]; !again && !first {
		delete(i.due, to)
		return false, false
	}
	i.due[to] = false
	return again, true
}

func (c *Cluster) pushPull(name, to string) {
	for range introductionTries {
		_, err := c.me().list.Join([]string{to})
		if err == nil {
			return
		}
		c.log.Debug("membership not compared", "member", name, "error", err)
		if !pause(c.ctx, time.Second) {
			return
		}
	}
}

func (k *knowledge) isMember(name string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	r := k.members.byName[name]
	return r != nil && r.peer != nil
}

// introduceToGuests tells all guests that this member lives.
func (c *Cluster) introduceToGuests() {
	for _, p := range c.peers() {
		if p.Protocol == wire.Protocol2 {
			c.introduce(p.name, p.node.Addr, p.node.Port, true)
		}
	}
}
