package lab

import (
	"fmt"
	"io"
	"math"
)

// cpioWriter writes the format "newc", which kernels unpack. Linux describes it in
// Documentation/driver-api/early-userspace/buffer-format.rst.
type cpioWriter struct {
	to    io.Writer
	inode int
}

// add writes one member, which belongs to root. The mode is that of stat(2), with the file's type.
// The content of a symbolic link is its target.
func (w *cpioWriter) add(name string, mode uint32, sizeBytes int64, content io.Reader) error {
	if sizeBytes > math.MaxUint32 {
		return fmt.Errorf("add %s: cpio holds no file of 4 GiB or more", name)
	}
	w.inode++
	const uid, gid, links, modified, major, minor, checksum = 0, 0, 1, 0, 0, 0, 0
	fields := []int64{int64(w.inode), int64(mode), uid, gid, links, modified, sizeBytes, major, minor, major, minor, int64(len(name) + 1), checksum}
	header := []byte("070701")
	for _, field := range fields {
		header = fmt.Appendf(header, "%08X", field)
	}
	header = append(header, name+"\x00"...)
	header = append(header, padding(int64(len(header)))...)
	if _, err := w.to.Write(header); err != nil {
		return err
	}
	if _, err := io.CopyN(w.to, content, sizeBytes); err != nil {
		return fmt.Errorf("add %s: %w", name, err)
	}
	_, err := w.to.Write(padding(sizeBytes))
	return err
}

// addEmpty writes a member without content, such as a directory.
func (w *cpioWriter) addEmpty(name string, mode uint32) error { return w.add(name, mode, 0, nil) }

// end writes the member that ends an archive.
func (w *cpioWriter) end() error { return w.addEmpty("TRAILER!!!", 0) }

// padding returns the zeros that extend sizeBytes to a multiple of four.
func padding(sizeBytes int64) []byte { return make([]byte, (4-sizeBytes%4)%4) }
