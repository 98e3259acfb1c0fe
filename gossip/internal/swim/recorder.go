package swim

import (
	"bufio"
	"bytes"
	"io"
	"slices"
)

// stickyReader repeats the first read error of a stream forever. The transport ends some streams
// with an error, which must not get lost.
type stickyReader struct {
	io.Reader
	err error
}

func (e *stickyReader) Read(b []byte) (n int, err error) {
	if e.err == nil {
		n, e.err = e.Reader.Read(b)
	}
	return n, e.err
}

// recorder is a buffered reader that keeps a copy of all consumed bytes, so that they can be replayed.
type recorder struct {
	*bufio.Reader
	read []byte
}

// replay returns a reader of message, and then of the rest of the stream.
func (r *recorder) replay(message []byte) io.Reader {
	return io.MultiReader(bytes.NewReader(message), r.Reader)
}

func record(r io.Reader) *recorder {
	return &recorder{Reader: bufio.NewReader(&stickyReader{Reader: r})}
}

// skipLabel consumes memberlist's label at the start of a stream, and returns the label's length.
func (r *recorder) skipLabel() int {
	if head, _ := r.Peek(1); len(head) == 1 && head[0] == labelByte {
		head, _ = r.Peek(2)
		if len(head) == 2 {
			_ = r.consume(2 + int(head[1])) // The next read repeats any error.
		}
	}
	return len(r.read)
}

// consume reads n bytes straight into r.read. The buffer grows only as the bytes arrive, because
// anyone can announce a long message.
func (r *recorder) consume(n int) error {
	for end := len(r.read) + n; len(r.read) < end; {
		r.read = slices.Grow(r.read, min(end-len(r.read), r.Size()))
		got, err := r.Reader.Read(r.read[len(r.read):min(end, cap(r.read))])
		r.read = r.read[:len(r.read)+got]
		if err != nil && len(r.read) < end {
			return err
		}
	}
	return nil
}

func (r *recorder) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	r.read = append(r.read, b[:n]...)
	return n, err
}

func (r *recorder) ReadByte() (byte, error) {
	b, err := r.Reader.ReadByte()
	if err == nil {
		r.read = append(r.read, b)
	}
	return b, err
}

func (r *recorder) UnreadByte() error {
	err := r.Reader.UnreadByte()
	if err == nil {
		r.read = r.read[:len(r.read)-1]
	}
	return err
}
