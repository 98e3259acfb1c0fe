package swim

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"slices"
)

// All members encrypt with one key, and memberlist takes a random nonce of 96 bits for each message.
// So a key is good for 2^32 messages. Ten busy members send as many in a day or two.
//
// Between members of this version, a second seal hides what memberlist has encrypted. Its nonces have
// 192 bits, which are enough for 2^80 messages: XAES-256-GCM, c2sp.org/XAES-256-GCM. Only memberlist's
// seal is around what earlier versions get, around answers in streams, and around the first
// messages to a seed, whose version is not known.

const (
	sealedNonce = 24
	// sealedBytes is how much longer a second seal makes a packet.
	sealedBytes = 1 + sealedNonce + tagBytes
)

var errNotSealed = errors.New("not sealed by a member")

// sealKey makes a key for each nonce. It is safe for concurrent use.
type sealKey struct {
	block cipher.Block
	mask  [aes.BlockSize]byte // K1 of CMAC
	first cipher.AEAD         // memberlist's encryption, inside the seal
}

// newSealKey derives it from a key of the keyring, with which memberlist encrypts.
func newSealKey(key []byte) (*sealKey, error) {
	derived, err := hkdf.Key(sha256.New, key, nil, "mapgossip message", 32)
	if err != nil {
		return nil, err
	}
	k, err := newXAES(derived)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	k.first, err = cipher.NewGCM(block)
	return k, err
}

// newXAES takes a key of 32 bytes.
func newXAES(key []byte) (*sealKey, error) {
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	k := &sealKey{block: block}
	block.Encrypt(k.mask[:], k.mask[:])
	carry := byte(0)
	for i := len(k.mask) - 1; i >= 0; i-- {
		k.mask[i], carry = k.mask[i]<<1|carry, k.mask[i]>>7
	}
	k.mask[len(k.mask)-1] ^= carry * 0x87
	return k, nil
}

// of returns what seals with the last 12 bytes of a nonce of sealedNonce bytes.
func (k *sealKey) of(nonce []byte) (cipher.AEAD, error) {
	var key [2 * aes.BlockSize]byte
	for i := range 2 {
		half := key[i*aes.BlockSize:][:aes.BlockSize]
		copy(half, []byte{0, byte(i + 1), 'X', 0})
		copy(half[4:], nonce[:12])
		for j := range half {
			half[j] ^= k.mask[j]
		}
		k.block.Encrypt(half, half)
	}
	block, err := aes.NewCipher(key[:])
	if err != nil {
		return nil, err
	}
	return cipher.NewGCM(block)
}

// seal appends a nonce and the sealed message to header, which must not have room for them.
func (k *sealKey) seal(header, message []byte) ([]byte, error) {
	sealed := make([]byte, len(header)+sealedNonce, len(header)+sealedNonce+len(message)+tagBytes)
	copy(sealed, header)
	nonce := sealed[len(header):]
	_, _ = rand.Read(nonce) // never fails
	aead, err := k.of(nonce)
	if err != nil {
		return nil, err
	}
	return aead.Seal(sealed, nonce[12:], message, header), nil
}

// open returns the message behind a header and a nonce.
func (k *sealKey) open(header, sealed []byte) ([]byte, error) {
	if len(sealed) < sealedNonce+tagBytes {
		return nil, errNotSealed
	}
	aead, err := k.of(sealed)
	if err != nil {
		return nil, err
	}
	return aead.Open(nil, sealed[12:sealedNonce], sealed[sealedNonce:], header)
}

// seal seals with the key that encrypts.
func (k *Keyring) seal(header, message []byte) ([]byte, error) {
	return (*k.seals.Load())[0].seal(header, message)
}

// open tries all keys.
func (k *Keyring) open(header, sealed []byte) ([]byte, error) {
	for _, key := range *k.seals.Load() {
		if message, err := key.open(header, sealed); err == nil {
			return message, nil
		}
	}
	return nil, errNotSealed
}

// SealPacket puts the second seal around a packet. It leaves the cluster's name in the clear, so that members of others can tell.
func (k *Keyring) SealPacket(packet []byte) ([]byte, error) {
	label := labelBytes(packet)
	header := append(packet[:label:label], SealedByte)
	return k.seal(header, packet[label:])
}

// OpenPacket returns what memberlist is to read. It leaves other packets as they are, and memberlist
// refuses those that no member sealed.
func (k *Keyring) OpenPacket(packet []byte) []byte {
	label := labelBytes(packet)
	if label >= len(packet) || packet[label] != SealedByte {
		return packet
	}
	message, err := k.open(packet[:label+1], packet[label+1:])
	if err != nil || len(message) <= encryptedBytes || message[0] != encryptVersion { // memberlist panics on some
		return packet
	}
	return append(packet[:label:label], message...)
}

// encrypt appends a message to dst as memberlist encrypts it in a packet.
func (k *Keyring) encrypt(dst, message []byte, label string) []byte {
	var nonce [nonceBytes]byte
	_, _ = rand.Read(nonce[:]) // never fails
	dst = append(append(slices.Grow(dst, encryptedBytes+len(message)), encryptVersion), nonce[:]...)
	return (*k.seals.Load())[0].first.Seal(dst, dst[len(dst)-nonceBytes:], message, []byte(label))
}

// decrypt returns what memberlist has encrypted in a packet behind its label; nil if no key fits.
func (k *Keyring) decrypt(message []byte, label string) []byte {
	if len(message) < encryptedBytes || message[0] != encryptVersion {
		return nil
	}
	for _, key := range *k.seals.Load() {
		if plain, err := key.first.Open(nil, message[1:][:nonceBytes], message[1+nonceBytes:], []byte(label)); err == nil {
			return plain
		}
	}
	return nil
}

// SealStream returns a stream that puts the second seal around what memberlist writes.
func (k *Keyring) SealStream(conn net.Conn) net.Conn { return &sealedConn{conn, k} }

type sealedConn struct {
	net.Conn
	keys *Keyring
}

// Write gets each message as a whole, and the label before it.
func (s *sealedConn) Write(b []byte) (int, error) {
	if len(b) == 0 || b[0] != encryptByte {
		return s.Conn.Write(b)
	}
	header := binary.BigEndian.AppendUint32([]byte{SealedByte}, uint32(sealedNonce+len(b)+tagBytes))
	sealed, err := s.keys.seal(header, b)
	if err != nil {
		return 0, err
	}
	if _, err := s.Conn.Write(sealed); err != nil {
		return 0, err
	}
	return len(b), nil
}

// openMessage returns the message that memberlist encrypted; b has it behind its header.
func (k *Keyring) openMessage(b []byte) ([]byte, error) {
	message, err := k.open(b[:streamHeader], b[streamHeader:])
	if err != nil {
		return nil, err
	}
	if len(message) <= streamHeader+encryptedBytes || message[0] != encryptByte || message[streamHeader] != encryptVersion ||
		int(binary.BigEndian.Uint32(message[1:])) != len(message)-streamHeader { // memberlist panics on some
		return nil, errNotSealed
	}
	return message, nil
}

// OpenStream returns a stream from another member without the second seal, as memberlist is to read it.
// A sender without a key gets no answer that a key has encrypted. k may be nil.
func (k *Keyring) OpenStream(conn net.Conn) net.Conn {
	if k == nil {
		return conn
	}
	return &unsealedConn{Conn: conn, keys: k}
}

type unsealedConn struct {
	net.Conn
	keys  *Keyring
	in    io.Reader // nil before the first Read
	label string    // the cluster's name, as the sender gave it
}

// Write passes on memberlist's answers to a probe and to a push/pull, which it has decrypted. Its only other
// answer is an encrypted error, which anyone could provoke until the key is worn out. Zeros take the place of
// that: the sender still learns that this member encrypts, and with another key.
func (u *unsealedConn) Write(b []byte) (int, error) {
	if plain := u.keys.decryptStream(b, u.label); len(plain) > 0 && (plain[0] == ackByte || plain[0] == pushPullByte) {
		return u.Conn.Write(b)
	}
	const length = encryptedBytes + 1
	refusal := [streamHeader + length]byte{encryptByte, 0, 0, 0, length, encryptVersion}
	if _, err := u.Conn.Write(refusal[:]); err != nil {
		return 0, err
	}
	return len(b), nil
}

// decryptStream returns what memberlist has encrypted in a stream; nil if no key fits.
func (k *Keyring) decryptStream(message []byte, label string) []byte {
	if len(message) < streamHeader {
		return nil
	}
	return k.decrypt(message[streamHeader:], string(message[:streamHeader])+label)
}

func (u *unsealedConn) Read(b []byte) (int, error) {
	if u.in == nil {
		r := record(u.Conn)
		label := r.skipLabel()
		u.label = string(r.read[min(2, label):])
		message, err := u.keys.readSealed(r)
		if err == nil {
			message = append(r.read[:label:label], message...)
		} else { // it has no second seal, or a wrong one: memberlist refuses that
			message = r.read
		}
		u.in = r.replay(message)
	}
	return u.in.Read(b)
}

// readSealed reads a message with the second seal, and returns what memberlist encrypted.
func (k *Keyring) readSealed(r *recorder) ([]byte, error) {
	before := len(r.read)
	if head, err := r.Peek(1); err != nil || head[0] != SealedByte {
		return nil, errNotSealed
	}
	head, err := r.Peek(streamHeader)
	if err != nil {
		return nil, err
	}
	n := int64(binary.BigEndian.Uint32(head[1:]))
	if n > maxPushPull+1<<10 { // the seals
		return nil, errNotSealed
	}
	if _, err := io.CopyN(io.Discard, r, streamHeader+n); err != nil {
		return nil, err
	}
	return k.openMessage(r.read[before:])
}

// streamCipher is memberlist's encryption of a message in a stream.
type streamCipher struct {
	aeads []cipher.AEAD // of the keys by which the message may be a push/pull; once it is open, its own first
	label string
}

// pushPullCipher returns the cipher of an encrypted message that looks like a push/pull; nil for other messages.
// It reads only the beginning of the message, and does not prove that it is genuine. By each key that
// is not that of the message, one in 256 looks so.
func (k *Keyring) pushPullCipher(message []byte, label string) *streamCipher {
	if len(message) < streamHeader+1+nonceBytes+1 || message[streamHeader] != encryptVersion || binary.BigEndian.Uint32(message[1:]) > maxPushPull {
		return nil
	}
	s := &streamCipher{label: label}
	for _, key := range k.ring.GetKeys() {
		block, err := aes.NewCipher(key)
		if err != nil {
			continue
		}
		first := binary.BigEndian.AppendUint32(bytes.Clone(message[streamHeader+1:][:nonceBytes]), 2) // GCM's first counter
		block.Encrypt(first, first)
		if first[0]^message[streamHeader+1+nonceBytes] != pushPullByte {
			continue
		}
		if aead, err := cipher.NewGCM(block); err == nil {
			s.aeads = append(s.aeads, aead)
		}
	}
	if len(s.aeads) == 0 {
		return nil
	}
	return s
}

// decrypt returns the message if it is a genuine push/pull.
func (s *streamCipher) decrypt(message []byte) ([]byte, error) {
	if len(message) < streamHeader+encryptedBytes+1 {
		return nil, errNotSealed
	}
	header := append(message[:streamHeader:streamHeader], s.label...)
	body := message[streamHeader+1:]
	for i, aead := range s.aeads {
		if plain, err := aead.Open(nil, body[:nonceBytes], body[nonceBytes:], header); err == nil {
			s.aeads = s.aeads[i:]
			return plain, nil
		}
	}
	return nil, errNotSealed
}

func (s *streamCipher) encrypt(message []byte) []byte {
	header := binary.BigEndian.AppendUint32([]byte{encryptByte}, uint32(encryptedBytes+len(message)))
	nonce := make([]byte, nonceBytes)
	_, _ = rand.Read(nonce) // never fails
	sealed := append(append(bytes.Clone(header), encryptVersion), nonce...)
	return s.aeads[0].Seal(sealed, nonce, message, append(header, s.label...))
}
