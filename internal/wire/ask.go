package wire

import (
	"fmt"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/vmihailenco/msgpack/v5"
)

// Longer reasons are cut to maxReasonBytes.
const maxReasonBytes = 512

// AskTimeout is how long a member waits for an Answer. It is part of the protocol, because tickets expire with it.
const AskTimeout = 3 * time.Second

// ErrNoAnswer means that AskTimeout has passed without an Answer.
var ErrNoAnswer = fmt.Errorf("no answer within %g s", AskTimeout.Seconds())

// AskKind says what one member asks of another. The fields of an ask and of its answer keep
// their meaning: a new meaning gets a new kind, which older versions answer with AnswerUnknown.
type AskKind uint8

const (
	AskCopy       AskKind = iota + 1 // its copy of a key
	AskView                          // its view of its maps and of the other members
	AskKeys                          // the fingerprints of its keys
	AskInstallKey                    // decrypt with this key, too
	AskUseKey                        // encrypt with this key
	AskRemoveKey                     // remove this key
	AskBuckets                       // bucket digests of a map
	AskBucket                        // some entries of one bucket
	AskRemove                        // count a member that is gone as one that left
	_                                // reserved
	AskRoster                        // what its maps hold, its part in them, and who is gone
	AskPast                          // the members that it has forgotten
	AskHandover                      // take a step of a handover
	AskTicket                        // the nonce for one command
	AskSurvey                        // what its kernel maps hold, for a rehearsal
	AskSummaries                     // the summaries that it has received, in a large cluster
)

// IsCommand reports whether an ask of this kind changes something. Its nonce is the
// answer to an AskTicket.
func (k AskKind) IsCommand() bool {
	switch k {
	case AskInstallKey, AskUseKey, AskRemoveKey, AskRemove, AskHandover:
		return true
	}
	return false
}

// EncodeTicket returns the body of the answer to an AskTicket.
func EncodeTicket(nonce uint64) []byte {
	w := newBody(1, 16)
	w.uint(nonce)
	return w.body()
}

// DecodeTicket is the reverse of EncodeTicket.
func DecodeTicket(body []byte) (uint64, error) {
	return readBody(body, 1, func(r *reader, nonce *uint64) { *nonce = r.uint() })
}

// AnswerStatus says whether an ask succeeded.
type AnswerStatus uint8

const (
	AnswerDone    AnswerStatus = iota // the body is the answer
	AnswerUnknown                     // this version does not know the kind
	AnswerBusy                        // too many asks of the same member are under way
	AnswerFailed                      // see Reason
)

// Ask is answered by an Answer with the same nonce. Decode accepts any kind, so that unknown
// ones can be answered too.
type Ask struct {
	Nonce uint64
	Kind  AskKind
	Body  []byte // by Kind
}

// Encode returns the frame.
func (a Ask) Encode(sender string) []byte {
	w := newFrame(KindAsk, sender, 3, len(a.Body)+512)
	w.uint(a.Nonce)
	w.number(int(a.Kind))
	w.blob(a.Body)
	return w.finish()
}

// Answer answers an Ask.
type Answer struct {
	Nonce  uint64
	Status AnswerStatus
	Reason string // of AnswerFailed
	Body   []byte // of AnswerDone, by the kind of the ask
}

// Encode returns the frame.
func (a Answer) Encode(sender string) []byte {
	w := newFrame(KindAnswer, sender, 4, len(a.Body)+2*maxReasonBytes)
	w.uint(a.Nonce)
	w.number(int(a.Status))
	w.text(a.Reason[:min(len(a.Reason), maxReasonBytes)])
	w.blob(a.Body)
	return w.finish()
}

// Readable makes text of another member safe to show: it replaces control characters.
func Readable(s string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return '?'
	}, s)
}

// Printable reports whether s is valid text without control characters.
func Printable(s string) bool {
	return utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) })
}

// name reads text that must be printable and not empty.
func (r *reader) name(limit int) string {
	s := r.text(limit)
	if s == "" || !Printable(s) {
		r.fail("name %q", s)
	}
	return s
}

// newBody begins the body of an ask or an answer, with so many fields.
func newBody(fields, sizeHint int) *writer {
	w := &writer{}
	w.buf.Grow(sizeHint)
	w.enc = msgpack.NewEncoder(&w.buf)
	w.array(fields)
	return w
}

func (w *writer) body() []byte { return w.buf.Bytes() }

// openBody reads a body of so many fields by fn.
func openBody(body []byte, fields int, fn func(*reader)) error {
	r := newReader(body)
	r.record(fields, func() { fn(r) })
	return r.end()
}

// readBody is openBody for a body that is one value. With an error it returns the zero value.
func readBody[T any](body []byte, fields int, fn func(*reader, *T)) (T, error) {
	var value, zero T
	if err := openBody(body, fields, func(r *reader) { fn(r, &value) }); err != nil {
		return zero, err
	}
	return value, nil
}
