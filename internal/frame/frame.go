// Package frame divides a file into frames with checksums:
//
//	4 bytes   n, little endian, 1 or more
//	4 bytes   CRC-32C of the payload, little endian
//	n bytes   payload
//
// No frame is empty, because a range of zeros would otherwise be a valid sequence of frames.
package frame

import (
	"encoding/binary"
	"hash/crc32"
)

// Head is the number of bytes before a payload.
const Head = 8

func checksum(payload []byte) uint32 {
	return crc32.Checksum(payload, crc32.MakeTable(crc32.Castagnoli))
}

// Seal fills in the head of the frame that b holds.
func Seal(b []byte) {
	payload := b[Head:]
	binary.LittleEndian.PutUint32(b, uint32(len(payload)))
	binary.LittleEndian.PutUint32(b[4:], checksum(payload))
}

// Cut returns the payload of the frame at the start of b, and the bytes after it. ok is false if the
// frame is incomplete or damaged.
func Cut(b []byte) (payload, rest []byte, ok bool) {
	if len(b) < Head {
		return nil, b, false
	}
	n := uint64(binary.LittleEndian.Uint32(b))
	if n == 0 || n > uint64(len(b)-Head) {
		return nil, b, false
	}
	end := Head + int(n)
	payload = b[Head:end:end]
	if checksum(payload) != binary.LittleEndian.Uint32(b[4:]) {
		return nil, b, false
	}
	return payload, b[end:], true
}
