package gossip

import (
	"net"
	"time"

	"github.com/hashicorp/memberlist"
)

// listTransport wraps the transport that memberlist uses. It passes push/pulls through a listEditor,
// and adds and removes the outer encryption layer of package swim.
type listTransport struct {
	memberlist.Transport
	net      *endpoint
	unifier  *unifier
	receiver *receiver

	editor  listEditor // Each stream gets a copy of editor.
	streams chan net.Conn
}

var _ memberlist.NodeAwareTransport = (*listTransport)(nil)

// newListTransport wraps c.net.under in a listTransport. It starts the goroutines that read packets and
// accept streams, which end with Close.
func (c *Cluster) newListTransport() *listTransport {
	x := &listTransport{Transport: c.net.under, net: c.net, unifier: c.unifier, receiver: c.receiver,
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
				case x.streams <- x.editor.intercept(c.net.keys.OpenStream(conn, c.cfg.Cluster, c.receiver.deliver)):
				case <-c.life.ctx.Done():
					_ = conn.Close()
					return
				}
			}
		}
	})
	return x
}

func (x *listTransport) StreamCh() <-chan net.Conn { return x.streams }

func (x *listTransport) PacketCh() <-chan *memberlist.Packet { return x.receiver.listPackets }

func (x *listTransport) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	x.receiver.relieveReader()
	return x.net.writePacket(b, to)
}

func (x *listTransport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return x.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

func (x *listTransport) dial(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	x.receiver.relieveReader()
	if aware, ok := x.Transport.(memberlist.NodeAwareTransport); ok {
		return aware.DialAddressTimeout(to, timeout)
	}
	return x.Transport.DialTimeout(to.Addr, timeout)
}

// DialAddressTimeout seals only the streams to known members. A stream to a bare address has just
// memberlist's encryption, so that an outdated agent there can answer, and the operator learns why
// the join fails.
func (x *listTransport) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	conn, err := x.dial(to, timeout)
	if err != nil {
		return nil, err
	}
	joining, isCall := x.unifier.calls.Load(to.Name)
	switch {
	case isCall:
		editor := x.editor
		editor.call = joining.(*call)
		editor.card = x.unifier.cardFor(editor.call)
		return editor.intercept(conn), nil
	case to.Name == "":
		return x.editor.intercept(conn), nil
	case x.net.keys != nil:
		return x.net.keys.SealStream(conn), nil
	}
	return conn, nil
}
