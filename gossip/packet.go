package gossip

import (
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/gossip/internal/swim"
	"github.com/mapgossip/mapgossip/gossip/wire"
	"github.com/mapgossip/mapgossip/internal/throttle"
)

// memberlist passes each packet through two goroutines and a queue before it hands out the frame. So
// this member puts frames into packets and takes them out itself, in memberlist's form. memberlist gets
// all other packets, and says what is wrong with them.

// readPackets delivers the frames of packets, and passes other packets on to memberlist. It merges a
// batch itself if no other merge is in progress, so that a single change wakes no other goroutine. It ends
// with Close, or if relieveReader has replaced it.
func (c *Cluster) readPackets() {
	// After a merge, it only reads for as long as that took. So no packet waits behind a burst of merges.
	merges := throttle.Throttle{Factor: 2}
	for {
		packet, open := c.nextPacket()
		if !open {
			return
		}
		if c.keys != nil {
			packet.Buf = c.keys.OpenPacket(packet.Buf)
		}
		frame, ours := swim.FrameOf(packet.Buf, c.cfg.Cluster, c.keys)
		if !ours {
			select {
			case c.listPackets <- new(packet):
			case <-c.ctx.Done():
			}
			continue
		}
		now := time.Now()
		switch p, f := c.open(frame); {
		case p == nil:
		case f.Kind == wire.KindBatch && merges.Delay(now) == 0 && c.replica.Idle() && p.merger.claim():
			c.readerAway.Store(true)
			p.receive(f)
			p.merger.release()
			if !c.readerAway.Swap(false) {
				return
			}
			merges.Charge(now, time.Since(now))
		default:
			c.discard(p.Node, f.Kind, p.accept(f))
		}
	}
}

// relieveReader starts another readPackets if the present one merges. A merge can wait long, for a disk or
// for a stream, and probes must not. So it is called when memberlist sends a packet or opens a stream, and
// when a stream arrives: that is how another member repeats a probe that got no answer.
func (c *Cluster) relieveReader() {
	if c.readerAway.Swap(false) {
		c.launch(c.readPackets)
	}
}

// nextPacket waits for a packet. It returns false after Close.
func (c *courier) nextPacket() (memberlist.Packet, bool) {
	if c.transport != nil {
		return c.transport.Receive()
	}
	select {
	case p := <-c.under.PacketCh():
		return *p, true
	case <-c.ctx.Done():
		return memberlist.Packet{}, false
	}
}

// sendPacket does not block. The frame may get lost without an error.
func (p *peer) sendPacket(frame []byte) error {
	c := p.c
	if _, err := c.writePacket(swim.PacketWith(frame, c.cfg.Cluster, c.keys), memberlist.Address{Addr: p.addr, Name: p.name}); err != nil {
		c.counters.sendErrors.Add(1)
		return err
	}
	c.counters.packetFramesOut.Add(1)
	c.counters.packetBytesOut.Add(uint64(len(frame)))
	return nil
}

// writePacket sends a packet in memberlist's form, with the second seal if the member can open that.
func (c *courier) writePacket(packet []byte, to memberlist.Address) (sent time.Time, err error) {
	if c.keys != nil && wire.KnowsGuests(to.Name) {
		if packet, err = c.keys.SealPacket(packet); err != nil {
			return sent, err
		}
	}
	if aware, ok := c.under.(memberlist.NodeAwareTransport); ok {
		return aware.WriteToAddress(packet, to)
	}
	return c.under.WriteTo(packet, to.Addr)
}
