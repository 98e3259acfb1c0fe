package gossip

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/hashicorp/memberlist"
)

// memberlist passes each packet through two goroutines and a queue before it hands out the frame. So
// this member takes frames out of packets itself, on the goroutine that reads them. memberlist gets all
// other packets, and says what is wrong with them.

// Once it is decrypted, a packet of memberlist v0.7.0 with a frame has this header (net.go):
// checksumByte, the CRC-32 of all that follows, userByte.
const (
	checksumByte = 12
	userByte     = 8
	userAt       = 1 + 4
)

// takePacket delivers the frame of a packet, and then owns the packet. Otherwise it returns false, and
// leaves the packet as memberlist is to read it: without the second seal. It never blocks.
func (c *Cluster) takePacket(p *memberlist.Packet) bool {
	if c.keys != nil {
		p.Buf = c.keys.openPacket(p.Buf)
	}
	frame, ok := frameOf(p.Buf, c.cfg.Cluster, c.keys)
	if ok {
		c.deliver(frame)
	}
	return ok
}

// frameOf returns the frame that memberlist would find in a packet. It returns false if there is none, or
// if the packet has a form that members do not send. keys is nil without encryption. The frame may be
// part of packet, which does not change.
func frameOf(packet []byte, cluster string, keys *keyring) ([]byte, bool) {
	message, label, err := memberlist.RemoveLabelHeaderFromPacket(packet)
	if err != nil || label != cluster {
		return nil, false
	}
	if keys != nil {
		message = keys.decrypt(message, label)
	}
	if len(message) <= userAt || message[0] != checksumByte || message[userAt] != userByte ||
		binary.BigEndian.Uint32(message[1:]) != crc32.ChecksumIEEE(message[userAt:]) {
		return nil, false
	}
	return message[userAt+1:], true
}
