package wire

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/vmihailenco/msgpack/v5"
	"github.com/vmihailenco/msgpack/v5/msgpcode"
)

// A frame is one message between two members: an 11-byte header and a body.
//
//	0   magic 0xB6
//	1   version of the envelope
//	2   kind
//	3   length of the body, 4 bytes, big endian
//	7   CRC-32C of bytes 0 to 6 and the body, 4 bytes, big endian
//	11  body: one msgpack array; its first element is the sender's memberlist name
//
// Unknown kinds are skipped and counted. Unknown fields at the end of a body are skipped.
const (
	magic         = 0xB6
	version       = 1
	headerBytes   = 11
	MaxFrameBytes = 20 << 20 // memberlist refuses larger user messages
	maxNameBytes  = MaxNodeBytes + 1 + BootIDBytes
	maxFields     = 64 // of a message or a record, including unknown ones
)

// Kind says which message is in a frame.
type Kind uint8

const (
	KindBatch      Kind = iota + 1 // entries
	KindAck                        // batches that were merged
	KindState                      // shapes and digests of all maps
	KindSyncStart                  // bucket digests of one map: a sync session begins
	KindSyncWant                   // the buckets that differ
	KindSyncEnd                    // all that the sender sent is merged
	KindSyncRefuse                 // no session, and why
	KindGoodbye                    // the sender leaves in order
	KindSyncParts                  // sums of the parts of some buckets that differ
	KindSyncPrints                 // fingerprints of the entries of the parts that differ
	KindSyncLack                   // which of these entries are wanted
	KindSyncChunk                  // they are merged
	KindAsk                        // a question, or something to do
	KindAnswer                     // what came of it
	KindInvite                     // take over the ID of another cluster
	KindWays                       // which members the sender does not reach
	KindCard                       // what the seeds of the sender are
)

var (
	ErrMalformed   = errors.New("malformed frame")
	ErrUnknownKind = errors.New("unknown kind or version of frame")
)

// writer builds one frame.
type writer struct {
	buf bytes.Buffer
	enc *msgpack.Encoder
}

// newFrame begins a frame of the given kind, whose body has fields elements
// after the sender. sizeHint is the expected size of the whole in bytes.
func newFrame(k Kind, sender string, fields, sizeHint int) *writer {
	w := &writer{}
	w.begin(k, sender, fields, sizeHint)
	return w
}

// begin is newFrame in the memory of the last frame.
func (w *writer) begin(k Kind, sender string, fields, sizeHint int) {
	w.buf.Reset()
	w.buf.Grow(sizeHint)
	w.buf.Write([]byte{magic, version, byte(k), 0, 0, 0, 0, 0, 0, 0, 0})
	if w.enc == nil {
		w.enc = msgpack.NewEncoder(&w.buf)
	}
	w.array(fields + 1)
	w.text(sender)
}

// A bytes.Buffer never fails, so these have no errors to return.

func (w *writer) array(n int)   { _ = w.enc.EncodeArrayLen(n) }
func (w *writer) text(s string) { _ = w.enc.EncodeString(s) }
func (w *writer) uint(n uint64) { _ = w.enc.EncodeUint(n) }
func (w *writer) int(n int64)   { _ = w.enc.EncodeInt(n) }
func (w *writer) number(n int)  { w.uint(uint64(n)) }
func (w *writer) flag(set bool) { _ = w.enc.EncodeBool(set) }

func (w *writer) texts(list []string) {
	w.array(len(list))
	for _, s := range list {
		w.text(s)
	}
}

// blob writes b. The encoder would write a nil b as nil, not as empty bytes.
func (w *writer) blob(b []byte) {
	_ = w.enc.EncodeBytesLen(len(b))
	w.buf.Write(b)
}

// optional returns what an optional field adds to the number of fields.
func optional(present bool) int {
	if present {
		return 1
	}
	return 0
}

// finish seals the frame and returns its bytes.
func (w *writer) finish() []byte {
	b := w.buf.Bytes()
	binary.BigEndian.PutUint32(b[3:], uint32(len(b)-headerBytes))
	binary.BigEndian.PutUint32(b[7:], frameSum(b))
	return b
}

func frameSum(b []byte) uint32 {
	table := crc32.MakeTable(crc32.Castagnoli)
	return crc32.Update(crc32.Checksum(b[:7], table), table, b[headerBytes:])
}

// Frame is a frame whose header and checksum are right. It refers to the bytes from which
// it was opened.
type Frame struct {
	Kind   Kind
	Sender string // memberlist's name for it; nothing proves it
	Bytes  int    // of the whole
	// Answers is the nonce of the query that an Answer or a State answers, and otherwise 0.
	Answers uint64
	Packet  bool // it arrived by UDP; the receiver sets this field
	body    []byte
}

// Open checks the header and the checksum of a frame. The error is ErrUnknownKind or wraps
// ErrMalformed. With ErrUnknownKind, the Frame has its Kind.
func Open(b []byte) (Frame, error) { return new(Decoder).Open(b) }

// Open is like the function Open, but uses the memory of d.
func (d *Decoder) Open(b []byte) (Frame, error) {
	if len(b) < headerBytes || b[0] != magic {
		return Frame{}, fmt.Errorf("%w: no header", ErrMalformed)
	}
	if n := binary.BigEndian.Uint32(b[3:]); uint64(n) != uint64(len(b)-headerBytes) {
		return Frame{}, fmt.Errorf("%w: body of %d bytes announced, %d present", ErrMalformed, n, len(b)-headerBytes)
	}
	if binary.BigEndian.Uint32(b[7:]) != frameSum(b) {
		return Frame{}, fmt.Errorf("%w: checksum differs", ErrMalformed)
	}
	f := Frame{Kind: Kind(b[2]), Bytes: len(b), body: b[headerBytes:]}
	if b[1] != version || f.Kind < KindBatch || f.Kind > KindCard {
		return f, ErrUnknownKind
	}
	r := &d.reader
	f.Sender = string(r.begin(f))
	if f.Kind == KindAnswer || f.Kind == KindState {
		f.Answers = r.uint()
	}
	if f.Kind == KindState && r.flag() { // State.Reply makes the frame a query.
		f.Answers = 0
	}
	return f, r.err
}

// Decode returns the message in a frame: a *Batch, a State, an Ack and so on. It refers to
// the bytes of the frame. A *Batch is valid until the decoder decodes the next one. Decode allocates at
// most a small multiple of the frame's length. The error wraps ErrMalformed.
func (d *Decoder) Decode(f Frame) (message any, err error) {
	r := &d.reader
	r.begin(f)
	switch f.Kind {
	case KindBatch:
		message = d.decodeBatch(r)
	case KindAck:
		message = decodeAck(r)
	case KindState:
		message = decodeState(r)
	case KindSyncStart:
		message = decodeSyncStart(r)
	case KindSyncWant:
		message = decodeSyncWant(r)
	case KindSyncEnd:
		message = SyncEnd{Session(r.uint())}
	case KindSyncRefuse:
		message = SyncRefuse{Session(r.uint()), r.text(maxReasonBytes)}
	case KindGoodbye:
		message = Goodbye{}
	case KindSyncParts:
		message = decodeSyncParts(r)
	case KindSyncPrints:
		message = decodeSyncPrints(r)
	case KindSyncLack:
		message = decodeSyncLack(r)
	case KindSyncChunk:
		message = SyncChunk{Session(r.uint()), r.number(maxChunks)}
	case KindAsk:
		message = Ask{r.uint(), AskKind(r.number(255)), r.blob(MaxFrameBytes)}
	case KindInvite:
		message = decodeInvite(r)
	case KindWays:
		message = decodeWays(r)
	case KindCard:
		message = decodeCard(r)
	case KindAnswer:
		message = Answer{r.uint(), AnswerStatus(r.number(255)), Readable(r.text(maxReasonBytes)), r.blob(MaxFrameBytes)}
	}
	if err := r.end(); err != nil {
		return nil, err
	}
	return message, nil
}

// reader reads the elements of a body. It keeps the first fault in err. A length that is
// greater than the rest of the input is a fault, so that no announced length costs memory.
type reader struct {
	data  []byte
	src   bytes.Reader
	dec   *msgpack.Decoder
	left  int
	marks int // of reports, so far
	err   error
}

func newReader(data []byte) *reader {
	r := new(reader)
	r.reset(data)
	return r
}

// reset makes data the input.
func (r *reader) reset(data []byte) {
	*r = reader{data: data, dec: r.dec, left: 1}
	r.src.Reset(data)
	if r.dec == nil {
		r.dec = msgpack.NewDecoder(&r.src)
	}
}

// begin makes the fields of a frame the input, and returns the sender before them.
func (r *reader) begin(f Frame) (sender []byte) {
	r.reset(f.body)
	r.left = r.array(maxFields)
	return r.blob(maxNameBytes)
}

func (r *reader) fail(format string, args ...any) {
	if r.err == nil {
		r.err = fmt.Errorf("%w: %s", ErrMalformed, fmt.Sprintf(format, args...))
	}
}

// step counts one element. It returns false after a fault.
func (r *reader) step() bool {
	if r.err == nil && r.left <= 0 {
		r.fail("too few fields")
	}
	r.left--
	return r.err == nil
}

// array returns the announced number of elements, 0 to limit. Each takes at least a byte of
// input. The caller counts the elements.
func (r *reader) array(limit int) int {
	if !r.step() {
		return 0
	}
	n, err := r.dec.DecodeArrayLen()
	if err != nil || n < 0 || n > limit || n > r.src.Len() {
		r.fail("array of %d elements", n)
		return 0
	}
	return n
}

// list reads an array and calls each for every element of it.
func (r *reader) list(limit int, each func()) { r.elements(r.array(limit), each) }

// elements calls each for the n elements of an array whose length was just read.
func (r *reader) elements(n int, each func()) {
	outer := r.left
	for range n {
		if r.err != nil {
			return
		}
		r.left = 1
		each()
	}
	r.left = outer
}

// record reads an array of at least n fields by fn, and skips the fields that fn leaves.
func (r *reader) record(n int, fn func()) {
	got := r.array(maxFields)
	if got < n {
		r.fail("record of %d fields, want %d", got, n)
		return
	}
	outer := r.left
	r.left = got
	fn()
	r.skipRest()
	r.left = outer
}

// more reports whether the message or record has another field. Call it before reading an optional field.
func (r *reader) more() bool { return r.err == nil && r.left > 0 }

// atFlag reports whether the next element is a flag.
func (r *reader) atFlag() bool {
	code, err := r.dec.PeekCode()
	return err == nil && (code == msgpcode.True || code == msgpcode.False)
}

// skipRest skips the remaining fields, which can have any type that a writer writes. msgpack's Skip is unfit for
// foreign bytes, because it recurses into arrays and copies strings.
func (r *reader) skipRest() {
	for r.more() {
		switch code, _ := r.dec.PeekCode(); { // r.int reports the end of the input
		case msgpcode.IsFixedArray(code), code == msgpcode.Array16, code == msgpcode.Array32:
			elements := r.array(r.src.Len() - r.left) // each remaining field needs a byte, too
			r.left += elements
		case msgpcode.IsString(code), msgpcode.IsBin(code):
			r.blob(MaxFrameBytes)
		case r.atFlag():
			r.flag()
		default:
			r.int()
		}
	}
}

// blob returns a part of the input of at most limit bytes.
func (r *reader) blob(limit int) []byte {
	if !r.step() {
		return nil
	}
	n, err := r.dec.DecodeBytesLen()
	if err != nil || n < 0 || n > limit || n > r.src.Len() {
		r.fail("string of %d bytes", n)
		return nil
	}
	at := len(r.data) - r.src.Len()
	if _, err := r.src.Seek(int64(n), 1); err != nil {
		r.fail("string: %v", err)
		return nil
	}
	return r.data[at : at+n : at+n]
}

func (r *reader) text(limit int) string { return string(r.blob(limit)) }

func (r *reader) uint() uint64 {
	if !r.step() {
		return 0
	}
	n, err := r.dec.DecodeUint64()
	if err != nil {
		r.fail("number: %v", err)
	}
	return n
}

func (r *reader) int() int64 {
	if !r.step() {
		return 0
	}
	n, err := r.dec.DecodeInt64()
	if err != nil {
		r.fail("number: %v", err)
	}
	return n
}

// number returns a non-negative number up to limit.
func (r *reader) number(limit int) int {
	n := r.uint()
	if n > uint64(limit) {
		r.fail("number %d is over %d", n, limit)
		return 0
	}
	return int(n)
}

func (r *reader) flag() bool {
	if !r.step() {
		return false
	}
	set, err := r.dec.DecodeBool()
	if err != nil {
		r.fail("flag: %v", err)
	}
	return set
}

// end skips unknown fields. It returns the first fault, or one if bytes follow the last field.
func (r *reader) end() error {
	r.skipRest()
	if r.err == nil && r.src.Len() != 0 {
		r.fail("%d bytes too many", r.src.Len())
	}
	return r.err
}
