package layout

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"
)

// This file has only the syntax in which JSON differs from the text form. The walk over a type, the
// notations and the ranges of numbers are those of format.go and parse.go.

const (
	// maxNumberBits is the width of the widest integer that is printed as a JSON number. The width
	// decides and not the value, so that a field always has the same JSON type.
	maxNumberBits = 32
	// maxExact is the largest integer that no other one is rounded to in JavaScript and jq.
	maxExact = 1<<53 - 1
)

// AppendJSON appends b as a JSON value, with the members and notations of Format. l must be known
// and have the size of b.
//
// A struct or union is an object. Integers of up to 32 bits and chars are numbers. Wider integers
// are decimal strings. Addresses, names of enums, hex and text are strings, but a text that is not
// UTF-8 is an array of numbers. Data of the kernel is null.
func AppendJSON(dst []byte, l *Layout, b []byte) []byte {
	return l.append(dst, b, "", replacements{json: true})
}

// AppendJSONWith is AppendJSON with these strings in place of the integers that have exactly their
// bytes. ParseJSONExcept reads the result.
func AppendJSONWith(dst []byte, l *Layout, b []byte, texts []Replacement) []byte {
	return l.append(dst, b, "", replacements{all: texts, json: true})
}

// appendWord appends a name or a word that JSON quotes, and the text form does not.
func (r replacements) appendWord(dst []byte, word string) []byte {
	if r.json {
		return appendJSONString(dst, word)
	}
	return append(dst, word...)
}

func appendJSONString(dst []byte, text string) []byte {
	if strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' || r == '"' || r == '\\' }) {
		quoted, _ := json.Marshal(text) // Every string can be encoded.
		return append(dst, quoted...)
	}
	return append(append(append(dst, '"'), text...), '"')
}

// appendJSONLeaf appends a value that Format prints without braces or brackets.
func (l *Layout) appendJSONLeaf(dst, b []byte, name string, n notation) []byte {
	switch {
	case n == text && utf8.Valid(b):
		return appendJSONString(dst, string(bytes.TrimRight(b, "\x00")))
	case n == text:
		return l.appendElements(dst, b, name, replacements{json: true})
	case l.Kind == Kernel:
		return append(dst, "null"...)
	case n == plain:
		return l.appendJSONNumber(dst, l.load(b), 8*l.Bytes)
	}
	return append(l.append(append(dst, '"'), b, name, replacements{}), '"')
}

// appendJSONNumber appends a number with that many bits.
func (l *Layout) appendJSONNumber(dst []byte, n uint64, bits int) []byte {
	if l.Kind == Char {
		l = &Layout{Kind: Int, Signed: l.Signed}
	}
	start := len(dst)
	dst = l.appendNumber(dst, n, bits)
	if word := dst[start:]; bits > maxNumberBits || l.Kind == Enum && (len(word) == 0 || !beginsNumber(word[0])) {
		return appendJSONString(dst[:start], string(word))
	}
	return dst
}

func beginsNumber(c byte) bool { return c == '-' || '0' <= c && c <= '9' }

// ParseJSON reads what AppendJSON writes. l must be known. Missing members are zero, and whole
// reports whether the input gives all members but padding.
//
// A string may hold anything that Parse accepts for its member, such as a number in hex, but no
// prefix. A JSON number of 2^53 or more is refused, because its writer may have rounded it.
func ParseJSON(l *Layout, input []byte) (b []byte, whole bool, err error) {
	return l.parseJSON(&parser{left: string(input), json: true})
}

// ParseJSONExcept is ParseExcept for the syntax of ParseJSON.
func ParseJSONExcept(l *Layout, input []byte, except func(word string) bool) ([]byte, []Replacement, error) {
	p := &parser{left: string(input), json: true, except: except}
	b, _, err := l.parseJSON(p)
	return b, p.excepted, err
}

func (l *Layout) parseJSON(p *parser) (b []byte, whole bool, err error) {
	if !json.Valid([]byte(p.left)) {
		return nil, false, fmt.Errorf("%s is not JSON", cut(p.left))
	}
	b, mask, err := l.parse(p)
	if err = cmp.Or(p.unsafe, errors.Unwrap(err)); err != nil { // The caller quotes the input.
		return nil, false, err
	}
	return b, bytes.Count(mask, []byte{0xff}) == len(mask), nil
}

// jsonField parses "name": value.
func (p *parser) jsonField(l *Layout, s span) error {
	path := p.jsonString()
	p.eat(':')
	if err := p.member(l, s, path); err != nil {
		return fmt.Errorf("%s: %w", cut(path), err)
	}
	return nil
}

// jsonLeaf parses a value other than an object or an array, if JSON gives the value a meaning of its
// own. Otherwise it consumes nothing, and returns false.
func (p *parser) jsonLeaf(l *Layout, name string, s span) (done bool, err error) {
	switch n, isString := l.notation(name), p.peek() == '"'; {
	case l.Kind == Kernel:
		if p.jsonToken() != "null" {
			err = fmt.Errorf("%s is the kernel's own: write null, or leave it out", l.Type)
		}
		return true, err
	case n == text && isString:
		return true, s.putText(l, strconv.Quote(p.jsonString()))
	case n == plain && l.isAggregate():
		return true, fmt.Errorf("%s is no object", cut(p.jsonToken()))
	case !isString && (l.isAggregate() || l.Kind == Array || l.Kind == Bytes): // Digits would pass for hex.
		return true, fmt.Errorf("%s is no string; want %s", cut(p.jsonToken()), l.wanted(n))
	}
	return false, nil
}

// jsonString consumes a string, and returns its content. It returns "" if no string is next.
func (p *parser) jsonString() (content string) {
	if p.peek() != '"' {
		return ""
	}
	end := 1
	for ; end < len(p.left) && p.left[end] != '"'; end++ {
		if p.left[end] == '\\' {
			end++
		}
	}
	quoted := p.left[:min(end+1, len(p.left))]
	p.left = p.left[len(quoted):]
	if !strings.Contains(quoted, `\`) {
		return strings.Trim(quoted, `"`)
	}
	_ = json.Unmarshal([]byte(quoted), &content) // ParseJSON has validated the input.
	return content
}

// jsonToken consumes a value, and returns it as a word of the text form.
func (p *parser) jsonToken() string {
	switch p.peek() {
	case '{', '[':
		p.unsafe = cmp.Or(p.unsafe, fmt.Errorf("unexpected %s, want a number or a string", cut(p.left)))
		return p.rest()
	case '"':
		word := p.jsonString()
		if parsePrefix(word).IsValid() {
			p.unsafe = cmp.Or(p.unsafe, fmt.Errorf("%s is a prefix, and a member holds one address", cut(word)))
		}
		return word
	}
	end := strings.IndexAny(p.left, ",}]"+blanks)
	if end < 0 {
		end = len(p.left)
	}
	word := p.left[:end]
	p.left = p.left[end:]
	if n, _ := strconv.ParseFloat(word, 64); n > maxExact || n < -maxExact { // Other words give 0.
		p.unsafe = cmp.Or(p.unsafe, fmt.Errorf("the number %s is so large that JavaScript and jq round it: write it as a string, in quotes", cut(word)))
	}
	return word
}
