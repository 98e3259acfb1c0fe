package edit

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// MaxBytes is the size of the largest file that a load accepts.
const MaxBytes int64 = 4 << 30

const (
	maxLines     = 20_000_000
	maxLineBytes = 1 << 20
	blockBytes   = 64 << 10
	aheadBytes   = 16 << 20 // The socket buffers at both ends of an upload hold less by default.
)

// ErrTooLarge means that a file exceeds a limit.
var ErrTooLarge = errors.New("a file may have at most 4 GiB, 20 million entries, and 1 MiB in an entry or in a line of a list: check that it is the right file, or split it")

// lines reads a text file as editors save it: in UTF-8, or in UTF-16 with a byte order mark, and
// with any kind of line break.
type lines struct {
	ctx   context.Context
	file  *bufio.Reader
	utf16 binary.ByteOrder // utf16 is nil for UTF-8.
	block []byte
	// onlyPrintable is set by keepPrintable.
	onlyPrintable bool

	text   string // text is the decoded input that next has not returned yet.
	number int    // number is the number of the current line.
	bytes  int64
	err    error // err is io.EOF once text holds the end of the file.
}

func newLines(ctx context.Context, file io.Reader) *lines {
	in := &lines{ctx: ctx, file: bufio.NewReader(file), block: make([]byte, blockBytes)}
	mark, err := in.file.Peek(2)
	switch {
	case err != nil:
		in.text = string(mark)
		in.err = err
	case string(mark) == "\xff\xfe":
		in.utf16 = binary.LittleEndian
	case string(mark) == "\xfe\xff":
		in.utf16 = binary.BigEndian
	case string(mark) == "\x1f\x8b":
		in.err = errors.New("the file is compressed: pipe it through zcat")
	}
	in.fill()
	return in
}

// head returns the first visible text of the file, up to a block. Call it before next.
func (in *lines) head() string { return trimInvisible(in.text) }

// failure returns why the file was not read to its end, or nil.
func (in *lines) failure() error {
	if in.err == io.EOF {
		return nil
	}
	return in.err
}

// fill appends one block of the file to text.
func (in *lines) fill() {
	block := in.readBlock()
	if in.onlyPrintable {
		block = printable(block)
	}
	in.text += block
}

// keepPrintable turns all further bytes but printable ASCII into blanks, even the line breaks.
func (in *lines) keepPrintable() {
	in.onlyPrintable = true
	in.text = printable(in.text)
}

func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' {
			return ' '
		}
		return r
	}, text)
}

// readAhead reads up to aheadBytes of the file before they are needed. An HTTP server notices that
// a client has gone only once it has read all that the client has sent.
func (in *lines) readAhead() {
	if in.err != nil || len(in.text) > aheadBytes/2 {
		return
	}
	var text strings.Builder
	text.WriteString(in.text)
	for in.err == nil && text.Len() < aheadBytes {
		text.WriteString(in.readBlock())
	}
	in.text = text.String()
}

// readBlock returns the next block of the file in UTF-8, and sets err if no block follows.
func (in *lines) readBlock() (text string) {
	if in.err != nil {
		return ""
	}
	// io.ReadFull is unsuitable, because it returns ErrUnexpectedEOF both for a short file and for
	// a broken upload.
	n := 0
	err := in.ctx.Err()
	for n < len(in.block) && err == nil {
		var read int
		read, err = in.file.Read(in.block[n:])
		n += read
	}
	if in.utf16 == nil {
		text = string(in.block[:n])
	} else {
		text = in.decode(in.block[:n])
	}
	in.bytes += int64(n)
	switch {
	case in.bytes > MaxBytes:
		in.err = ErrTooLarge
	case err != nil && err != io.EOF:
		in.err = fmt.Errorf("read the file: %w", err)
	case in.utf16 != nil && n%2 != 0:
		in.err = errors.New("the file ends within a character of UTF-16: copy it again")
	default:
		in.err = err
	}
	return text
}

// decode converts a block from UTF-16. It completes a surrogate pair that the end of the block has
// split.
func (in *lines) decode(block []byte) string {
	units := make([]uint16, len(block)/2)
	for i := range units {
		units[i] = in.utf16.Uint16(block[2*i:])
	}
	if len(block) == blockBytes && units[len(units)-1]&0xfc00 == 0xd800 {
		if _, err := io.ReadFull(in.file, block[:2]); err == nil {
			units = append(units, in.utf16.Uint16(block))
		}
	}
	return string(utf16.Decode(units))
}

// next returns a line without the invisible characters around it. It returns false at the end, after
// a failure, and once the context is done.
func (in *lines) next() (line string, more bool) {
	if err := in.ctx.Err(); err != nil {
		in.err = err
	}
	end := 0
	for {
		text := in.text
		for end < len(text) && text[end] != '\n' && text[end] != '\r' {
			end++
		}
		if end+1 < len(text) || end > maxLineBytes || in.err != nil { // The byte after a CR must be read, because it may be an LF.
			break
		}
		in.fill()
	}
	if in.text == "" || in.failure() != nil {
		return "", false
	}
	in.number++
	if in.number > maxLines || end > maxLineBytes {
		in.err = ErrTooLarge
		return "", false
	}
	line = in.text[:end]
	in.text = strings.TrimPrefix(strings.TrimPrefix(in.text[end:], "\r"), "\n")
	return trimInvisible(line), true
}

// trimInvisible trims white space, byte order marks, zero-width characters and the end-of-file mark
// of DOS.
func trimInvisible(text string) string {
	visible := func(c byte) bool { return ' ' < c && c < utf8.RuneSelf }
	if text == "" || visible(text[0]) && visible(text[len(text)-1]) {
		return text
	}
	return strings.TrimFunc(text, isInvisible)
}

func isInvisible(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) || r == 0x1a }
