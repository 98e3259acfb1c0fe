package keytext

import (
	"bytes"
	"strconv"
	"strings"
	"unicode/utf8"
)

// With the option key=text, a key is a name that is padded with zeros. Programs take names from
// packets and processes, so a name may have any bytes. It is printed in quotes, with Go's escapes,
// unless it reads the same without them.

// formatName prints a key in the form that readName parses.
func formatName(key []byte) string {
	name := string(bytes.TrimRight(key, "\x00"))
	isVisible := utf8.ValidString(name) && !strings.ContainsFunc(name, func(r rune) bool { return !strconv.IsPrint(r) })
	if name == "" || !isVisible || name[0] == '"' || name != strings.TrimSpace(name) {
		return strconv.Quote(name)
	}
	return name
}

// listName is formatName for a line of a list, in which some characters begin a comment or another format.
func listName(key []byte) string {
	if name := string(bytes.TrimRight(key, "\x00")); strings.ContainsAny(name, `#;,"\<[{ `) {
		return strconv.Quote(name)
	}
	return formatName(key)
}

// readName returns the key of a name, if that fits. Each spelling of a key in hex is longer than the
// key, so no text is both.
func readName(text string, size int) (key []byte, fits bool) {
	name := text
	var err error
	if strings.HasPrefix(text, `"`) {
		name, err = strconv.Unquote(text)
	}
	if err != nil || text == "" || len(name) > size {
		return nil, false
	}
	key = make([]byte, size)
	copy(key, name)
	return key, true
}
