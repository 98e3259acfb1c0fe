package layout

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"strings"
	"unicode"

	"github.com/mapgossip/mapgossip/internal/text/phrase"
)

// Parse reads field=value,field=value. A field of a field is a.b=1; an array is
// hex or [1,2]. For a type that is no struct, the input is a single value.
// Missing fields are zero.
//
// Parse also accepts everything that Format writes, with braces and colons.
// Numbers are decimal, or hexadecimal after 0x. Addresses have their usual
// form, enums are names or numbers, and text is in quotes. For an unknown
// layout, the input is hex of any length.
//
// The error for an unknown field or a value out of range lists the fields that
// exist.
func (l Layout) Parse(input string) ([]byte, error) {
	b, _, err := l.ParsePattern(input)
	return b, err
}

// ParsePattern is Parse that also returns which bits the input gives: all, unless
// it leaves out a field that is no padding, or has a prefix such as
// saddr=10.0.0.0/8. Bits that are not in the mask are zero in b.
func (l Layout) ParsePattern(input string) (b, mask []byte, err error) {
	return l.parse(&parser{left: input})
}

// ParseExcept is ParsePattern that leaves some integers to its caller: those for which the input has
// a word that except accepts. It returns these words, and does not write their bytes.
func ParseExcept(l Layout, input string, except func(word string) bool) (b, mask []byte, words []Replacement, err error) {
	p := &parser{left: input, except: except}
	b, mask, err = l.parse(p)
	return b, mask, p.excepted, err
}

// reparse parses an input of ParseJSONExcept or ParseExcept again, to learn which members it names.
func (l *Layout) reparse(input string, except func(word string) bool) (p *parser, mask []byte, err error) {
	if json.Valid([]byte(input)) {
		p = &parser{left: input, except: except, json: true}
		if _, mask, err = l.parse(p); err == nil {
			return p, mask, nil
		}
	}
	p = &parser{left: input, except: except}
	_, mask, err = l.parse(p)
	return p, mask, err
}

// Given marks the bits of the members that an input of ParseJSONExcept or ParseExcept names. A
// malformed input names none.
func Given(l Layout, input string, except func(word string) bool) []byte {
	p, mask, err := l.reparse(input, except)
	if err != nil {
		return make([]byte, l.Bytes)
	}
	for _, word := range p.excepted {
		fill(mask[word.At:][:word.Bytes])
	}
	return mask
}

func (l *Layout) parse(p *parser) (b, mask []byte, err error) {
	input := p.left
	s := newSpan(l.Bytes)
	switch {
	case !l.Known():
		s.bytes, err = parseHex(p.rest(), -1)
		s.given = bytes.Repeat([]byte{0xff}, len(s.bytes))
	case l.isAggregate() && l.notation("") == plain && !p.json:
		err = p.fields(l, s)
	default:
		err = p.value(l, "", s)
	}
	if err == nil && p.peek() != 0 {
		err = fmt.Errorf("unexpected %s", cut(p.left))
	}
	if err == nil {
		open := make([]byte, len(s.bytes))
		l.markNamed(open)
		for i := range open {
			open[i] &^= s.given[i]
		}
		if isZero(open) { // what is left out is padding, and zero
			fill(s.given)
		}
		return s.bytes, s.given, nil
	}
	if names := FieldNames(l); len(names) > 0 && !errors.Is(err, errNoField) {
		err = fmt.Errorf("%w; its fields are %s", err, strings.Join(names, ", "))
	}
	kind := l.Type
	if kind == "" {
		kind = l.Kind
	}
	if kind == "" {
		kind = "bytes"
	}
	return nil, nil, fmt.Errorf("read %s as %s: %w", cut(input), kind, err)
}

// markNamed sets the bits of all fields but padding and the kernel's own.
func (l *Layout) markNamed(mask []byte) {
	switch {
	case l.Kind == Kernel:
	case l.Kind == Array && l.Element.hasFields():
		for i := range l.Count {
			l.Element.markNamed(mask[i*l.Element.Bytes:][:l.Element.Bytes])
		}
	case l.isAggregate() && l.notation("") == plain:
		for _, m := range l.appendMembers(make([]member, 0, fewMembers), 0, false) {
			switch {
			case isPadding(m.name) || !m.within(mask):
			case m.bits > 0:
				storeBits(mask, m.offset, m.bits, ^uint64(0))
			default:
				m.layout.markNamed(m.bytes(mask))
			}
		}
	default:
		fill(mask)
	}
}

// hasFields reports whether the type, or that of its elements, is a struct or union.
func (l *Layout) hasFields() bool {
	return l.isAggregate() || l.Kind == Kernel || l.Kind == Array && l.Element.hasFields()
}

func fill(mask []byte) {
	for i := range mask {
		mask[i] = 0xff
	}
}

// FieldNames returns the names of the fields that Parse accepts, without nested
// ones.
func FieldNames(l *Layout) []string {
	var names []string
	for _, m := range l.appendMembers(nil, 0, false) {
		names = append(names, m.name)
	}
	return names
}

// cut quotes the start of a text for an error message.
func cut(text string) string {
	const most = 64
	if len(text) > most {
		return fmt.Sprintf("%q…", text[:most])
	}
	return fmt.Sprintf("%q", text)
}

// span is the destination of a value: its bytes, a mask of the bits that were
// already written, and one of those that the input gives, also as a zero that it
// leaves out at the end of an array.
type span struct {
	bytes, written, given []byte
	at                    int // at is the offset in the whole key or value.
}

func newSpan(size int) span {
	all := make([]byte, 3*size)
	return span{bytes: all[:size:size], written: all[size : 2*size : 2*size], given: all[2*size:]}
}

var errContradiction = errors.New("it has another value already")

func (s span) of(m member) span {
	return span{m.bytes(s.bytes), m.bytes(s.written), m.bytes(s.given), s.at + m.offset/8}
}

// contradicts reports whether b differs from the bits that were already
// written.
func (s span) contradicts(b []byte) bool {
	for i, mask := range s.written {
		if (s.bytes[i]^b[i])&mask != 0 {
			return true
		}
	}
	return false
}

// put writes b, which is as long as s.
func (s span) put(b []byte) error {
	if s.contradicts(b) {
		return errContradiction
	}
	copy(s.bytes, b)
	fill(s.written)
	fill(s.given)
	return nil
}

// putPrefix writes an address of which only the first bits count.
func (s span) putPrefix(prefix netip.Prefix) error {
	b := prefix.Masked().Addr().AsSlice()
	mask := make([]byte, len(b))
	for i := range prefix.Bits() {
		mask[i/8] |= 0x80 >> (i % 8)
	}
	for i := range b {
		if (s.bytes[i]^b[i])&s.written[i]&mask[i] != 0 {
			return errContradiction
		}
		s.bytes[i] = s.bytes[i]&^mask[i] | b[i]
		s.written[i] |= mask[i]
		s.given[i] |= mask[i]
	}
	return nil
}

// blanks separate words.
const blanks = " \t\r\n"

func isBlank(c byte) bool { return c <= ' ' && strings.IndexByte(blanks, c) >= 0 }

// parser consumes left from the front.
type parser struct {
	left   string
	json   bool  // json selects the syntax of ParseJSON.
	unsafe error // unsafe is the first JSON token that the text form allows and ParseJSON refuses.

	quotedTerms int // quotedTerms counts against maxQuotedTerms.

	except   func(word string) bool // except is the argument of ParseExcept, or nil.
	excepted []Replacement
	ports    []string // ports is the result of TypedPorts.
}

// peek skips blanks and returns the next byte, or 0 at the end.
func (p *parser) peek() byte {
	for p.left != "" && isBlank(p.left[0]) {
		p.left = p.left[1:]
	}
	if p.left == "" {
		return 0
	}
	return p.left[0]
}

// eat consumes the next byte if it is c.
func (p *parser) eat(c byte) bool {
	if p.peek() != c {
		return false
	}
	p.left = p.left[1:]
	return true
}

// rest consumes everything that is left.
func (p *parser) rest() string {
	rest := p.left
	p.left = ""
	return strings.TrimSpace(rest)
}

// fields parses fields into s, in braces or up to the end.
func (p *parser) fields(l *Layout, s span) error {
	closing := byte(0)
	if p.eat('{') {
		closing = '}'
	}
	for first := true; ; first = false {
		switch next := p.peek(); {
		case closing != 0 && p.eat(closing), next == 0 && closing == 0:
			return nil
		case next == 0:
			return errors.New("} is missing")
		case !first && !p.eat(',') && !p.beginsField(0):
			return fmt.Errorf("unexpected %s, want a comma", cut(p.left))
		}
		if err := p.field(l, s); err != nil {
			return err
		}
	}
}

// beginsField reports whether a name= begins at p.left[i], after a blank or at the start.
func (p *parser) beginsField(i int) bool {
	beginsWord := !isBlank(p.left[i]) && (i == 0 || isBlank(p.left[i-1]))
	if !beginsWord || isDigit(rune(p.left[i])) {
		return false
	}
	afterName := strings.TrimLeftFunc(p.left[i:], func(r rune) bool {
		return r == '_' || r == '.' || unicode.IsLetter(r) || unicode.IsDigit(r)
	})
	return len(afterName) < len(p.left)-i && strings.HasPrefix(strings.TrimLeft(afterName, blanks), "=")
}

// endsName has the bytes that no name of a field contains.
const endsName = `=:,{}[]"`

// maxQuotedTerms limits the terms like "a=1" in one input, because each one copies the rest of it.
const maxQuotedTerms = 1024

// unquoteName consumes a name in quotes, and returns it. Quotes around whole terms, as a
// spreadsheet adds them, are only removed.
func (p *parser) unquoteName() (string, error) {
	if p.peek() != '"' {
		return "", nil
	}
	quoted, err := strconv.QuotedPrefix(p.left)
	if err != nil {
		return "", nil // The caller refuses the quote.
	}
	name := strings.Trim(quoted, `"`)
	p.left = p.left[len(quoted):]
	if !strings.ContainsAny(name, endsName) {
		return name, nil
	}
	p.quotedTerms++
	if p.quotedTerms > maxQuotedTerms {
		return "", fmt.Errorf("more than %d terms are in quotes: leave the quotes out", maxQuotedTerms)
	}
	p.left = name + p.left
	return "", nil
}

// field parses name=value, name: value, or "name": value as in JSON.
func (p *parser) field(l *Layout, s span) error {
	if p.json {
		return p.jsonField(l, s)
	}
	name, err := p.unquoteName()
	if err != nil {
		return err
	}
	end := strings.IndexAny(p.left, endsName)
	if end < 0 || (p.left[end] != '=' && p.left[end] != ':') {
		return fmt.Errorf("%s is no field=value", cut(name+p.left))
	}
	path := strings.TrimSpace(name + p.left[:end])
	p.left = p.left[end+1:]
	if err := p.member(l, s, path); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

var errNoField = errors.New("there is no such field")

// member parses the value of the field that path names.
func (p *parser) member(l *Layout, s span, path string) error {
	if path == padding {
		return p.padding(l, s)
	}
	name := l.firstName(path)
	below, nested := strings.CutPrefix(path[len(name):], ".")
	if !nested {
		name = path
	}
	m, found := l.member(name)
	switch {
	case !found || !m.within(s.bytes):
		return fmt.Errorf("%w (there are %s)", errNoField, strings.Join(FieldNames(l), ", "))
	case nested && !m.layout.isAggregate():
		return fmt.Errorf("%s has no fields", name)
	case nested:
		return p.member(m.layout, s.of(m), below)
	case m.bits > 0:
		return p.bitField(m, s)
	}
	return p.value(m.layout, m.name, s.of(m))
}

// padding parses the bits that belong to no field.
func (p *parser) padding(l *Layout, s span) error {
	b, err := parseHex(p.token(), l.Bytes)
	if err != nil {
		return err
	}
	left := append([]byte(nil), b...)
	for _, m := range l.appendMembers(nil, 0, true) {
		if m.within(left) {
			m.clear(left)
		}
	}
	inFields := string(left) != string(b)
	// Releases up to 0.7.0 knew no global variables, so they printed and took a whole data section
	// as padding. Format prints no padding of zeros.
	if l.isSection() && (inFields || isZero(b)) {
		return s.put(b)
	}
	if inFields {
		return errors.New("these are bits of fields")
	}
	for i := range b {
		s.bytes[i] |= b[i]
		s.given[i] |= b[i]
	}
	return nil
}

// bitField parses the value of a bit field.
func (p *parser) bitField(m member, s span) error {
	n, err := m.layout.parseNumber(p.token(), m.bits)
	if err != nil {
		return err
	}
	b := append([]byte(nil), s.bytes...)
	storeBits(b, m.offset, m.bits, n)
	if s.contradicts(b) {
		return errContradiction
	}
	copy(s.bytes, b)
	storeBits(s.written, m.offset, m.bits, ^uint64(0))
	storeBits(s.given, m.offset, m.bits, ^uint64(0))
	return nil
}

// value parses the value of a field with that name.
func (p *parser) value(l *Layout, name string, s span) error {
	next := p.peek()
	if p.json && next != '{' && next != '[' {
		if done, err := p.jsonLeaf(l, name, s); done {
			return err
		}
	}
	if next == '[' && l.Bytes == 16 { // [fd00::1]
		inside, after, closed := strings.Cut(p.left[1:], "]")
		if address, err := netip.ParseAddr(inside); closed && err == nil && address.Is6() && address.Zone() == "" {
			p.left = after
			return s.put(address.AsSlice())
		}
	}
	switch n := l.notation(name); {
	case n == plain && l.isAggregate() && next != '{':
		return fmt.Errorf("want {field: value, …}, or name a field after a dot (%s)", strings.Join(FieldNames(l), ", "))
	case l.isAggregate() && next == '{':
		return p.fields(l, s)
	case l.Kind == Array && next == '[':
		return p.elements(l, name, s)
	case l.Kind == Kernel:
		if token := p.token(); token != "-" {
			return fmt.Errorf("%s is the kernel's own: write -, or leave it out", l.Type)
		}
		return nil
	case n == plain && l.Kind != Array && l.Kind != Bytes:
		return p.number(l, name, s)
	}
	return p.data(l, name, s)
}

// elements parses [1, 2]. Missing elements are zero.
func (p *parser) elements(l *Layout, name string, s span) error {
	p.eat('[')
	name = strings.TrimSuffix(name, "s")
	size := l.Element.Bytes
	for i := 0; ; i++ {
		if p.eat(']') {
			fill(s.given[min(i, l.Count)*size:])
			return nil
		}
		if i > 0 && !p.eat(',') {
			return fmt.Errorf("unexpected %s in an array, want a comma or ]", cut(p.left))
		}
		if p.peek(); strings.HasPrefix(p.left, restZero) {
			p.left = p.left[len(restZero):]
			if !p.eat(']') {
				return fmt.Errorf("unexpected %s after .., want ]", cut(p.left))
			}
			fill(s.given[min(i, l.Count)*size:])
			return nil
		}
		if i >= l.Count {
			return fmt.Errorf("it has %s", phrase.Count(l.Count, "element"))
		}
		element := span{s.bytes[i*size:][:size], s.written[i*size:][:size], s.given[i*size:][:size], s.at + i*size}
		if err := p.value(l.Element, name, element); err != nil {
			return fmt.Errorf("element %d: %w", i, err)
		}
	}
}

// parseHex parses hexadecimal bytes, with optional 0x, blanks and colons. If
// bytes is not negative, there must be that many.
func parseHex(token string, bytes int) ([]byte, error) {
	if b, ok := Octets(token, bytes); ok {
		return b, nil
	}
	plain := strings.ReplaceAll(strings.TrimPrefix(token, "0x"), " ", "")
	plain = strings.ReplaceAll(plain, ":", "")
	b, err := hex.DecodeString(plain)
	if err != nil {
		return nil, fmt.Errorf("%s is not hex", cut(token))
	}
	if bytes >= 0 && len(b) != bytes {
		return nil, fmt.Errorf("%s, want %d", phrase.Count(len(b), "byte"), bytes)
	}
	return b, nil
}

// token consumes a word: a quoted text, or everything up to the next comma,
// closing bracket or name=.
func (p *parser) token() string {
	if p.json {
		return p.jsonToken()
	}
	if c := p.peek(); c == '"' || c == '\'' {
		if quoted, err := strconv.QuotedPrefix(p.left); err == nil {
			p.left = p.left[len(quoted):]
			return quoted
		}
	}
	end := 0
	for end < len(p.left) && strings.IndexByte(",}]", p.left[end]) < 0 && !p.beginsField(end) {
		end++
	}
	token := strings.TrimSpace(p.left[:end])
	p.left = p.left[end:]
	return token
}

// number parses an int, bool, char or enum that is no bit field.
func (p *parser) number(l *Layout, name string, s span) error {
	token := p.token()
	if p.except != nil && l.Kind == Int && p.except(token) {
		p.excepted = append(p.excepted, Replacement{At: s.at, Bytes: l.Bytes, Text: token})
		return nil
	}
	if b := l.parseConversion(token); b != nil {
		return s.put(b)
	}
	if l.Kind == Int && l.Bytes == 4 {
		if prefix := parsePrefix(token); prefix.Addr().Is4() {
			return s.putPrefix(prefix)
		}
		if address := parseAddress(token).Unmap(); address.Is4() && !l.Signed {
			return s.put(address.AsSlice())
		}
	}
	n, err := l.parseNumber(token, 8*l.Bytes)
	if err != nil {
		return err
	}
	b := make([]byte, l.Bytes)
	l.store(b, n)
	if l.isPlainPort(name) && b[0] != b[1] {
		p.ports = append(p.ports, name)
	}
	return s.put(b)
}

// data parses addresses, text and bytes.
func (p *parser) data(l *Layout, name string, s span) error {
	n, token := l.notation(name), p.token()
	if b := l.parseConversion(token); b != nil {
		return s.put(b)
	}
	if IsHostOrderAddress(l) && strings.Contains(token, ".") {
		s.swapAddress()
		defer s.swapAddress()
	}
	if prefix := parsePrefix(token); prefix.IsValid() && prefix.Addr().BitLen() == 8*l.Bytes {
		return s.putPrefix(prefix)
	}
	address := parseAddress(token)
	if n == ipv4 && l.Kind == Int && !address.IsValid() {
		number, err := l.parseNumber(token, 8*l.Bytes)
		if err != nil {
			return fmt.Errorf("%s is no IPv4 address and no number", cut(token))
		}
		b := make([]byte, l.Bytes)
		l.store(b, number)
		return s.put(b)
	}
	if strings.HasPrefix(token, `"`) {
		return s.putText(l, token)
	}
	if address.IsValid() && (l.Bytes == 4 || l.Bytes == 16) {
		if l.Bytes == 4 {
			address = address.Unmap()
		}
		if b := address.AsSlice(); len(b) == l.Bytes && address.Zone() == "" {
			return s.put(b)
		}
		return fmt.Errorf("%s does not fit %d bytes of an IP address", cut(token), l.Bytes)
	}
	b, err := parseHex(token, l.Bytes)
	if err != nil && n == text && token != "" && !strings.ContainsAny(token, `"'`) { // the shell took the quotes
		return s.putText(l, strconv.Quote(token))
	}
	if err != nil {
		return fmt.Errorf("%w; want %s", err, l.wanted(n))
	}
	return s.put(b)
}

// parseAddress returns the zero Addr for a token that is no address. Most tokens are none, and the
// error of package netip costs more than reading a number.
func parseAddress(token string) (address netip.Addr) {
	if strings.ContainsAny(token, ".:") {
		address, _ = netip.ParseAddr(token)
	}
	return address
}

// parsePrefix is parseAddress for a prefix.
func parsePrefix(token string) (prefix netip.Prefix) {
	if strings.Contains(token, "/") {
		prefix, _ = netip.ParsePrefix(token)
	}
	return prefix
}

func (l *Layout) wanted(n notation) string {
	switch n {
	case ipv4:
		return "an IPv4 address"
	case ipv6:
		return "an IPv6 address"
	case mac:
		return "an address such as 02:00:00:00:00:01"
	case text:
		return fmt.Sprintf("text in quotes, up to %s", phrase.Count(l.Bytes, "byte"))
	case plain:
		return fmt.Sprintf("[value, …], or %s in hex", phrase.Count(l.Bytes, "byte"))
	}
	return fmt.Sprintf("%s in hex", phrase.Count(l.Bytes, "byte"))
}

// putText writes a quoted text, followed by zeros.
func (s span) putText(l *Layout, token string) error {
	content, err := strconv.Unquote(token)
	if err != nil {
		return fmt.Errorf("%s is not closed", cut(token))
	}
	if l.Kind != Array || l.Element.Kind != Char && l.Element.Kind != Int || l.Element.Bytes != 1 {
		return fmt.Errorf("%s is text, which it is not", cut(token))
	}
	if len(content) > l.Bytes {
		return fmt.Errorf("%s has %s, it takes %d", cut(token), phrase.Count(len(content), "byte"), l.Bytes)
	}
	b := make([]byte, l.Bytes)
	copy(b, content)
	return s.put(b)
}

// parseNumber parses a number with that many bits. The other bits of the result
// are zero.
func (l *Layout) parseNumber(token string, bits int) (uint64, error) {
	switch l.Kind {
	case Bool:
		switch token {
		case "true":
			return 1, nil
		case "false":
			return 0, nil
		}
	case Char:
		if r, err := strconv.Unquote(token); err == nil && len(r) == 1 {
			return uint64(r[0]), nil
		}
	case Enum:
		for _, same := range []func(a, b string) bool{func(a, b string) bool { return a == b }, strings.EqualFold} {
			for _, name := range l.Names {
				if same(name.Name, token) {
					return uint64(name.Value) << (64 - bits) >> (64 - bits), nil
				}
			}
		}
	}
	plain, negative := strings.CutPrefix(token, "-")
	base := 10
	if len(plain) > 2 && strings.EqualFold(plain[:2], "0x") {
		plain, base = plain[2:], 16
	}
	n, err := strconv.ParseUint(plain, base, 64)
	if err != nil && !errors.Is(err, strconv.ErrRange) {
		return 0, fmt.Errorf("%s is %s", cut(token), l.notNumber())
	}
	if err == nil && l.fits(n, negative, bits) {
		if negative {
			n = -n
		}
		return n << (64 - bits) >> (64 - bits), nil
	}
	if l.Signed {
		return 0, fmt.Errorf("%s is not within %d and %d", cut(token), int64(-1)<<(bits-1), ^(int64(-1) << (bits - 1)))
	}
	return 0, fmt.Errorf("%s is not within 0 and %d", cut(token), ^uint64(0)>>(64-bits))
}

// fits reports whether n, or -n, fits into that many bits.
func (l *Layout) fits(n uint64, negative bool, bits int) bool {
	switch {
	case l.Signed && negative:
		return n <= 1<<(bits-1)
	case l.Signed:
		return n < 1<<(bits-1)
	case negative:
		return n == 0
	}
	return n<<(64-bits)>>(64-bits) == n
}

// notNumber says what a token is not, for an error message.
func (l *Layout) notNumber() string {
	switch l.Kind {
	case Bool:
		return "neither true nor false"
	case Enum:
		const most = 20
		var names []string
		for _, name := range l.Names[:min(len(l.Names), most)] {
			names = append(names, name.Name)
		}
		if len(l.Names) > most {
			names = append(names, "…")
		}
		return "no number and none of " + strings.Join(names, ", ")
	case Char:
		return "no character in quotes, and no number"
	}
	return "no number"
}
