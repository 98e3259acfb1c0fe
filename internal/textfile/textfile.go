// Package textfile reads files that people edit, in the encodings in which their editors save them.
package textfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"unicode/utf16"
)

// Read reads a hand-edited file of at most limit bytes, and normalizes its encoding.
func Read(path string, limit int64) ([]byte, error) {
	text, err := readLimited(path, limit)
	if err != nil {
		return nil, err
	}
	return Normalize(text), nil
}

// Normalize converts text to UTF-8 with Unix line breaks. It removes or replaces the invisible
// characters that editors and web pages leave behind, such as a byte order mark or a non-breaking
// space.
func Normalize(text []byte) []byte {
	if len(text)%2 == 0 && len(text) > 0 {
		var order binary.ByteOrder
		switch {
		case bytes.HasPrefix(text, []byte{0xff, 0xfe}):
			order = binary.LittleEndian
		case bytes.HasPrefix(text, []byte{0xfe, 0xff}):
			order = binary.BigEndian
		}
		if order != nil {
			units := make([]uint16, len(text)/2)
			for i := range units {
				units[i] = order.Uint16(text[2*i:])
			}
			text = []byte(string(utf16.Decode(units)))
		}
	}
	unseen := strings.NewReplacer("\ufeff", "", "\u200b", "", "\u00a0", " ", "\u202f", " ", "\r\n", "\n", "\r", "\n",
		"\u0085", "\n", "\u2028", "\n", "\u2029", "\n") // YAML treats these Unicode characters as line breaks too.
	return []byte(unseen.Replace(string(text)))
}

// readLimited reads a whole file, and fails if the file exceeds limit bytes. Its errors omit the path,
// which the caller adds.
func readLimited(path string, limit int64) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, WithoutPath(err)
	}
	defer file.Close()
	text, err := io.ReadAll(io.LimitReader(file, limit+1))
	if err != nil {
		return nil, WithoutPath(err)
	}
	if int64(len(text)) > limit {
		return nil, fmt.Errorf("more than %d bytes: is this the right file?", limit)
	}
	return text, nil
}

// WithoutPath returns the cause of a file error, for a caller that names the file itself.
func WithoutPath(err error) error {
	var cause *fs.PathError
	if errors.As(err, &cause) {
		return cause.Err
	}
	return err
}
