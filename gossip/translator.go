package gossip

import (
	"net"
	"time"

	"github.com/hashicorp/memberlist"
)

// translator wraps the transport that memberlist uses. It edits push/pulls for earlier releases and
// for joins, and adds and removes the outer encryption layer of package swim.
type translator struct {
	memberlist.Transport
	net      *endpoint
	roster   *roster
	unifier  *unifier
	receiver *receiver

	editor  listEditor // Each stream gets a copy of editor.
	streams chan net.Conn
}

var _ memberlist.NodeAwareTransport = (*translator)(nil)

// translated wraps c.net.under in a translator. It starts the goroutines that read packets and
// accept streams, which end with Close.
func (c *Cluster) translated() *translator {
	x := &translator{Transport: c.net.under, net: c.net, roster: c.roster, unifier: c.unifier, receiver: c.receiver,
		editor: c.newListEditor(), streams: make(chan net.Conn)}
	c.net.dial = x.dial
	c.life.launch(c.receiver.readPackets)
	c.life.launch(func() {
		for {
			select {
			case <-c.life.ctx.Done():
				return
			case conn := <-c.net.under.StreamCh():
				c.receiver.relieveReader()
				select {
				case x.streams <- x.editor.intercept(c.net.keys.OpenStream(conn, c.cfg.Cluster, c.receiver.deliver), hearsEqual):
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

func (x *translator) dial(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	x.receiver.relieveReader()
	if aware, ok := x.Transport.(memberlist.NodeAwareTransport); ok {
		return aware.DialAddressTimeout(to, timeout)
	}
	return x.Transport.DialTimeout(to.Addr, timeout)
}

func (x *translator) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (conn net.Conn, err error) {
	conn, err = x.dial(to, timeout)
	joining, _ := x.unifier.calls.Load(to.Name)
	switch hears := x.roster.hearingOf(to.Name); {
	case err != nil:
	case joining != nil:
		editor := x.editor
		a := joining.(*call)
		editor.call = a
		editor.card = x.unifier.cardFor(a)
		conn = editor.intercept(conn, hearsEqual)
	case hears != hearsAll:
		conn = x.editor.intercept(conn, hears)
	case x.net.keys != nil:
		conn = x.net.keys.SealStream(conn)
	}
	return conn, err
}
