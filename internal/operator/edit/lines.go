package edit

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/mapgossip/mapgossip/internal/text/textfile"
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

// lines reads a text file with any kind of line break.
type lines struct {
	ctx     context.Context
	file    io.LimitedReader
	decoded io.Reader // decoded reads from file.
	block   []byte
	// onlyPrintable is set by keepPrintable.
	onlyPrintable bool

	text    string // text is the decoded input that has not been returned yet.
	number  int    // number is the number of the current line.
	midLine bool   // midLine means that text continues the current line.
	err     error  // err is io.EOF once text holds the end of the file.
}

func newLines(ctx context.Context, file io.Reader) *lines {
	in := &lines{ctx: ctx, file: io.LimitedReader{R: file, N: MaxBytes + 1}, block: make([]byte, blockBytes)}
	in.decoded = textfile.NewReader(bufio.NewReaderSize(&in.file, blockBytes))
	in.text = in.readBlock()
	if strings.HasPrefix(in.text, "\x1f\x8b") {
		in.text = ""
		in.err = errors.New("the file is compressed: pipe it through zcat")
	}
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

// keepPrintable makes eachObject read all bytes but printable ASCII as blanks, even the line breaks.
func (in *lines) keepPrintable() { in.onlyPrintable = true }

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
func (in *lines) readBlock() string {
	if in.err != nil {
		return ""
	}
	// io.ReadFull is unsuitable, because it returns ErrUnexpectedEOF both for a short file and for
	// a broken upload.
	n := 0
	err := in.ctx.Err()
	for n < len(in.block) && err == nil {
		var read int
		read, err = in.decoded.Read(in.block[n:])
		n += read
	}
	switch {
	case in.file.N == 0:
		in.err = ErrTooLarge
	case err != nil && err != io.EOF:
		in.err = fmt.Errorf("read the file: %w", err)
	default:
		in.err = err
	}
	return string(in.block[:n])
}

// cut returns the rest of the current line, or else the next line. Of a line with more than maxBytes,
// it returns a longer part than that, and sets midLine. It returns false at the end, after a failure,
// and once the context is done.
func (in *lines) cut(maxBytes int) (part string, more bool) {
	if err := in.ctx.Err(); err != nil {
		in.err = err
	}
	end := 0
	for {
		text := in.text
		for end < len(text) && end <= maxBytes && text[end] != '\n' && text[end] != '\r' {
			end++
		}
		if end+1 < len(text) || in.err != nil { // The byte after a CR must be read, because it may be an LF.
			break
		}
		in.text += in.readBlock()
	}
	if in.text == "" || in.failure() != nil {
		return "", false
	}
	if !in.midLine {
		in.number++
	}
	part, in.text = in.text[:end], in.text[end:]
	in.midLine = end > maxBytes
	if !in.midLine {
		in.text = strings.TrimPrefix(strings.TrimPrefix(in.text, "\r"), "\n")
	}
	return part, true
}

// next returns a line of a list without the invisible characters around it. It returns false as cut
// does.
func (in *lines) next() (line string, more bool) {
	line, more = in.cut(maxLineBytes)
	if more && (in.midLine || in.number > maxLines) {
		in.err = ErrTooLarge
		return "", false
	}
	return trimInvisible(line), more
}

func trimInvisible(text string) string {
	visible := func(c byte) bool { return ' ' < c && c < utf8.RuneSelf }
	if text == "" || (visible(text[0]) && visible(text[len(text)-1])) {
		return text
	}
	return strings.TrimFunc(text, textfile.IsInvisible)
}
