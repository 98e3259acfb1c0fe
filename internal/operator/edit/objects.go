package edit

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/mapgossip/mapgossip/internal/text/textfile"
)

// textPerByte is how much longer an entry's JSON may be for each byte of the map's element. A dump
// has each byte three times, and the texts name its member.
const textPerByte = 64

// objects decodes the JSON objects of a file, which follow each other or are in one array. It is its
// own decoder's reader, because the decoder knows neither lines nor a limit.
type objects struct {
	in       *lines
	decoder  *jsontext.Decoder
	maxBytes int
	inArray  bool

	unread string // unread is the rest of the current line, or of its current part.
	given  string // given is what the decoder has read last.

	text  []byte // text is the current object, in the decoder's memory.
	bytes int    // bytes is how much the decoder has read for the current object.
	line  int    // line is the line in which the current object begins, or 0 before its brace.
	count int    // count includes the current object.
}

// eachObject calls add with the text and the line of each object, and returns the first error with
// its place. The text is one line, so that a message can quote it, and is valid until add returns.
// malformed explains a fault in the syntax.
func (l *list) eachObject(in *lines, malformed func(error) error, add func(text []byte, line int) error) error {
	shape := &l.format.Shape
	o := &objects{in: in, maxBytes: MaxEntryBytes + textPerByte*(shape.KeyBytes+shape.ValueBytes)}
	o.decoder = jsontext.NewDecoder(o, jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	if o.decoder.PeekKind() == '[' {
		o.inArray = true
		_, _ = o.decoder.ReadToken() // This is the bracket.
	}
	for {
		err := o.next()
		syntax, isSyntax := errors.AsType[*jsontext.SyntacticError](err)
		switch {
		case err == io.EOF:
			return nil
		case err == nil:
			err = add(oneLine(o.text), o.line)
		case errors.Is(err, ErrTooLarge):
			err = ErrTooLarge
		case errors.Is(err, io.ErrUnexpectedEOF):
			err = malformed(io.ErrUnexpectedEOF)
		case isSyntax: // The error's own offset would not count the indentation.
			err = cmp.Or(textfile.CheckVisible(o.given), malformed(syntax.Err))
			o.line = in.number
		default:
			err = malformed(err)
		}
		if err != nil && o.inArray { // An array may have all its entries in one line.
			err = fmt.Errorf("entry %d: %w", o.count, err)
		}
		if err != nil {
			return atLine(cmp.Or(o.line, in.number), err)
		}
		o.bytes = 0
		o.line = 0
	}
}

// oneLine replaces the line breaks of a text by blanks.
func oneLine(text []byte) []byte {
	if bytes.IndexByte(text, '\n') < 0 {
		return text
	}
	return bytes.ReplaceAll(text, []byte("\n"), []byte(" "))
}

// next decodes an object into text. It returns io.EOF after the last one.
func (o *objects) next() (err error) {
	o.count++
	if o.inArray && o.decoder.PeekKind() == ']' {
		return o.closeArray()
	}
	o.text, err = o.decoder.ReadValue()
	isCut := errors.Is(err, io.ErrUnexpectedEOF) && strings.Trim(string(o.decoder.UnreadBuffer()), " \t\n") == ""
	switch {
	case isCut:
		return errors.New("the array is not closed")
	case err != nil:
		return err
	case o.text[0] != '{':
		return fmt.Errorf("found %q, want {", o.text[0])
	case o.count > maxLines:
		return ErrTooLarge
	}
	return nil
}

// closeArray reads the closing bracket, and returns io.EOF if that ends the file.
func (o *objects) closeArray() error {
	if _, err := o.decoder.ReadToken(); err != nil {
		return err
	}
	o.inArray = false
	if _, err := o.decoder.ReadToken(); err != io.EOF {
		return errors.New("text follows the last entry")
	}
	return io.EOF
}

// Read gives the decoder the lines without their indentation. It stops after each closing brace, so
// that the decoder never reads beyond an object, and bytes and line are those of one object.
func (o *objects) Read(p []byte) (int, error) {
	if o.bytes >= o.maxBytes {
		return 0, ErrTooLarge
	}
	for o.unread == "" {
		if !o.nextPart() {
			return 0, o.in.err
		}
	}
	o.given = o.unread[:min(len(p), len(o.unread), o.maxBytes-o.bytes)]
	if brace := strings.IndexByte(o.given, '}'); brace >= 0 {
		o.given = o.given[:brace+1]
	}
	if o.line == 0 && strings.Contains(o.given, "{") {
		o.line = o.in.number
	}
	o.unread = o.unread[len(o.given):]
	o.bytes += len(o.given)
	return copy(p, o.given), nil
}

// nextPart sets unread to the next line, or to the next part of a long line. No string of JSON spans
// a line break, so the invisible characters around one have no meaning.
func (o *objects) nextPart() (more bool) {
	beginsLine := !o.in.midLine
	o.unread, more = o.in.cut(blockBytes)
	if beginsLine {
		o.unread = strings.TrimLeftFunc(o.unread, textfile.IsInvisible)
	}
	isBlankLine := beginsLine && o.unread == ""
	if !o.in.midLine && !isBlankLine {
		o.unread = strings.TrimRightFunc(o.unread, textfile.IsInvisible) + "\n"
	}
	if o.in.onlyPrintable {
		o.unread = printable(o.unread)
	}
	return more
}
