package state

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"io"
	"os"
	"slices"

	"github.com/mapgossip/mapgossip/internal/frame"
)

// readBytes is the size of a usual read from the disk.
const readBytes = 256 << 10

// Reader is a file that is open for reading.
type Reader interface {
	io.ReaderAt
	io.Closer
	Size() int64
}

// OpenReader opens a file of dir. Users implement FS, so the method OpenReader is optional:
// without it, the whole file is in memory.
func OpenReader(dir FS, name string) (Reader, error) {
	if d, ok := dir.(interface{ OpenReader(string) (Reader, error) }); ok {
		return d.OpenReader(name)
	}
	data, err := dir.ReadFile(name)
	if err != nil {
		return nil, err
	}
	return memoryReader{bytes.NewReader(data)}, nil
}

type memoryReader struct{ *bytes.Reader }

func (memoryReader) Close() error { return nil }

func (d osFS) OpenReader(name string) (Reader, error) {
	f, err := os.Open(d.path(name))
	if err != nil {
		return nil, err
	}
	stat, err := f.Stat()
	if err != nil {
		f.Close()
		return nil, err
	}
	return osReader{f, stat.Size()}, nil
}

type osReader struct {
	*os.File
	size int64
}

func (r osReader) Size() int64 { return r.size }

// frameReader reads the frames of a file one by one. Its errors are those of the disk, and never
// mean damage.
type frameReader struct {
	in     *bufio.Reader
	unread int64
	frame  []byte // frame has the bytes that the last call of next has read.
}

// newFrameReader reads the first length bytes of file, or all if the file is shorter.
func newFrameReader(file Reader, length int64) *frameReader {
	length = min(length, file.Size())
	return &frameReader{in: bufio.NewReaderSize(io.NewSectionReader(file, 0, length), int(min(length, readBytes))), unread: length}
}

// next returns the payload of the next frame, which is valid until the next call. If that frame is
// incomplete or damaged, the payload is nil, and isTorn reports whether the rest of the file looks
// like an interrupted write.
func (r *frameReader) next() (payload []byte, isTorn bool, err error) {
	r.frame = r.frame[:0]
	err = r.read(frame.Head)
	if err == nil && len(r.frame) == frame.Head {
		err = r.read(int64(binary.LittleEndian.Uint32(r.frame)))
	}
	if err != nil {
		return nil, false, err
	}
	if payload, _, ok := frame.Cut(r.frame); ok {
		return payload, false, nil
	}
	if err := r.read(r.unread); err != nil {
		return nil, false, err
	}
	return nil, torn(r.frame), nil
}

// read appends up to n bytes to r.frame. It reads in parts, so that a slow disk does not look stalled.
func (r *frameReader) read(n int64) error {
	n = min(n, r.unread)
	r.unread -= n
	at := len(r.frame)
	r.frame = slices.Grow(r.frame, int(n))[:at+int(n)]
	for ; at < len(r.frame); at += readBytes {
		if _, err := io.ReadFull(r.in, r.frame[at:min(at+readBytes, len(r.frame))]); err != nil {
			return err
		}
	}
	return nil
}
