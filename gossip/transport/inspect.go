package transport

import (
	"encoding/binary"
	"errors"

	"github.com/hashicorp/memberlist"
)

// These bytes begin a packet or a stream of memberlist v0.7.0 (net.go, label.go).
const (
	labelByte    = 0xf4 // a length byte and the cluster's name follow
	compressByte = 9
	encryptByte  = 10 // of a stream: 4 bytes of length follow
	// An encrypted message begins with its version. No member writes version 0. memberlist
	// panics on one with wrong padding, and on a stream whose message is empty.
	encryptVersion = 1
	encryptedBytes = 1 + 12 + 16 // of an empty message
	// SealedByte begins an encrypted packet or stream that is sealed once more. In a stream, 4 bytes
	// of length follow. memberlist refuses both.
	SealedByte = 0xe5
)

var errUnwanted = errors.New("a message that no member sends")

// withoutLabel returns what follows the label. It returns false if the label is cut off.
func withoutLabel(b []byte) ([]byte, bool) {
	if len(b) == 0 || b[0] != labelByte {
		return b, true
	}
	if len(b) < 2 || len(b) < 2+int(b[1]) {
		return nil, false
	}
	return b[2+int(b[1]):], true
}

// disarm changes the version of a packet that is encrypted by version 0 to one that does not
// exist. memberlist then refuses the packet and logs its sender. Only for members that
// encrypt.
func disarm(packet []byte) {
	if b, ok := withoutLabel(packet); ok && len(b) > 0 && b[0] == 0 {
		b[0] = 0xff
	}
}

// opening is the beginning of a stream, as far as it was read.
type opening struct {
	head   []byte
	length int // of the whole stream; 0: not known yet; -1: it does not say
}

// maxOpening is label, type, length and version.
const maxOpening = 2 + memberlist.LabelMaxSize + 1 + 4 + 1

// see takes the next bytes of the stream. The error is errUnwanted.
func (o *opening) see(b []byte) error {
	if o.length != 0 {
		return nil
	}
	o.head = append(o.head, b[:min(len(b), maxOpening-len(o.head))]...)
	rest, ok := withoutLabel(o.head)
	if !ok || len(rest) == 0 {
		return nil
	}
	switch rest[0] {
	case compressByte: // some bytes of it become 40 MiB
		return errUnwanted
	case encryptByte, SealedByte:
		if len(rest) < 6 {
			return nil
		}
		n := binary.BigEndian.Uint32(rest[1:])
		if rest[0] == encryptByte && rest[5] != encryptVersion || n <= encryptedBytes {
			return errUnwanted
		}
		o.length = len(o.head) - len(rest) + 5 + int(n)
	default:
		o.length = -1
	}
	o.head = nil
	return nil
}
