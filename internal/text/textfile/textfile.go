// Package textfile reads files that people edit, in the encodings in which their editors save them.
package textfile

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"unicode"

	encoding "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// NewReader returns a file as UTF-8, without a byte order mark. UTF-16 needs that mark. The bytes of
// any other file pass unchanged.
func NewReader(file io.Reader) io.Reader {
	return transform.NewReader(file, encoding.BOMOverride(transform.Nop))
}

// Read returns the text of a file of at most limit bytes. Its errors omit the path, which the caller
// adds.
func Read(path string, limit int64) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, WithoutPath(err)
	}
	defer file.Close()
	limited := &io.LimitedReader{R: file, N: limit + 1}
	text, err := io.ReadAll(NewReader(limited))
	if err != nil {
		return nil, WithoutPath(err)
	}
	if limited.N == 0 {
		return nil, fmt.Errorf("more than %d bytes: is this the right file?", limit)
	}
	return text, nil
}

// lineBreak matches what YAML counts as a line break.
var lineBreak = regexp.MustCompile("\r\n|[\r\n\u0085\u2028\u2029]")

// Lines splits a text at line breaks of any kind. A final line break begins no further line.
func Lines(text string) []string {
	return strings.Split(strings.TrimSuffix(lineBreak.ReplaceAllString(text, "\n"), "\n"), "\n")
}

// IsInvisible reports whether r is white space, a byte order mark, a zero-width character or the
// end-of-file mark of DOS.
func IsInvisible(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) || r == 0x1a }

// CheckVisible returns an error if a text has an invisible character beyond ASCII, such as the
// no-break space of a web page. YAML and JSON do not take these for white space.
func CheckVisible(text string) error {
	for _, r := range text {
		if r > unicode.MaxASCII && IsInvisible(r) {
			return fmt.Errorf("this line has the invisible character %U, as text from a web page may: remove it, or type a space", r)
		}
	}
	return nil
}

// WithoutPath returns the cause of a file error, for a caller that names the file itself.
func WithoutPath(err error) error {
	var cause *fs.PathError
	if errors.As(err, &cause) {
		return cause.Err
	}
	return err
}
