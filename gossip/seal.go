package gossip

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

	"github.com/mapgossip/mapgossip/gossip/transport"
	"github.com/mapgossip/mapgossip/gossip/wire"
)

// All members encrypt with one key, and memberlist takes a random nonce of 96 bits for each message.
// So a key is good for 2^32 messages. Ten busy members send as many in a day or two.
//
// Between members of this version, a second seal hides what memberlist has encrypted. Its nonces have
// 192 bits, which are enough for 2^80 messages: XAES-256-GCM, c2sp.org/XAES-256-GCM. Only memberlist's
// seal is around what earlier versions get, around answers to a push/pull, and around the first
// messages to a seed, whose version is not known.

const (
	// What memberlist v0.7.0 encrypts begins so (label.go, security.go).
	labelByte   = 244   // a length byte and the cluster's name follow
	encryptByte = 10    // of a stream: 4 bytes of length follow, then version, nonce and what is sealed
	sealHeader  = 1 + 4 // where the version is
	sealNonce   = 12
	sealTag     = 16

	sealedNonce = 24
	// sealedBytes is how much longer a second seal makes a packet.
	sealedBytes = 1 + sealedNonce + sealTag
	// A stream has the length of the message behind transport.SealedByte.
	sealedStreamHeader = 1 + 4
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
	sealed := make([]byte, len(header)+sealedNonce, len(header)+sealedNonce+len(message)+sealTag)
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
	if len(sealed) < sealedNonce+sealTag {
		return nil, errNotSealed
	}
	aead, err := k.of(sealed)
	if err != nil {
		return nil, err
	}
	return aead.Open(nil, sealed[12:sealedNonce], sealed[sealedNonce:], header)
}

// deriveLocked makes the seals that belong to the keys. The caller holds k.mu, or alone knows k.
func (k *keyring) deriveLocked() error {
	var seals []*sealKey
	for _, key := range k.ring.GetKeys() {
		s, err := newSealKey(key)
		if err != nil {
			return err
		}
		seals = append(seals, s)
	}
	k.seals.Store(&seals)
	return nil
}

// seal seals with the key that encrypts.
func (k *keyring) seal(header, message []byte) ([]byte, error) {
	return (*k.seals.Load())[0].seal(header, message)
}

// open tries all keys.
func (k *keyring) open(header, sealed []byte) ([]byte, error) {
	for _, key := range *k.seals.Load() {
		if message, err := key.open(header, sealed); err == nil {
			return message, nil
		}
	}
	return nil, errNotSealed
}

// sealPacket leaves the cluster's name in the clear, so that members of others can tell.
func (k *keyring) sealPacket(packet []byte) ([]byte, error) {
	label := labelBytes(packet)
	header := append(packet[:label:label], transport.SealedByte)
	return k.seal(header, packet[label:])
}

// openPacket returns what memberlist is to read. It leaves other packets as they are, and memberlist
// refuses those that no member sealed.
func (k *keyring) openPacket(packet []byte) []byte {
	label := labelBytes(packet)
	if label >= len(packet) || packet[label] != transport.SealedByte {
		return packet
	}
	message, err := k.open(packet[:label+1], packet[label+1:])
	if err != nil || len(message) <= 1+sealNonce+sealTag || message[0] != 1 { // memberlist panics on some
		return packet
	}
	return append(packet[:label:label], message...)
}

// encrypt appends a message to dst as memberlist encrypts it in a packet.
func (k *keyring) encrypt(dst, message []byte, label string) []byte {
	var nonce [sealNonce]byte
	_, _ = rand.Read(nonce[:]) // never fails
	dst = append(append(slices.Grow(dst, 1+sealNonce+len(message)+sealTag), 1), nonce[:]...)
	return (*k.seals.Load())[0].first.Seal(dst, dst[len(dst)-sealNonce:], message, []byte(label))
}

// decrypt returns what memberlist has encrypted in a packet behind its label; nil if no key fits.
func (k *keyring) decrypt(message []byte, label string) []byte {
	if len(message) < 1+sealNonce+sealTag || message[0] != 1 {
		return nil
	}
	for _, key := range *k.seals.Load() {
		if plain, err := key.first.Open(nil, message[1:][:sealNonce], message[1+sealNonce:], []byte(label)); err == nil {
			return plain
		}
	}
	return nil
}

// labelBytes returns how long the label is that a packet begins with.
func labelBytes(packet []byte) int {
	if len(packet) < 2 || packet[0] != labelByte {
		return 0
	}
	return min(len(packet), 2+int(packet[1]))
}

// sealedConn is a stream to a member of this version.
type sealedConn struct {
	net.Conn
	keys *keyring
}

// Write gets each message as a whole, and the label before it.
func (s *sealedConn) Write(b []byte) (int, error) {
	if len(b) == 0 || b[0] != encryptByte {
		return s.Conn.Write(b)
	}
	header := binary.BigEndian.AppendUint32([]byte{transport.SealedByte}, uint32(sealedNonce+len(b)+sealTag))
	sealed, err := s.keys.seal(header, b)
	if err != nil {
		return 0, err
	}
	if _, err := s.Conn.Write(sealed); err != nil {
		return 0, err
	}
	return len(b), nil
}

// openStream returns the message that memberlist encrypted; b has it behind its header.
func (k *keyring) openStream(b []byte) ([]byte, error) {
	message, err := k.open(b[:sealedStreamHeader], b[sealedStreamHeader:])
	if err != nil {
		return nil, err
	}
	if len(message) <= sealHeader+1+sealNonce+sealTag || message[0] != encryptByte || message[sealHeader] != 1 ||
		int(binary.BigEndian.Uint32(message[1:])) != len(message)-sealHeader { // memberlist panics on some
		return nil, errNotSealed
	}
	return message, nil
}

// unsealing returns a stream from another member without the second seal, as memberlist is to read it.
func (k *keyring) unsealing(conn net.Conn) net.Conn {
	if k == nil {
		return conn
	}
	return &unsealedConn{Conn: conn, keys: k}
}

type unsealedConn struct {
	net.Conn
	keys *keyring
	in   io.Reader // nil before the first Read
}

func (u *unsealedConn) Read(b []byte) (int, error) {
	if u.in == nil {
		r := record(u.Conn)
		label := r.skipLabel()
		message, err := u.keys.readSealed(r)
		if err == nil {
			message = append(r.read[:label:label], message...)
		} else { // it has no second seal, or a wrong one: memberlist refuses that
			message = r.read
		}
		u.in = io.MultiReader(bytes.NewReader(message), r.Reader)
	}
	return u.in.Read(b)
}

// readSealed reads a message with the second seal, and returns what memberlist encrypted.
func (k *keyring) readSealed(r *recorder) ([]byte, error) {
	before := len(r.read)
	if head, err := r.Peek(1); err != nil || head[0] != transport.SealedByte {
		return nil, errNotSealed
	}
	head, err := r.Peek(sealedStreamHeader)
	if err != nil {
		return nil, err
	}
	n := int64(binary.BigEndian.Uint32(head[1:]))
	if n > maxPushPull+1<<10 { // the seals
		return nil, errNotSealed
	}
	if _, err := io.CopyN(io.Discard, r, sealedStreamHeader+n); err != nil {
		return nil, err
	}
	return k.openStream(r.read[before:])
}

// seal is memberlist's encryption of a message in a stream.
type seal struct {
	aeads []cipher.AEAD // of the keys by which the message may be a pushPull; once it is open, its own first
	label string
}

// sealOf returns the seal of an encrypted message that looks like a pushPull; nil for other messages.
// It reads only the beginning of the message, and does not prove that it is genuine. By each key that
// is not that of the message, one in 256 looks so.
func (k *keyring) sealOf(message []byte, label string) *seal {
	if len(message) < sealHeader+1+sealNonce+1 || message[sealHeader] != 1 || binary.BigEndian.Uint32(message[1:]) > maxPushPull {
		return nil
	}
	s := &seal{label: label}
	for _, key := range k.ring.GetKeys() {
		block, err := aes.NewCipher(key)
		if err != nil {
			continue
		}
		first := binary.BigEndian.AppendUint32(bytes.Clone(message[sealHeader+1:][:sealNonce]), 2) // GCM's first counter
		block.Encrypt(first, first)
		if first[0]^message[sealHeader+1+sealNonce] != pushPullByte {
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

// open returns the message if it is a genuine pushPull.
func (s *seal) open(message []byte) ([]byte, error) {
	if len(message) < sealHeader+1+sealNonce+1+sealTag {
		return nil, wire.ErrMalformed
	}
	header := append(message[:sealHeader:sealHeader], s.label...)
	body := message[sealHeader+1:]
	for i, aead := range s.aeads {
		if plain, err := aead.Open(nil, body[:sealNonce], body[sealNonce:], header); err == nil {
			s.aeads = s.aeads[i:]
			return plain, nil
		}
	}
	return nil, wire.ErrMalformed
}

func (s *seal) close(message []byte) []byte {
	header := binary.BigEndian.AppendUint32([]byte{encryptByte}, uint32(1+sealNonce+len(message)+sealTag))
	nonce := make([]byte, sealNonce)
	_, _ = rand.Read(nonce) // never fails
	sealed := append(append(bytes.Clone(header), 1), nonce...)
	return s.aeads[0].Seal(sealed, nonce, message, append(header, s.label...))
}
