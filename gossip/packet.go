package gossip

import (
	"encoding/binary"
	"hash/crc32"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/gossip/wire"
)

// memberlist passes each packet through two goroutines and a queue before it hands out the frame. So
// this member puts frames into packets and takes them out itself, in memberlist's form. memberlist gets
// all other packets, and says what is wrong with them.

// Once it is decrypted, a packet of memberlist v0.7.0 with a frame has this header (net.go):
// checksumByte, the CRC-32 of all that follows, userByte.
const (
	checksumByte = 12
	userByte     = 8
	userAt       = 1 + 4
)

// readPackets delivers the frames of packets, and passes other packets on to memberlist. It merges a
// batch itself if no other merge is in progress, so that a single change wakes no other goroutine. It ends
// with Close, or if relieveReader has replaced it.
func (c *Cluster) readPackets() {
	// After a merge, it only reads for as long as that took. So no packet waits behind a burst of merges.
	var rested time.Time
	for {
		packet, open := c.nextPacket()
		if !open {
			return
		}
		if c.keys != nil {
			packet.Buf = c.keys.openPacket(packet.Buf)
		}
		frame, ours := frameOf(packet.Buf, c.cfg.Cluster, c.keys)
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
		case f.Kind == wire.KindBatch && !now.Before(rested) && c.replica.Idle() && p.merger.claim():
			c.readerAway.Store(true)
			p.receive(f)
			p.merger.release()
			if !c.readerAway.Swap(false) {
				return
			}
			rested = now.Add(2 * time.Since(now))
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
	if _, err := c.writePacket(packetWith(frame, c.cfg.Cluster, c.keys), memberlist.Address{Addr: p.addr, Name: p.name}); err != nil {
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
		if packet, err = c.keys.sealPacket(packet); err != nil {
			return sent, err
		}
	}
	if aware, ok := c.under.(memberlist.NodeAwareTransport); ok {
		return aware.WriteToAddress(packet, to)
	}
	return c.under.WriteTo(packet, to.Addr)
}

// packetWith returns the packet in which memberlist would send a frame. keys is nil without encryption.
func packetWith(frame []byte, cluster string, keys *keyring) []byte {
	label := 2 + len(cluster)
	packet := make([]byte, 0, label+userAt+1+len(frame))
	packet = append(append(packet, labelByte, byte(len(cluster))), cluster...)
	packet = append(append(packet, checksumByte, 0, 0, 0, 0, userByte), frame...)
	message := packet[label:]
	binary.BigEndian.PutUint32(message[1:], crc32.ChecksumIEEE(message[userAt:]))
	if keys != nil {
		return keys.encrypt(packet[:label:label], message, cluster)
	}
	return packet
}

// frameOf returns the frame that memberlist would find in a packet. It returns false if there is none, or
// if the packet has a form that members do not send. keys is nil without encryption. The frame may be
// part of packet, which does not change.
func frameOf(packet []byte, cluster string, keys *keyring) ([]byte, bool) {
	label := labelBytes(packet)
	if label != 2+len(cluster) || int(packet[1]) != len(cluster) || string(packet[2:label]) != cluster {
		return nil, false
	}
	message := packet[label:]
	if keys != nil {
		message = keys.decrypt(message, cluster)
	}
	if len(message) <= userAt || message[0] != checksumByte || message[userAt] != userByte ||
		binary.BigEndian.Uint32(message[1:]) != crc32.ChecksumIEEE(message[userAt:]) {
		return nil, false
	}
	return message[userAt+1:], true
}
