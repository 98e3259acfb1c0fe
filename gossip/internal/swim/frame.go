package swim

import (
	"bytes"
	"encoding/binary"
	"io"
	"slices"
	"sync"

	"github.com/vmihailenco/msgpack/v5"
)

// memberlist copies an encrypted frame into new buffers several times at each end of a stream, and
// that garbage costs more than the encryption. So a member writes and reads the sealed streams that
// carry frames itself, in memberlist's format.

// userHeader stands between userByte and the frame in a stream. The name of its field is on the wire.
type userHeader struct{ UserMsgLen int }

// WriteFrame writes a whole stream with one frame, as Memberlist.SendReliable would through SealStream.
func (k *Keyring) WriteFrame(w io.Writer, frame []byte, cluster string) error {
	header, err := msgpack.Marshal(userHeader{len(frame)})
	if err != nil {
		return err
	}
	innerBytes := encryptedBytes + 1 + len(header) + len(frame)
	outerBytes := sealedNonce + streamHeader + innerBytes + tagBytes
	b := slices.Grow(k.buffers.get(), 2+len(cluster)+streamHeader+outerBytes)
	defer k.buffers.put(b)

	b = append(append(b, labelByte, byte(len(cluster))), cluster...)
	outer := len(b)
	b = binary.BigEndian.AppendUint32(append(b, SealedByte), uint32(outerBytes))
	b, outerNonce := appendNonce(b, sealedNonce)
	inner := len(b)
	b = binary.BigEndian.AppendUint32(append(b, encryptByte), uint32(innerBytes))
	b, innerNonce := appendNonce(append(b, encryptVersion), nonceBytes)
	plain := len(b)
	b = append(append(append(b, userByte), header...), frame...)

	// Both layers encrypt in place, because b has the capacity for their tags.
	key := (*k.seals.Load())[0]
	aead, err := key.of(outerNonce)
	if err != nil {
		return err
	}
	b = key.first.Seal(b[:plain], innerNonce, b[plain:], slices.Concat(b[inner:][:streamHeader], []byte(cluster)))
	b = aead.Seal(b[:inner], outerNonce[12:], b[inner:], b[outer:][:streamHeader])
	// The transport gets the same two writes as from memberlist: the label, and the message.
	if _, err = w.Write(b[:outer]); err == nil {
		_, err = w.Write(b[outer:])
	}
	return err
}

// streamFrame returns the frame in a decrypted stream message. It returns false if the message holds
// no frame, or has a format that members do not send.
func streamFrame(message []byte) ([]byte, bool) {
	if len(message) == 0 || message[0] != userByte {
		return nil, false
	}
	var h userHeader
	r := bytes.NewReader(message[1:])
	d := msgpack.NewDecoder(r)
	d.DisallowUnknownFields(true) // Skipping a field would recurse as deeply as the sender has nested it.
	if d.Decode(&h) != nil || h.UserMsgLen == 0 || h.UserMsgLen != r.Len() {
		return nil, false
	}
	return message[len(message)-r.Len():], true
}

// maxPooledBytes is more than a usual frame needs. A rare larger buffer would only tie memory up.
const maxPooledBytes = 512 << 10

// bufferPool recycles the buffers of ciphertext. It is safe for concurrent use.
type bufferPool struct{ pool sync.Pool }

// get returns an empty buffer, which may have no capacity.
func (p *bufferPool) get() []byte {
	if b, ok := p.pool.Get().(*[]byte); ok {
		return (*b)[:0]
	}
	return nil
}

func (p *bufferPool) put(b []byte) {
	if cap(b) <= maxPooledBytes {
		p.pool.Put(&b)
	}
}
