package edit

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"unicode/utf8"
)

// textPerByte is how much longer an entry's JSON may be for each byte of the map's element. A dump
// has each byte three times, and the texts name its member.
const textPerByte = 64

// objects splits a file into its JSON objects, which follow each other or are in one array. It takes
// linear time and holds one object, wherever the line breaks are.
type objects struct {
	in       *lines
	maxBytes int
	afterCR  bool

	text    []byte // text is the current object, with one blank for each run of blanks.
	line    int    // line is the line in which the current object begins.
	count   int    // count includes the current object.
	inArray bool
}

// eachObject calls add with the text and the line of each object, and returns the first error with
// its place. add may change the text, which is valid until add returns. malformed explains a fault in
// the syntax. Lines count on from in.number.
func (l *list) eachObject(in *lines, malformed func(error) error, add func(text []byte, line int) error) error {
	shape := &l.format.Shape
	o := objects{in: in, maxBytes: MaxEntryBytes + textPerByte*(shape.KeyBytes+shape.ValueBytes)}
	o.inArray = o.eat('[')
	for {
		err := o.next()
		switch {
		case err == io.EOF:
			return nil
		case err == nil:
			err = add(o.text, o.line)
		case !errors.Is(err, ErrTooLarge):
			err = malformed(err)
		}
		if err == nil {
			continue
		}
		if o.inArray { // An array may have all its entries in one line.
			err = fmt.Errorf("entry %d: %w", o.count, err)
		}
		return atLine(o.line, err)
	}
}

// next reads an object. It returns io.EOF after the last one.
func (o *objects) next() error {
	if o.inArray && o.eat(']') {
		o.inArray = false
		if _, more := o.peek(); more {
			o.line = o.in.number
			return errors.New("text follows the last entry")
		}
	}
	separated := !o.inArray || o.count == 0 || o.eat(',')
	first, more := o.peek()
	o.line = o.in.number
	o.count++
	switch {
	case !more && o.inArray:
		return errors.New("the array is not closed")
	case !more:
		return io.EOF
	case !separated:
		return fmt.Errorf("found %q, want a comma or ]", first)
	case first != '{':
		return fmt.Errorf("found %q, want {", first)
	case o.count > maxLines:
		return ErrTooLarge
	}
	err := o.readObject()
	if err == nil {
		return nil
	}
	// A missing quote or brace makes an object swallow those after it, so the syntax is the true cause.
	var syntax *json.SyntaxError
	if errors.As(json.Unmarshal(o.text, &struct{}{}), &syntax) && syntax.Offset < int64(len(o.text)) {
		return syntax
	}
	return err
}

// readObject reads up to the brace that closes the next one. It leaves the syntax to the decoder.
func (o *objects) readObject() error {
	o.text = o.text[:0]
	depth := 0
	inString := false
	escaped := false
	for len(o.text) < o.maxBytes {
		if !o.fill() {
			return io.ErrUnexpectedEOF
		}
		c := o.in.text[0]
		mayBeBlank := c <= ' ' || c >= utf8.RuneSelf
		if !inString && mayBeBlank && o.skipBlanks() {
			o.text = append(o.text, ' ')
			continue
		}
		o.text = append(o.text, c)
		o.in.text = o.in.text[1:]
		switch {
		case escaped:
			escaped = false
		case c == '"':
			inString = !inString
		case inString:
			escaped = c == '\\'
		case c == '{':
			depth++
		case c == '}':
			depth--
		}
		if depth == 0 {
			return nil
		}
	}
	return ErrTooLarge
}

// fill reports whether any text is left. The text then begins with a whole character.
func (o *objects) fill() bool {
	if len(o.in.text) < utf8.UTFMax {
		o.in.fill()
	}
	return o.in.text != ""
}

// skipBlanks consumes invisible characters, counts the lines, and reports whether there were any.
func (o *objects) skipBlanks() (skipped bool) {
	for o.fill() {
		r, size := utf8.DecodeRuneInString(o.in.text)
		endsLine := r == '\r' || (r == '\n' && !o.afterCR)
		o.afterCR = r == '\r'
		if !isInvisible(r) {
			break
		}
		if endsLine {
			o.in.number++
		}
		o.in.text = o.in.text[size:]
		skipped = true
	}
	return skipped
}

// peek returns the next visible character.
func (o *objects) peek() (next rune, more bool) {
	o.skipBlanks()
	next, size := utf8.DecodeRuneInString(o.in.text)
	return next, size > 0
}

// eat consumes the next visible character if it is c.
func (o *objects) eat(c byte) bool {
	if next, _ := o.peek(); next != rune(c) {
		return false
	}
	o.in.text = o.in.text[1:]
	return true
}
