package swim

import (
	"encoding/binary"
	"hash/crc32"
)

// Once it is decrypted, a packet with a frame has this header (net.go): checksumByte, the CRC-32 of
// all that follows, userByte.
const userAt = 1 + 4

// PacketOverhead returns by how many bytes a packet is longer than its frame at most.
func PacketOverhead(cluster string) int {
	const headers = 40 // userAt, userByte and encryptedBytes fit
	return 2 + len(cluster) + headers + sealedBytes
}

// PacketWith returns the packet in which memberlist would send a frame. keys is nil without encryption.
func PacketWith(frame []byte, cluster string, keys *Keyring) []byte {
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

// FrameOf returns the frame that memberlist would find in a packet. It returns false if there is none, or
// if the packet has a form that members do not send. keys is nil without encryption. The frame may be
// part of packet, which does not change.
func FrameOf(packet []byte, cluster string, keys *Keyring) ([]byte, bool) {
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
