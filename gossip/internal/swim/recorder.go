package swim

import (
	"bufio"
	"bytes"
	"io"
)

// stickyReader keeps returning the first error of a stream: the transport ends some by an error.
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

// recorder keeps what was read.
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

// skipLabel reads the label that a stream begins with, and returns how long it is.
func (r *recorder) skipLabel() int {
	if head, _ := r.Peek(1); len(head) == 1 && head[0] == labelByte {
		if head, _ = r.Peek(2); len(head) == 2 {
			_, _ = io.CopyN(io.Discard, r, 2+int64(head[1])) // an error comes again with the next read
		}
	}
	return len(r.read)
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
