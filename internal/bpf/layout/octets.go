package layout

import (
	"encoding/hex"
	"strconv"
	"strings"
)

// Hex reads groups of whole bytes in hex, such as 0a000001, 0x0a 0x00 0x00 0x01 or
// 0a:00:00:01. Blanks or colons separate them, and each may begin with 0x.
func Hex(text string) ([]byte, bool) {
	var all []byte
	for group := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ':' || r < 0x80 && isBlank(byte(r)) }) {
		some, err := hex.DecodeString(without0x(group))
		if err != nil || len(some) == 0 {
			return nil, false
		}
		all = append(all, some...)
	}
	return all, len(all) > 0
}

func without0x(group string) string {
	return strings.TrimPrefix(strings.TrimPrefix(group, "0x"), "0X")
}

// Octets reads that many bytes with a blank, colon or dash between them, each of one or two
// digits in hex: 2:0:0:0:a:1, 02-00-00-00-0A-01, 0a 0 0 1. It also reads an address of six
// bytes with dots: 0200.0000.0a01.
func Octets(text string, bytes int) ([]byte, bool) {
	if groups := strings.Split(text, "."); bytes == 6 && len(groups) == 3 {
		b, err := hex.DecodeString(strings.Join(groups, ""))
		return b, err == nil && len(b) == 6 && len(groups[0]) == 4 && len(groups[1]) == 4
	}
	for _, separator := range []string{":", "-", ""} {
		groups := strings.Split(text, separator)
		if separator == "" {
			groups = strings.Fields(text)
		}
		if len(groups) != bytes {
			continue
		}
		b := make([]byte, 0, bytes)
		for _, group := range groups {
			n, err := strconv.ParseUint(without0x(group), 16, 8)
			if err != nil || len(without0x(group)) > 2 {
				return nil, false
			}
			b = append(b, byte(n))
		}
		return b, true
	}
	return nil, false
}
